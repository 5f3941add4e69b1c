//! Plays every short history of one address, two machines and a proxy, and checks two properties:
//!
//! * **Safety:** the agent takes neither the host nor a router from a MAC that serves to one that
//!   does not, for more than 3 s.
//! * **Recovery:** the pod's router gets the serving MAC in the documented time, if its own MAC no
//!   longer replies, or if the host's traffic shows which MAC serves.
//!
//! Neither Linux nor OVN probes here, so each change after a step is the agent's.
//! `NEIGHSTEER_SEARCH_STEPS` sets the length of the histories, which is 2 by default.

mod exceptions;
mod history;
mod play;

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
};

use self::{
    exceptions::Exception,
    history::{History, Setup},
    play::{Fault, Play},
};

/// The next step comes before the first probe, soon after a repair, or after the longest pause.
const PAUSES_MS: [u64; 3] = [500, 4_000, 45_000];
/// How long the last step is watched if the bindings differ, or a recovery is due.
const LONGEST_WAIT_MS: u64 = 75_000;
const STATES: [&str; 12] = [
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
    "Switching",
    "Verifying",
];

#[derive(Default)]
struct Search {
    played: usize,
    excepted: BTreeMap<Exception, usize>,
    failed: Vec<(History, Setup, Fault)>,
    states: BTreeSet<String>,
}

impl Search {
    /// Plays all histories that add up to `steps` steps to `start`.
    fn extend(&mut self, start: &Play, setup: Setup, steps: u32) {
        for mut play in setup
            .steps()
            .into_iter()
            .filter_map(|step| start.after(step))
        {
            self.played += 1;
            let mut result = PAUSES_MS.into_iter().try_for_each(|ms| {
                play.run_until(ms, &mut self.states)?;
                if steps > 1 {
                    self.extend(&play, setup, steps - 1);
                }
                Ok(())
            });
            if result.is_ok() && play.is_undecided() {
                result = play.run_until(LONGEST_WAIT_MS, &mut self.states);
            }
            if let Err(fault) = result {
                match Exception::find(&play, setup, fault) {
                    Some(kind) => *self.excepted.entry(kind).or_default() += 1,
                    None => self.failed.push((play.history, setup, fault)),
                }
            }
        }
    }
}

fn search(is_ipv6: bool) {
    #[expect(clippy::disallowed_methods, reason = "only the test reads it")]
    let steps = env::var("NEIGHSTEER_SEARCH_STEPS").map_or(2, |text| {
        text.parse()
            .expect("NEIGHSTEER_SEARCH_STEPS must be a number")
    });
    let mut search = Search::default();
    for setup in Setup::all(is_ipv6) {
        search.extend(&Play::new(setup), setup, steps);
    }

    let Search {
        played,
        excepted,
        mut failed,
        states,
    } = search;
    println!("{played} histories, with the exceptions {excepted:?}");
    failed.sort_by_key(|(history, ..)| history.len());
    if let Some((history, setup, fault)) = failed.first() {
        panic!(
            "{} histories fail. The shortest is {history:?}\n{setup:?}\n{fault:?}\n{}",
            failed.len(),
            Play::timeline(*setup, history)
        );
    }
    assert_eq!(Vec::from_iter(states), STATES);
}

#[test]
fn short_histories_are_safe_and_recover_in_ipv4() {
    search(false);
}

#[test]
fn short_histories_are_safe_and_recover_in_ipv6() {
    search(true);
}
