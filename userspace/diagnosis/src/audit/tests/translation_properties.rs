//! Property tests for the `ofproto/trace` parser, using generated and corrupted traces.

use neighsteer_openflow::ids::Cookie;
use proptest::{collection::vec, prelude::*, sample::Index};

use crate::audit::Translation;

const RECORDED: &str = include_str!("two_routers.txt");

/// Where a flow is, relative to the previous flow's bridge.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Transition {
    Enter,
    Return,
    Stay,
}

fn any_transition() -> impl Strategy<Value = Transition> {
    prop::sample::select(vec![
        Transition::Enter,
        Transition::Return,
        Transition::Stay,
    ])
}

proptest! {
    /// Generates a trace in OVS format where each flow stays in the current bridge, enters a nested
    /// bridge through a patch port, or returns to the outer bridge.
    #[test]
    fn flows_are_attributed_to_correct_bridge(
        flows in vec((0..=254_u8, any::<u16>(), any::<u64>(), any_transition()), 1..30),
    ) {
        let mut text = "Flow: arp,in_port=1\n".to_owned();
        // The bridges that the frame is still inside, as indices into `expected`.
        let mut open = Vec::new();
        // The depth and steps of each bridge.
        let mut expected = Vec::new();
        for (table, priority, cookie, transition) in &flows {
            if *transition == Transition::Enter || open.is_empty() {
                // Each nested bridge is indented by 8 more columns, and its heading by 4 fewer.
                let indent = " ".repeat((8 * open.len()).saturating_sub(4));
                let index = expected.len();
                text += &format!("\n{indent}bridge(\"b{index}\")\n{indent}------------\n");
                open.push(index);
                expected.push((open.len() - 1, Vec::new()));
            } else if *transition == Transition::Return && open.len() > 1 {
                open.pop();
            }
            let indent = " ".repeat(8 * (open.len() - 1));
            text += &format!("{indent}{table:>2}. arp, priority {priority}, cookie \
                {cookie:#x}\n{indent}    output:{table}\n");
            let actions = vec![format!("output:{table}")];
            let (_, steps) = &mut expected[*open.last().unwrap()];
            steps.push((*table, Some(*priority), Cookie(*cookie), actions));
        }
        text += "\nFinal flow: unchanged\nDatapath actions: 2\n";

        let translation = Translation::parse(&text);
        prop_assert_eq!(translation.lookups, flows.len());
        let visits = translation.visits.into_iter().map(|visit| {
            let steps = visit
                .steps
                .into_iter()
                .map(|step| (step.table, step.priority, step.cookie, step.actions));
            (visit.depth, steps.collect::<Vec<_>>())
        });
        prop_assert_eq!(visits.collect::<Vec<_>>(), expected, "{}", text);
    }

    #[test]
    fn corrupted_trace_does_not_inflate_counts(
        changes in vec((any::<Index>(), any::<Index>(), "[ \u{a0}é.0-9>]{0,6}"), 1..8),
    ) {
        let mut lines: Vec<_> = RECORDED.lines().map(str::to_owned).collect();
        for (to, from, prefix) in changes {
            *to.get_mut(&mut lines) = format!("{prefix}{}", from.get(&lines).clone());
        }
        let translation = Translation::parse(&lines.join("\n"));
        let steps: usize = translation.visits.iter().map(|visit| visit.steps.len()).sum();
        prop_assert!(translation.lookups <= steps && steps <= lines.len());
    }
}
