//! What the replies to a probe do to the routers' rows. Every router may learn from a reply, not only the one in question.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr, sync::Arc};

use super::{Check, Part};
use crate::{base::text::names, ids::Mac};

/// The MAC in each gateway router's `MAC_Binding` row for one address, by the router's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouterMacs(pub BTreeMap<Arc<str>, Mac>);

/// A `MAC_Binding` row that a reply to the probe has created or changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// The row's gateway router.
    pub router: Arc<str>,
    /// The row's former MAC; `None` if the row is new.
    pub old: Option<Mac>,
    /// The row's MAC now.
    pub new: Mac,
}

impl RouterMacs {
    /// The MACs in use, that of the most routers first. `bound`, the MAC of the router in question, wins a tie.
    #[must_use]
    pub fn by_use(&self, bound: Option<Mac>) -> Vec<Mac> {
        let mut routers: BTreeMap<_, _> = bound.map(|mac| (mac, 0_usize)).into_iter().collect();
        for mac in self.0.values() {
            *routers.entry(*mac).or_default() += 1;
        }
        let mut macs: Vec<_> = routers.into_iter().collect();
        macs.sort_by_key(|(mac, routers)| Reverse((*routers, Some(*mac) == bound)));
        macs.into_iter().map(|(mac, _)| mac).collect()
    }

    /// The rows that differ from `before`, and now have one of the MACs that have `replied`.
    #[must_use]
    pub fn changes_since(&self, before: &Self, replied: &[Mac]) -> Vec<RowChange> {
        let changes = self.0.iter().map(|(router, new)| RowChange {
            router: Arc::clone(router),
            old: before.0.get(router).copied(),
            new: *new,
        });
        changes
            .filter(|change| change.old != Some(change.new) && replied.contains(&change.new))
            .collect()
    }
}

/// A note that names the first changed rows, and then the `others` changes; `None` if nothing has changed.
#[must_use]
pub fn changes_note(rows: &[RowChange], others: Option<String>) -> Option<Check> {
    let mut routers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for RowChange { router, old, new } in rows {
        let with_same_change = routers.entry((*old, *new)).or_default();
        if !with_same_change.contains(&router) {
            with_same_change.push(router);
        }
    }
    let changes = routers.into_iter().map(|((old, new), routers)| {
        let routers = names(routers);
        match old {
            None => format!("created the binding of {routers}"),
            Some(old) => format!("changed the binding of {routers} from {old} to {new}"),
        }
    });
    let changes: Vec<_> = changes.chain(others).collect();
    if changes.is_empty() {
        return None;
    }
    let found = format!(
        "the reply to this command's probe has {}",
        changes.join(", and ")
    );
    Some(Part::Probe.note(found))
}

/// A note on the requests that have brought the routers back to their MAC.
#[must_use]
pub fn restored_note(ip: IpAddr, mac: Mac) -> Check {
    Part::Probe.note(format!(
        "routers or the host may have learnt another MAC from the probe for a moment, so its \
         last request went to {mac} alone, which they had for {ip} and which answers"
    ))
}

/// The failed wire check of a host that answers only requests to its own MAC.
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
    Part::Wire.wrong(
        format!(
            "{ip} answers unicast only, from {mac}, and no {requests}: routers that have this \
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
    fn the_mac_of_most_routers_comes_first_and_the_router_in_question_breaks_a_tie() {
        assert_eq!(rows(&[A, B, B]).by_use(Some(A)), [B, A]);
        assert_eq!(rows(&[A, B]).by_use(Some(B)), [B, A]);
        assert_eq!(rows(&[]).by_use(Some(A)), [A]);
        assert_eq!(rows(&[A]).by_use(None), [A]);
    }

    #[test]
    fn many_changed_rows_are_counted() {
        let changes = rows(&[B; 25]).changes_since(&rows(&[A; 25]), &[B]);
        assert!(
            changes_note(&changes, None)
                .unwrap()
                .found
                .contains(" and 20 more from ")
        );
    }

    #[test]
    fn each_row_that_has_got_a_replys_mac_is_named() {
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
