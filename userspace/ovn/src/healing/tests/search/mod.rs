//! Plays every short history of one address, two machines and a proxy three times: on a node with the
//! agent, on a node without it, and for Linux hosts on the same wire. Two properties must hold:
//!
//! * **Safety:** a pod or the host loses packets for more than 3 s only if it would without the
//!   agent, or if a Linux host does.
//! * **Recovery:** where the Linux hosts recover, the routers do too, in the time that the manual
//!   gives for a MAC that has stopped replying. So they may keep a MAC that replies again within that
//!   time. They may also keep OVN's own choice: of several replies to its request, it takes the last.
//!
//! If a router's MAC answers no traffic, only a routine probe finds that it has died. A node without
//! the agent can be right by chance meanwhile, so there Safety allows the time of Recovery.
//!
//! `NEIGHSTEER_TEST_STEPS` sets the length of the histories, which is 1 by default. The gate
//! plays 2 steps, and the full run 3.

mod history;
mod play;
mod wire;

use std::{collections::BTreeSet, env};

use self::{
    history::{History, Setup, Step},
    play::{Fault, Play},
};

/// The next step comes before the first probe, soon after a repair, or after the longest pause.
const PAUSES_MS: [u64; 3] = [500, 4_000, 45_000];
/// How long the last step is watched. Linux needs up to 53 s to leave a dead MAC.
const LONGEST_WAIT_MS: u64 = 60_000;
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
            play.run_until(ms, &mut self.states)?;
            self.extend(play, setup, steps - 1);
            elapsed_ms = ms;
        }
        while elapsed_ms < LONGEST_WAIT_MS && play.may_fail() {
            elapsed_ms += 2_000;
            play.run_until(elapsed_ms, &mut self.states)?;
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
    } = search;
    println!("{played} histories");
    failed.sort_by_key(|(history, ..)| history.len());
    if let Some((history, setup, fault)) = failed.first() {
        panic!(
            "{} histories fail. The shortest is {history:?}\n{setup:?}\n{fault:?}\n{}",
            failed.len(),
            Play::timeline(*setup, history)
        );
    }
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
