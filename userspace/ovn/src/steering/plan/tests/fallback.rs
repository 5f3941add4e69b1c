//! Tests for the fallback flows that take over when the agent is not running. The source is on port
//! 2 and the followers are on ports 3 and 4.
//!
//! While the agent runs, higher-priority overrides mask the fallbacks. The overrides are deleted
//! with the lease, a flow that expires when the agent stops renewing it.

use neighsteer_openflow::{extra_action::ExtraAction, parse::parse_dump};

use super::*;

const FALLBACK_PRIORITY: u16 = 1;
const OVERRIDE_PRIORITY: u16 = 2;
const INGRESS_TABLE: u8 = 0;
/// The table that ovnkube-node sends IPv6 to after conntrack.
const CONNTRACK_TABLE: u8 = 1;
const NA_FALLBACK_PRIORITY: u16 = 15;
const NA_OVERRIDE_PRIORITY: u16 = 16;

// The flows by which each ovnkube-node release is recognised.
const V1_1_FLOW: &str =
    "priority=10, dl_dst=02:42:ac:12:00:03, actions=output:2,output:3,output:4,NORMAL";
const V1_3_FLOW: &str = "priority=50, ipv6, dl_dst=02:42:ac:12:00:03, actions=drop";
const V1_4_FLOW: &str = "priority=12, arp, arp_op=1, arp_tpa=172.18.0.3, actions=output:2,NORMAL";

/// Returns the behaviour detected for ovnkube-node v1.1, v1.3 and v1.4. Each release also includes
/// the flows from earlier ones.
fn managers() -> [ManagerBehaviours; 3] {
    let flows =
        [V1_1_FLOW, V1_3_FLOW, V1_4_FLOW].map(|flow| format!("cookie={MANAGER_COOKIE}, {flow}\n"));
    let detect =
        |flows: &[String]| ManagerBehaviours::from_flows(&parse_dump(&flows.concat()).unwrap());
    let v1_1 = detect(&flows[..1]);
    let v1_3 = detect(&flows[..2]);
    let v1_4 = detect(&flows);
    [v1_1, v1_3, v1_4]
}

fn steering_plan(localnets: &[i64]) -> BridgePlan {
    plan(
        &group_with_localnets(localnets),
        steering_on(),
        Install::Overlay,
    )
}

/// The distinct actions of the flows with this table and priority.
fn actions(flows: &[Flow], table: u8, priority: u16) -> Vec<String> {
    let mut actions: Vec<String> = flows
        .iter()
        .filter(|flow| (flow.table, flow.priority) == (table, priority))
        .map(Flow::actions_text)
        .collect();
    actions.dedup();
    actions
}

#[test]
fn lease_owns_all_flows_except_fallbacks() {
    let plan = steering_plan(&[LOCALNET_PORT]);
    let lease = steering_lease_flow();
    for manager in managers() {
        let mut flows = [plan.flows.clone(), plan.flows_for_crash(&manager)].concat();
        // Keep only the flows that would outlive the lease.
        flows.retain(|flow| {
            let delete_with_lease = ExtraAction::OwnsFlows(flow.table, flow.cookie).into();
            !lease.actions.contains(&delete_with_lease) && idle_timeout(flow) == 0
        });
        assert!(
            flows.iter().all(|flow| flow.cookie == FALLBACK_COOKIE),
            "{flows:#?}"
        );
        // No fallback is needed if ovnkube-node expects the no-flood flags.
        assert_eq!(flows.is_empty(), manager.uses_no_flood());
    }
}

#[test]
fn fallbacks_output_to_followers_but_overrides_do_not() {
    let [v1_1, v1_3, _] = managers().map(|manager| steering_plan(&[]).fallback_flows(&manager));
    for (flows, table) in [
        (&v1_3, INGRESS_TABLE),
        (&v1_1, INGRESS_TABLE),
        (&v1_1, CONNTRACK_TABLE),
    ] {
        assert_eq!(
            actions(flows, table, FALLBACK_PRIORITY),
            ["NORMAL,output:3,output:4"]
        );
        assert_eq!(actions(flows, table, OVERRIDE_PRIORITY), ["NORMAL"]);
        assert_eq!(
            actions(flows, CONNTRACK_TABLE, NA_FALLBACK_PRIORITY),
            ["ALL"]
        );
    }
    assert_eq!(
        actions(&v1_1, CONNTRACK_TABLE, NA_OVERRIDE_PRIORITY),
        ["FLOOD"]
    );
    assert!(actions(&v1_3, CONNTRACK_TABLE, NA_OVERRIDE_PRIORITY).is_empty());
}

#[test]
fn router_outputs_precede_flood_with_localnet() {
    let [_, v1_3, _] = managers();
    let flows = steering_plan(&[LOCALNET_PORT]).fallback_flows(&v1_3);
    assert_eq!(
        actions(&flows, INGRESS_TABLE, FALLBACK_PRIORITY),
        ["output:2,output:3,output:4,NORMAL"]
    );
}

#[test]
fn flow_keys_are_unique_and_empty_plan_deletes_all() {
    let plan = steering_plan(&[LOCALNET_PORT]);
    for manager in managers() {
        let flows = plan.flows_for_crash(&manager);
        let keys: BTreeSet<_> = flows.iter().chain(&plan.flows).map(Flow::key).collect();
        assert_eq!(keys.len(), flows.len() + plan.flows.len());
        let no_flows = BridgePlan::default().flows_for_crash(&manager);
        assert_eq!(
            fallback_diff(&no_flows, &installed(&flows)).delete.len(),
            flows.len()
        );
    }
}
