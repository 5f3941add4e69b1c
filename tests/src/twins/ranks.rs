//! Tells a harm from the chance of OVN's meter, by a Mann-Whitney test on equal samples.
//!
//! If a step exceeds the meter, any two plays differ. So each play with the agent is compared with
//! each play without it, and nearly all of these pairs must be worse with the agent.

/// The number of plays on each lab.
pub(super) const PLAYS: usize = 6;
/// How many of the 36 pairs need not be worse. If each play loses a ping or not by the toss of a
/// coin, chance passes the test three times in a thousand.
const MAX_PAIRS_NOT_WORSE: usize = 6;

/// Whether the costs of the plays so far still allow the verdict that the agent does worse.
pub(super) fn may_be_worse(without: &[usize], with: &[usize]) -> bool {
    let pairs_not_worse = |cost: &usize| without.iter().filter(|other| cost <= *other).count();
    with.iter().map(pairs_not_worse).sum::<usize>() <= MAX_PAIRS_NOT_WORSE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bad_play_without_the_agent_hides_no_harm() {
        assert!(may_be_worse(&[0, 0, 1, 0, 3, 0], &[2; PLAYS]));
    }

    #[test]
    fn equal_labs_rarely_differ() {
        let costs = |bits: usize| {
            (0..PLAYS)
                .map(|play| (bits >> play) & 1)
                .collect::<Vec<_>>()
        };
        let outcomes = 0..1_usize << (2 * PLAYS);
        let differing = outcomes.filter(|bits| may_be_worse(&costs(*bits), &costs(bits >> PLAYS)));
        assert_eq!(differing.count(), 13, "of 4096");
    }
}
