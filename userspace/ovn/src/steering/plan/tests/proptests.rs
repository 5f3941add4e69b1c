//! Property tests that check plan invariants against randomly generated bridge groups.

use std::net::IpAddr;

use proptest::{
    collection::{btree_set, vec},
    prelude::*,
};

use super::*;
use crate::{
    ids::Mac,
    model::topology::{AgeThreshold, GatewayRouter, HostEndpoint},
    openflow::{Action, FlowKey, Lease, Port},
};

/// The maximum numbers of followers and secondary ports in a generated group.
const FOLLOWERS: usize = 6;
const SECONDARY: usize = 3;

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
    btree_set(number, 3 + FOLLOWERS + SECONDARY)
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

fn any_group() -> impl Strategy<Value = BridgeGroup> {
    (
        (ofports().boxed(), any::<bool>()),
        (0..=FOLLOWERS, 0..=SECONDARY),
        (any::<[u8; 6]>(), any::<bool>()),
        prop::option::of(1..=4094u16),
        prop_oneof![Just((true, true)), Just((true, false)), Just((false, true))],
        vec(any::<IpAddr>(), 0..4),
    )
        .prop_map(
            |(
                (ofports, is_default),
                (followers, secondary),
                (mac, on_dpu),
                vlan,
                (ipv4, ipv6),
                addresses,
            )| {
                let mut ofports = ofports.into_iter();
                let mut next = || ofports.next().unwrap();
                let network = if is_default { None } else { Some("udn") };
                BridgeGroup {
                    bridge: "breth0".into(),
                    bridge_mac: Mac(mac),
                    other_mac: None,
                    datapath_type: "".into(),
                    host: if on_dpu {
                        HostEndpoint::Representor {
                            name: "pf0hpf".into(),
                            ofport: next(),
                        }
                    } else {
                        HostEndpoint::Local
                    },
                    uplink: ingress(next()),
                    source: router(network, next()),
                    followers: (0..followers)
                        .map(|_| router(Some("udn"), next()))
                        .collect(),
                    secondary: (0..secondary).map(|_| ingress(next())).collect(),
                    other_ports: Vec::new(),
                    uplink_path: None,
                    is_egress_gateway: false,
                    gateway_vlan: vlan,
                    ipv4,
                    ipv6,
                    node_addresses: addresses,
                    on_link: std::sync::Arc::default(),
                }
            },
        )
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
            let other = BridgeGroup {
                followers,
                secondary,
                node_addresses,
                ..group.clone()
            };
            (group.clone(), other)
        })
    })
}

proptest! {
    #[test]
    fn plan_is_independent_of_port_and_address_order(
        (group, other) in group_and_permutation(),
        (gates, install) in any_settings(),
    ) {
        prop_assert_eq!(plan(&group, gates, install), plan(&other, gates, install));
    }

    #[test]
    fn flows_only_output_to_group_routers(
        group in any_group(),
        (gates, install) in any_settings(),
    ) {
        let source = group.source.ofport;
        let followers: BTreeSet<OfPort> = group.followers.iter().map(|router| router.ofport).collect();
        for flow in plan(&group, gates, install).flows {
            // Only the egress validation flows may drop frames.
            let drops = flow.priority == 9 && flow.matches.in_port.is_some();
            prop_assert_eq!(flow.actions.is_empty(), drops, "{}", flow);
            prop_assert!(!flow.to_string().contains("output:,"), "{}", flow);
            for action in &flow.actions {
                let is_allowed = match action {
                    Action::Output(Port::Number(port)) => {
                        *port == source || (!gates.steering() && followers.contains(port))
                    }
                    Action::Normal | Action::Flood => true,
                    Action::MeteredController { .. } | Action::Learn(_) | Action::Resubmit(52..=57) => true,
                    // A frame may only be diverted to the agent without being forwarded while a
                    // lease is held.
                    Action::Controller { .. } => {
                        flow.actions.contains(&Action::Normal) || flow.matches == Lease::held(flow.matches.clone())
                    }
                    Action::Other(text) if &**text == "clone(resubmit(,56),resubmit(,57))" => true,
                    Action::Other(_) => [RESOLVER_LEASE, BROADCAST_LEASE].map(Action::from).contains(action),
                    _ => false,
                };
                prop_assert!(is_allowed, "{}", flow);
            }
        }
    }

    /// If a flood exhausts the resubmit limit, a later resubmit would drop the frame on every port.
    #[test]
    fn flood_is_only_followed_by_outputs(group in any_group()) {
        for flow in plan(&group, steering_on(), Install::Complete).flows {
            let flood = flow.actions.iter().skip_while(|action| !matches!(action, Action::Normal | Action::Flood));
            prop_assert!(flood.skip(1).all(|action| matches!(action, Action::Output(_))), "{}", flow);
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
        let followers: BTreeSet<OfPort> = group.followers.iter().map(|router| router.ofport).collect();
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
