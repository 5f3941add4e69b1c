//! Checks that the chart's role lets an agent read EgressIPs, and that an agent announces none
//! without that right.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{
    context::{KUBECTL, Mode, StepContext},
    docs, rollout,
};
use crate::{
    egress_nodes::egress_ip_object,
    healing::OTHER_MAC,
    kubernetes::{network::SWITCH, shape::TENANT, wait::retry_until},
    lab::{BRIDGE, EgressIps, GATEWAY_IPV4},
    stale_macs::{Kind, Stream},
};

pub(super) fn heal_only_with_right(context: &StepContext) -> Result<()> {
    let user = &context.cluster.user;
    let node = context.cluster.first_node()?;
    let other_node = &context.cluster.last_node()?.name;
    let gateway = &context.cluster.switches.segment;
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "egressips.k8s.ovn.org"},
        "spec": {
            "group": "k8s.ovn.org",
            "scope": "Cluster",
            "names": {"kind": "EgressIP", "plural": "egressips"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {
                "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            }}],
        },
    });
    let apply =
        |object| user.run_until_success(&format!("echo '{object}' | kubectl apply --filename -"));
    apply(crd)?;
    user.run(&format!("{} --set steer=true", docs::INSTALL))?;
    context.expect_agents(Mode::Steer, rollout::IMAGE)?;

    gateway.sysctl(
        &format!("net/ipv4/neigh/{SWITCH}/base_reachable_time_ms"),
        "14400000",
    )?;
    // ovn-controller would announce an address of the default network by itself.
    let pod = node.lab.pod_netns(TENANT);
    let stream = Stream::start(&pod, gateway, GATEWAY_IPV4.into(), Kind::Queries)?;
    // The node begins to send from an address that is assigned to the other node.
    let send_from = |old, new: EgressIps| -> Result<IpAddr> {
        let [ip, _] = new.of(TENANT);
        apply(egress_ip_object(ip, other_node))?;
        gateway.ip(&format!(
            "neigh replace {ip} lladdr {OTHER_MAC} dev {SWITCH} nud reachable\n"
        ))?;
        node.lab
            .replace_egress_ips(&node.addresses, old, Some(new))?;
        Ok(ip)
    };
    let healing_status = || -> Result<Value> {
        let status = context.run_on_node(node, "status --output json")?.json()?;
        Ok(status["healing"][BRIDGE].clone())
    };
    let wait_for_counter = |counter: &str, expected: u64| {
        retry_until(&format!("{expected} {counter}"), || {
            let healing = healing_status()?;
            ensure!(healing[counter] == expected, "{healing}");
            Ok(())
        })
    };

    let [first, second] = [1, 2].map(EgressIps);
    let ip = send_from(None, first)?;
    let assigned = format!("assigned to node {other_node}");
    retry_until("the incident", || {
        context
            .run_on_node(node, "incidents --output json")?
            .expect_output(&[&assigned])
    })?;
    wait_for_counter("announcements", 0)?;
    apply(egress_ip_object(ip, &node.name))?;
    wait_for_counter("egress_ip_repairs", 1)?;

    // Without the right, the agent cannot see the assignment.
    let without_right = json!([
        {"op": "test", "path": "/rules/2/resources", "value": ["egressips"]},
        {"op": "remove", "path": "/rules/2"},
    ]);
    user.run(&format!(
        "kubectl patch clusterrole neighsteer --type json --patch '{without_right}'"
    ))?;
    let announcements = healing_status()?["announcements"].clone();
    let ip = send_from(Some(first), second)?;
    retry_until("10 s of silence", || {
        let healing = healing_status()?;
        let mut silent = healing["silent_egress_ips"]
            .as_array()
            .into_iter()
            .flatten();
        let has_lasted = silent.any(|silent| {
            silent["address"] == ip.to_string() && silent["silent_ms"].as_u64() > Some(10_000)
        });
        ensure!(has_lasted, "{healing}");
        Ok(())
    })?;
    let healing = healing_status()?;
    ensure!(healing["announcements"] == announcements, "{healing}");
    let log = user.run(&format!("{KUBECTL} logs {}", context.pod_name(node)?))?;
    ensure!(
        log.matches("may not list EgressIPs").count() == 1,
        "the log must name the missing right once:\n{log}"
    );

    drop(stream);
    node.lab
        .replace_egress_ips(&node.addresses, Some(second), None)?;
    // Helm 4 refuses to change fields that kubectl has taken over, but creates a missing object.
    user.run("kubectl delete crd/egressips.k8s.ovn.org clusterrole/neighsteer")?;
    rollout::remove(context)
}
