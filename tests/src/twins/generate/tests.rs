//! Tests that generated histories are reproducible and cover every kind of step.

use super::*;
use crate::twins::text::value_name;

#[test]
fn generation_is_deterministic() {
    assert_eq!(generate(7), generate(7));
    assert_ne!(generate(7), generate(8));
}

#[test]
fn histories_cover_all_steps_forms_and_owner_kinds() {
    let text: String = (0..200)
        .map(|seed| format!("{}\n", generate(seed)))
        .collect();
    let steps = "balance,connect,drain,threshold,agent kill,agent stop,replace-flows,share,leave,dispute,talk,age,wait,\
                 virtual-mac,multicast-mac,broadcast-replies,bare-replies,udns 20,udns 30,query,wrong-answers,fabric,learn,noise 200,\
                 noise 800,churn 10,crowd,agent pause,agent resume,agent steer-off,agent cleanup,agent expire,\
                 agent freeze,agent lose-database,agent lose-lock,x2,x4,x20,0-20,stray a,stray gateway,proxy,\
                 hang,resets,icmp-errors,second-virtual-mac,deliver,host,miss a,miss gateway";
    let words = steps.split(',').map(str::to_owned);
    let forms = FrameKind::value_variants().iter().map(value_name);
    let addresses = Address::value_variants().iter().map(value_name);
    for word in words.chain(forms).chain(addresses) {
        assert!(text.matches(&word).count() >= 5, "{word}");
    }
}

#[test]
fn histories_end_with_unexcused_ping_from_all_networks() {
    for history in (0..200).map(generate) {
        let last_agent_step = history
            .steps
            .iter()
            .rfind(|step| matches!(step, Step::Agent(_)));
        assert!(!matches!(
            last_agent_step,
            None | Some(Step::Agent(
                AgentStep::Kill | AgentStep::Freeze | AgentStep::Stop
            ))
        ));
        let last = history.steps.last();
        assert!(matches!(last, Some(Step::Ping(_, all, _)) if all.len() > history.udns.into()));
    }
}

#[test]
fn host_uses_its_entry_before_the_silent_move_that_follows_the_agents_departure() {
    for seed in [47, 81] {
        let history = generate(seed).to_string();
        let (_, after_departure) = history.split_once("agent expire").unwrap();
        assert!(
            after_departure.contains("talk a4 host 7; move a4"),
            "{history}"
        );
    }
}
