//! Tests how an unresponsive next hop is reported when it uses ECMP or BFD, or is another cluster
//! node.

use neighsteer_ovn::fixtures::zone::{FAMILIES, Zone};

use super::*;

/// The BFD status of a next hop that has no session.
const NO_BFD: &str = "";

impl Segment {
    /// Builds a segment from `zone`, a fixture holding one node's OVN routes and BFD sessions.
    fn from_zone(zone: &Zone) -> Self {
        let mut segment = Self::from_group(zone.group.clone());
        segment.update_routes(zone);
        segment
    }

    fn update_routes(&mut self, zone: &Zone) {
        self.next_hops
            .update(&zone.routing(), &self.group, [], self.now.at);
    }

    /// Simulates 10 s of unanswered requests for `addresses`, and returns the open incidents.
    fn incidents_after_unanswered_requests(&mut self, addresses: &[&str]) -> Vec<Incident> {
        for _ in 0..5 {
            for address in addresses {
                self.send_requests(ip(address), 10);
            }
            self.advance_periods(1);
        }
        self.incidents.open().cloned().collect()
    }
}

#[test]
fn dead_gateway_is_reported_but_drained_node_is_not() {
    for family in FAMILIES {
        let mut zone = Zone::default();
        // A route to a pod subnet identifies its next hop as another node.
        zone.route(family.subnets[0], family.hops[0]);
        let hops = [family.hops[0], family.default_gateway];
        zone.group.on_link = Arc::new(OnLink::new(zone.group.on_link.networks(), hops.map(ip)));
        let open = Segment::from_zone(&zone).incidents_after_unanswered_requests(&hops);
        let [incident] = open.as_slice() else {
            panic!("{open:?}");
        };
        assert_eq!(incident.issue.subject, family.default_gateway);
        assert!(incident.figures.as_ref().unwrap().is_next_hop);
    }
}

#[test]
fn next_hop_withdrawn_by_bfd_is_not_reported() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["down", "up"]);
        assert_eq!(
            Segment::from_zone(&zone).incidents_after_unanswered_requests(&family.hops[..1]),
            []
        );
    }
}

#[test]
fn dead_ecmp_hop_without_bfd_is_reported_as_partial_loss() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, [NO_BFD, NO_BFD]);
        let open = Segment::from_zone(&zone).incidents_after_unanswered_requests(&family.hops[..1]);
        let Diagnosis { effect, advice, .. } = &open[0].issue;
        assert!(
            effect.starts_with("the connections that ECMP sends through"),
            "{effect}"
        );
        assert!(advice.ends_with("delete its routes"), "{advice}");
    }
}

#[test]
fn bfd_down_stays_open_until_any_session_recovers() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["down", "down"]);
        let mut segment = Segment::from_zone(&zone);
        // Nothing is reported at first, because a new BFD session needs time to come up.
        assert_eq!(segment.advance_periods(2), []);
        segment.update_routes(&zone);
        let new_incidents = segment.advance_periods(1);
        let [incident] = new_incidents.as_slice() else {
            panic!("{new_incidents:?}");
        };
        assert_eq!(incident.cause().to_string(), "bfd-down");
        let expected_prefix = format!(
            "BFD to {} is down, so OVN has withdrawn the route from {}/",
            family.hops.join(", "),
            family.pod
        );
        assert!(
            incident.issue.what.starts_with(&expected_prefix),
            "{incident:?}"
        );
        assert_eq!(incident.figures.as_ref().unwrap().networks, ["default"]);

        segment.update_routes(&Zone::with_external_gateways(family, ["down", "up"]));
        segment.advance_periods(7);
        assert_eq!(segment.open_incidents(), []);
    }
}

#[test]
fn no_answer_supersedes_bfd_down_when_all_hops_are_dead() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["down", "down"]);
        let open = Segment::from_zone(&zone).incidents_after_unanswered_requests(&family.hops);
        let causes = open.iter().map(|incident| incident.issue.cause);
        assert_eq!(causes.collect::<Vec<_>>(), [Cause::NoAnswer; 2]);
        assert!(open[0].issue.effect.starts_with("BFD has withdrawn"));
    }
}

#[test]
fn drained_nodes_are_not_mistaken_for_scan() {
    let mut zone = Zone::default();
    let nodes: Vec<_> = (100..120).map(|node| format!("172.18.0.{node}")).collect();
    for (subnet, node) in (100..).zip(&nodes) {
        zone.route(&format!("10.244.{subnet}.0/24"), node);
    }
    let nodes: Vec<_> = nodes.iter().map(String::as_str).collect();
    assert_eq!(
        Segment::from_zone(&zone).incidents_after_unanswered_requests(&nodes),
        []
    );
}
