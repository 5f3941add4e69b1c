//! Property tests that check plan invariants against randomly generated bridge groups.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_openflow::{
    flow::{Action, FlowKey},
    ids::Port,
    lease::Lease,
};
use proptest::{
    collection::{btree_set, vec},
    prelude::*,
};

use super::*;
use crate::model::topology::{AgeThreshold, GatewayRouter, host_endpoint::HostEndpoint};

/// The maximum numbers of followers and secondary ports in a generated group.
const MAX_FOLLOWERS: usize = 6;
const MAX_SECONDARY: usize = 3;

fn ingress(ofport: OfPort) -> IngressPort {
    IngressPort {
        name: format!("port{ofport}").into(),
        ofport,
    }
}

fn router(network: Option<&str>, ofport: OfPort) -> GatewayRouter {
    GatewayRouter {
        name: format!("GR_{ofport}").into(),
        network: network.map(Arc::from),
        external_port: format!("rtoe-GR_{ofport}").into(),
        external_mac: None,
        datapath: None,
        patch_port: format!("patch{ofport}").into(),
        ofport,
        mac_binding_age_threshold: AgeThreshold::default(),
    }
}

/// Generates distinct valid port numbers, both low and high.
fn ofports() -> impl Strategy<Value = Vec<OfPort>> {
    let number = prop_oneof![1..=20i64, 1..=i64::from(OfPort::MAX)];
    // The host, the uplink and the source need one port each.
    btree_set(number, 3 + MAX_FOLLOWERS + MAX_SECONDARY)
        .prop_map(|numbers| {
            numbers
                .into_iter()
                .map(Some)
                .map(OfPort::from_column)
                .map(Option::unwrap)
                .collect::<Vec<_>>()
        })
        .prop_shuffle()
}

prop_compose! {
    fn any_group()(
        ofports in ofports().boxed(),
        is_default in any::<bool>(),
        followers in 0..=MAX_FOLLOWERS,
        secondary in 0..=MAX_SECONDARY,
        mac in any::<[u8; 6]>(),
        on_dpu in any::<bool>(),
        vlan in prop::option::of(1..=4094u16),
        (ipv4, ipv6) in prop_oneof![Just((true, true)), Just((true, false)), Just((false, true))],
        addresses in vec(any::<IpAddr>(), 0..4),
    ) -> BridgeGroup {
        let mut ofports = ofports.into_iter();
        let mut next_port = || ofports.next().unwrap();
        let network = if is_default { None } else { Some("udn") };
        BridgeGroup {
            bridge: "breth0".into(),
            bridge_mac: Mac(mac),
            mismatched_host_mac: None,
            datapath_type: "".into(),
            host: if on_dpu {
                HostEndpoint::Representor {
                    name: "pf0hpf".into(),
                    ofport: next_port(),
                }
            } else {
                HostEndpoint::Local
            },
            uplink: ingress(next_port()),
            source: router(network, next_port()),
            followers: (0..followers)
                .map(|_| router(Some("udn"), next_port()))
                .collect(),
            secondary: (0..secondary).map(|_| ingress(next_port())).collect(),
            other_ports: Vec::new(),
            uplink_path: None,
            is_egress_gateway: false,
            gateway_vlan: vlan,
            ipv4,
            ipv6,
            node_addresses: addresses,
            on_link: std::sync::Arc::default(),
        }
    }
}

fn any_settings() -> impl Strategy<Value = (Gates, Install)> {
    (
        prop_oneof![Just(steering_on()), Just(Gates::default())],
        prop_oneof![Just(Install::Overlay), Just(Install::Complete)],
    )
}

/// Generates a group, and a copy with shuffled ports and addresses.
fn group_and_permutation() -> impl Strategy<Value = (BridgeGroup, BridgeGroup)> {
    any_group().prop_flat_map(|group| {
        let lists = (
            Just(group.followers.clone()).prop_shuffle(),
            Just(group.secondary.clone()).prop_shuffle(),
            Just(group.node_addresses.clone()).prop_shuffle(),
        );
        lists.prop_map(move |(followers, secondary, node_addresses)| {
            let shuffled = BridgeGroup {
                followers,
                secondary,
                node_addresses,
                ..group.clone()
            };
            (group.clone(), shuffled)
        })
    })
}

fn follower_ports(group: &BridgeGroup) -> BTreeSet<OfPort> {
    group.followers.iter().map(|router| router.ofport).collect()
}

/// Whether `flow` may contain `action`, which is anything but an output to a numbered port.
fn is_allowed_non_output_action(action: &Action, flow: &Flow) -> bool {
    match action {
        // Tables 52 to 57 are our own.
        Action::Resubmit(52..=57)
        | Action::Normal
        | Action::Flood
        | Action::MeteredController { .. }
        | Action::Learn(_) => true,
        // A frame that is sent to the agent must also be forwarded, unless the flow requires a
        // lease. A lease is a short-lived flow that shows that the agent is running.
        Action::Controller { .. } => {
            // Adding the lease condition changes nothing if the match already has it.
            let requires_lease = flow.matches == Lease::match_while_held(flow.matches.clone());
            flow.actions.contains(&Action::Normal) || requires_lease
        }
        // Sends a broadcast through the tables that may copy it to the agent.
        Action::Other(text) if &**text == "clone(resubmit(,56),resubmit(,57))" => true,
        Action::Other(_) => {
            let lease_renewals = [RESOLVER_LEASE, BROADCAST_LEASE].map(Action::from);
            lease_renewals.contains(action)
        }
        _ => false,
    }
}

proptest! {
    #[test]
    fn plan_is_independent_of_port_and_address_order(
        (group, shuffled) in group_and_permutation(),
        (gates, install) in any_settings(),
    ) {
        prop_assert_eq!(plan(&group, gates, install), plan(&shuffled, gates, install));
    }

    #[test]
    fn flows_only_output_to_group_routers(
        group in any_group(),
        (gates, install) in any_settings(),
    ) {
        let source = group.source.ofport;
        let followers = follower_ports(&group);
        for flow in plan(&group, gates, install).flows {
            // Only the egress validation flows (priority 9) may drop frames.
            let drops = flow.priority == 9 && flow.matches.in_port.is_some();
            prop_assert_eq!(flow.actions.is_empty(), drops, "{}", flow);
            prop_assert!(!flow.to_string().contains("output:,"), "{}", flow);
            for action in &flow.actions {
                let is_allowed = if let Action::Output(Port::Number(port)) = action {
                    *port == source || (!gates.steering() && followers.contains(port))
                } else {
                    is_allowed_non_output_action(action, &flow)
                };
                prop_assert!(is_allowed, "unexpected action in {}", flow);
            }
        }
    }

    /// If a flood exhausts the resubmit limit, a later resubmit would drop the frame on every port.
    #[test]
    fn flood_is_only_followed_by_outputs(group in any_group()) {
        for flow in plan(&group, steering_on(), Install::Complete).flows {
            let is_flood = |action: &Action| matches!(action, Action::Normal | Action::Flood);
            let mut after_flood =
                flow.actions.iter().skip_while(|action| !is_flood(action)).skip(1);
            let are_all_outputs = after_flood.all(|action| matches!(action, Action::Output(_)));
            prop_assert!(are_all_outputs, "only outputs may follow the flood in {}", flow);
        }
    }

    #[test]
    fn overlay_is_independent_of_follower_count(group in any_group()) {
        let no_followers = BridgeGroup { followers: Vec::new(), ..group.clone() };
        let flows = |group| plan(group, steering_on(), Install::Overlay).flows;
        prop_assert_eq!(flows(&group), flows(&no_followers));
    }

    #[test]
    fn no_flood_is_only_set_on_followers(
        group in any_group(),
        (gates, install) in any_settings(),
    ) {
        let plan = plan(&group, gates, install);
        let source = BTreeSet::from([group.source.ofport]);
        let followers = follower_ports(&group);
        prop_assert!(plan.no_flood.is_subset(&followers));
        prop_assert!(plan.flood.is_subset(&source));
        if gates.steering() {
            prop_assert_eq!(plan.no_flood, followers);
            prop_assert_eq!(plan.flood, source);
        }
    }

    #[test]
    fn flows_have_unique_keys_and_round_trip(
        group in any_group(),
        (gates, install) in any_settings(),
    ) {
        let flows = plan(&group, gates, install).flows;
        let keys: BTreeSet<FlowKey> = flows.iter().map(Flow::key).collect();
        prop_assert_eq!(keys.len(), flows.len());
        prop_assert!(flows.iter().all(|flow| flow.cookie == COOKIE));
        prop_assert_eq!(diff(&flows, &installed(&flows)), FlowChanges::default());
    }
}
