//! Reports a probe's side effects on `MAC_Binding` rows. Any router may learn from the reply, not
//! just the one being checked.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;

use super::{Check, Part};

/// The MAC that each gateway router has learnt for an address, keyed by router name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouterMacs(pub BTreeMap<Arc<str>, Mac>);

/// A `MAC_Binding` row created or changed by a probe reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// The row's gateway router.
    pub router: Arc<str>,
    /// The previous MAC, or `None` if the row is new.
    pub old: Option<Mac>,
    /// The current MAC.
    pub new: Mac,
}

impl RouterMacs {
    /// Returns the MACs in use, most common first. Ties are broken in favour of `bound`, the MAC
    /// used by the router being checked.
    #[must_use]
    pub(crate) fn most_common_first(&self, bound: Option<Mac>) -> Vec<Mac> {
        let mut router_counts = BTreeMap::new();
        if let Some(mac) = bound {
            router_counts.insert(mac, 0_usize);
        }
        for mac in self.0.values() {
            *router_counts.entry(*mac).or_default() += 1;
        }
        let mut macs: Vec<_> = router_counts.into_iter().collect();
        macs.sort_by_key(|(mac, count)| Reverse((*count, Some(*mac) == bound)));
        macs.into_iter().map(|(mac, _)| mac).collect()
    }

    /// Returns the MACs of the routers and the host in the order in which healing asks them: the one
    /// that was announced last, the host's, and then those whose traffic is answered.
    #[must_use]
    pub fn macs_to_ask(
        &self,
        bound: Option<Mac>,
        announced: Option<Mac>,
        host: Option<Mac>,
        answered: &BTreeSet<Mac>,
    ) -> Vec<Mac> {
        let mut macs = self.most_common_first(bound);
        macs.extend(host.filter(|mac| !macs.contains(mac)));
        macs.sort_by_key(|mac| {
            (
                Some(*mac) != announced,
                Some(*mac) != host,
                !answered.contains(mac),
            )
        });
        macs
    }

    /// Returns the rows that have changed since `before` and now hold a MAC in `replied`.
    #[must_use]
    pub fn changes_since(&self, before: &Self, replied: &[Mac]) -> Vec<RowChange> {
        self.0
            .iter()
            .map(|(router, new)| RowChange {
                router: Arc::clone(router),
                old: before.0.get(router).copied(),
                new: *new,
            })
            .filter(|change| change.old != Some(change.new) && replied.contains(&change.new))
            .collect()
    }
}

/// Builds a note listing the first few changed rows, followed by `other_effect`. Returns `None` if
/// nothing changed.
#[must_use]
pub fn changes_note(rows: &[RowChange], other_effect: Option<String>) -> Option<Check> {
    let mut routers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for RowChange { router, old, new } in rows {
        let with_same_change = routers.entry((*old, *new)).or_default();
        if !with_same_change.contains(&router) {
            with_same_change.push(router);
        }
    }
    let changes: Vec<_> = routers
        .into_iter()
        .map(|((old, new), routers)| {
            let routers = names(routers);
            match old {
                None => format!("created the binding of {routers}"),
                Some(old) => format!("changed the binding of {routers} from {old} to {new}"),
            }
        })
        .chain(other_effect)
        .collect();
    if changes.is_empty() {
        return None;
    }
    let found = format!(
        "the reply to this command's probe has {}",
        changes.join(", and ")
    );
    Some(Part::Probe.note(found))
}

/// Builds a note explaining that the probe has ended with the MAC that the routers should keep.
#[must_use]
pub fn restored_note(ip: IpAddr, mac: Mac) -> Check {
    Part::Probe.note(format!(
        "routers or the host may have briefly learnt another MAC from the probe, so its last \
         request was sent only to {mac}; this node had that MAC for {ip}, and it still replies"
    ))
}

/// Builds the failed check for a host that only answers unicast requests.
#[must_use]
pub fn unicast_only(ip: IpAddr, mac: Mac) -> Check {
    let (requests, advice) = if ip.is_ipv4() {
        (
            "broadcast ARP requests",
            "check storm control and ARP suppression in the switch, and the host's firewall",
        )
    } else {
        (
            "multicast neighbour solicitations",
            "check MLD snooping and its querier in the switch, and the host's firewall",
        )
    };
    Part::Wire.failed(
        format!(
            "{ip} answers unicast only, from {mac}, and ignores {requests}: routers that have this \
             MAC reach it, but no router can resolve it again"
        ),
        advice,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
    const B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

    fn rows(macs: &[Mac]) -> RouterMacs {
        let names = (0..).map(|number| Arc::from(format!("GR_{number}")));
        RouterMacs(names.zip(macs.iter().copied()).collect())
    }

    #[test]
    fn macs_sort_by_frequency_then_by_bound_mac() {
        assert_eq!(rows(&[A, B, B]).most_common_first(Some(A)), [B, A]);
        assert_eq!(rows(&[A, B]).most_common_first(Some(B)), [B, A]);
        assert_eq!(rows(&[]).most_common_first(Some(A)), [A]);
        assert_eq!(rows(&[A]).most_common_first(None), [A]);
    }

    #[test]
    fn announced_mac_is_asked_first_then_the_hosts_then_the_one_that_answers() {
        let ask = |macs: &[Mac], announced, host, answered: &[Mac]| {
            rows(macs).macs_to_ask(None, announced, host, &answered.iter().copied().collect())
        };
        assert_eq!(ask(&[A, A, B], Some(B), Some(A), &[A]), [B, A]);
        assert_eq!(ask(&[A, A], None, Some(B), &[A]), [B, A]);
        assert_eq!(ask(&[A, A, B], None, None, &[B]), [B, A]);
        assert_eq!(ask(&[], None, Some(B), &[]), [B]);
        // The announced MAC has been replaced everywhere.
        assert_eq!(ask(&[A, A], Some(B), Some(A), &[]), [A]);
    }

    #[test]
    fn long_change_list_is_truncated() {
        let changes = rows(&[B; 25]).changes_since(&rows(&[A; 25]), &[B]);
        assert!(
            changes_note(&changes, None)
                .unwrap()
                .found
                .contains(" and 20 more from ")
        );
    }

    #[test]
    fn note_lists_rows_changed_by_reply() {
        let before = rows(&[A, A, B]);
        let after = rows(&[B, B, B, B]);
        let note = changes_note(&after.changes_since(&before, &[B]), None).unwrap();
        let expected = format!(
            "created the binding of GR_3, and changed the binding of GR_0, GR_1 from {A} to {B}"
        );
        assert!(note.found.ends_with(&expected), "{}", note.found);
        assert_eq!(after.changes_since(&before, &[A]), []);
    }
}
