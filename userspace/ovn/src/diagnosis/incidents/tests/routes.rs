//! Next hops with ECMP and BFD, and those that are other nodes.

use super::*;
use crate::model::routes::tests::{FAMILIES, Zone};

impl Segment {
    fn routed(zone: &Zone) -> Self {
        let mut segment = Self::of(zone.group.clone());
        segment.update_routes(zone);
        segment
    }

    fn update_routes(&mut self, zone: &Zone) {
        self.next_hops
            .update(&zone.routing(), &self.group, [], self.now.at);
    }

    /// Requests for these addresses stay unanswered for 10 s. Returns the open incidents.
    fn lose_requests(&mut self, addresses: &[&str]) -> Vec<Incident> {
        for _ in 0..5 {
            for address in addresses {
                self.request(ip(address), 10);
            }
            self.advance(1);
        }
        self.incidents.open().cloned().collect()
    }
}

#[test]
fn a_drained_node_that_routes_lead_through_is_no_incident_and_the_gateway_still_is() {
    for family in FAMILIES {
        let mut zone = Zone::new();
        zone.route(family.subnets[0], family.hops[0]);
        let hops = [family.hops[0], family.default_gateway];
        zone.group.on_link = Arc::new(OnLink::new(zone.group.on_link.networks(), hops.map(ip)));
        let open = Segment::routed(&zone).lose_requests(&hops);
        let [incident] = open.as_slice() else {
            panic!("{open:?}");
        };
        assert_eq!(incident.issue.subject, family.default_gateway);
        assert!(incident.figures.as_ref().unwrap().is_next_hop);
    }
}

#[test]
fn a_dead_next_hop_that_bfd_has_taken_out_is_no_incident() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["down", "up"]);
        assert_eq!(Segment::routed(&zone).lose_requests(&family.hops[..1]), []);
    }
}

#[test]
fn a_dead_next_hop_of_several_without_bfd_loses_only_its_share() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["", ""]);
        let open = Segment::routed(&zone).lose_requests(&family.hops[..1]);
        let Diagnosis { effect, advice, .. } = &open[0].issue;
        assert!(
            effect.starts_with("the connections that ECMP sends through"),
            "{effect}"
        );
        assert!(advice.ends_with("delete its routes"), "{advice}");
    }
}

#[test]
fn a_route_whose_sessions_all_stay_down_is_one_incident_until_one_is_up() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["down", "down"]);
        let mut segment = Segment::routed(&zone);
        // No incident opens during the time that a handshake may take.
        assert_eq!(segment.advance(2), []);
        segment.update_routes(&zone);
        let begun = segment.advance(1);
        let [incident] = begun.as_slice() else {
            panic!("{begun:?}");
        };
        assert_eq!(incident.cause().to_string(), "bfd-down");
        let released = crate::incidents::Finding {
            diagnosis: incident.issue.clone().into(),
            figures: incident.figures.clone(),
        };
        assert_eq!(Finding::from(released).cause(), Cause::BfdDown);
        let start = format!(
            "BFD to {} is down, so OVN has taken out the route from {}/",
            family.hops.join(", "),
            family.pod
        );
        assert!(incident.issue.what.starts_with(&start), "{incident:?}");
        assert_eq!(incident.figures.as_ref().unwrap().networks, ["default"]);

        segment.update_routes(&Zone::with_external_gateways(family, ["down", "up"]));
        segment.advance(7);
        assert_eq!(segment.open(), []);
    }
}

#[test]
fn if_no_next_hop_of_a_route_answers_that_is_the_cause_and_not_bfd() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["down", "down"]);
        let open = Segment::routed(&zone).lose_requests(&family.hops);
        let causes = open.iter().map(|incident| incident.issue.cause);
        assert_eq!(causes.collect::<Vec<_>>(), [Cause::NoAnswer; 2]);
        assert!(open[0].issue.effect.starts_with("BFD has taken out"));
    }
}

#[test]
fn many_drained_nodes_are_no_scan() {
    let mut zone = Zone::new();
    let nodes: Vec<_> = (100..120).map(|node| format!("172.18.0.{node}")).collect();
    for (subnet, node) in (100..).zip(&nodes) {
        zone.route(&format!("10.244.{subnet}.0/24"), node);
    }
    let nodes: Vec<_> = nodes.iter().map(String::as_str).collect();
    assert_eq!(Segment::routed(&zone).lose_requests(&nodes), []);
}
