//! Plays every short history of one address, two machines and a proxy three times: on a node with the
//! agent, on a node without it, and for a Linux host with the same traffic. Apart from the
//! [exceptions](judge::Exception), three properties must hold:
//!
//! * **Safety:** a pod or the host loses packets for more than 3 s only if it would without the
//!   agent, or if the Linux host does.
//! * **No reset:** a connection leaves the owner for a machine that answers only if it would without
//!   the agent, or on the Linux host.
//! * **Recovery:** where the Linux host recovers, the routers do too, in the time that the manual
//!   gives for a MAC that has stopped replying.
//!
//! `NEIGHSTEER_TEST_STEPS` sets the length of the histories, which is 1 by default. The gate
//! plays 2 steps, and the full run 3.

mod history;
mod judge;
mod past;
mod play;
mod wire;

use std::{collections::BTreeSet, env};

use self::{
    history::{History, Setup, Step},
    judge::{Fault, Tally},
    play::Play,
};

/// The next step comes before the first probe, soon after a repair, or after the longest pause.
const PAUSES_MS: [u64; 3] = [500, 4_000, 45_000];
/// How many packets the histories of one, two and three steps must have judged, in each family.
const MIN_JUDGED_PACKETS: [u64; 3] = [40_000, 3_500_000, 75_000_000];
const MAX_EXCUSED_PERCENT: u64 = 5;
const STATES: [&str; 12] = [
    "Checking",
    "Claimed",
    "Disputed",
    "Failed",
    "Kept",
    "Moved",
    "Probing",
    "Reachable",
    "Resolving",
    "Split",
    "Stale",
    "Verifying",
];

#[derive(Default)]
struct Search {
    played: usize,
    failed: Vec<(History, Setup, Fault)>,
    states: BTreeSet<String>,
    tally: Tally,
}

impl Search {
    /// Plays all histories that add up to `steps` steps to `start`.
    fn extend(&mut self, start: &Play, setup: Setup, steps: u32) {
        let mut next_steps = setup.steps(start.is_running);
        // A history in which the agent never runs shows nothing.
        next_steps.retain(|step| start.is_running || steps > 1 || *step == Step::Agent);
        for mut play in next_steps.into_iter().filter_map(|step| start.after(step)) {
            self.played += 1;
            if let Err(fault) = self.watch(&mut play, setup, steps) {
                self.failed.push((play.history, setup, fault));
            }
        }
    }

    fn watch(&mut self, play: &mut Play, setup: Setup, steps: u32) -> Result<(), Fault> {
        let mut elapsed_ms = 0;
        for ms in PAUSES_MS.into_iter().filter(|_| steps > 1) {
            play.run_until(ms, &mut self.states, &mut self.tally)?;
            self.extend(play, setup, steps - 1);
            elapsed_ms = ms;
        }
        while play.may_fail() {
            elapsed_ms += 2_000;
            play.run_until(elapsed_ms, &mut self.states, &mut self.tally)?;
        }
        Ok(())
    }
}

fn search(is_ipv6: bool) {
    #[expect(clippy::disallowed_methods, reason = "only the test reads it")]
    let steps = env::var("NEIGHSTEER_TEST_STEPS").map_or(1, |text| {
        text.parse()
            .expect("NEIGHSTEER_TEST_STEPS must be a number")
    });
    let mut search = Search::default();
    for setup in Setup::all(is_ipv6) {
        search.extend(&Play::new(setup), setup, steps);
    }

    let Search {
        played,
        mut failed,
        states,
        tally,
    } = search;
    println!("{played} histories, {tally:?}");
    failed.sort_by_key(|(history, ..)| history.len());
    if let Some((history, setup, fault)) = failed.first() {
        panic!(
            "{} histories fail. The shortest is {history:?}\n{setup:?}\n{fault:?}\n{}",
            failed.len(),
            Play::timeline(*setup, history)
        );
    }
    // A judge that excuses everything, or histories that end at once, would find no fault either.
    let min_judged = MIN_JUDGED_PACKETS[(steps as usize).min(3) - 1];
    let excused: u64 = tally.excused.values().sum();
    assert!(tally.judged >= min_judged, "{tally:?}");
    assert!(
        excused * 100 <= tally.judged * MAX_EXCUSED_PERCENT,
        "{tally:?}"
    );
    // One step cannot reach every state.
    if steps > 1 {
        assert_eq!(states.into_iter().collect::<Vec<_>>(), STATES);
    }
}

#[test]
fn short_histories_are_safe_and_recover_in_ipv4() {
    search(false);
}

#[test]
fn short_histories_are_safe_and_recover_in_ipv6() {
    search(true);
}
