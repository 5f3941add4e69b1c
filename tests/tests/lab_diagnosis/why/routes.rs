//! Tests that `why` follows routes and policies to find the next hop, and recognises addresses that
//! belong to a pod, a Service or the node itself.

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK, EXIT_UNKNOWN},
    lab::{NODE, Network},
};

use super::{
    add_flow, expect_reachable, expect_unreachable, expect_why, nbctl, run_with_args, start_node,
};

#[test]
fn why_follows_routing_and_identifies_cluster_addresses() {
    let rig = start_node();
    let router = Network(1).gateway_router();
    run_with_args(
        rig.lab.external_netns().command("ip"),
        "addr add 192.0.2.1/32 dev ext0",
    );
    let through_gateway = [
        "network tenant-1 to",
        "through 172.18.0.1 on br-ex",
        "beyond it is not checked",
    ];
    expect_why(&rig, "tenant-1 192.0.2.1", EXIT_OK, &through_gateway);
    expect_reachable(&rig, Network(1), "192.0.2.1");
    expect_why(
        &rig,
        "default 2001:db8::1",
        EXIT_OK,
        &["through fd00:18::1 on br-ex"],
    );

    // A route through a dead next hop.
    nbctl(
        &rig,
        &format!("lr-route-add {router} 192.0.2.0/24 172.18.0.77"),
    );
    expect_why(
        &rig,
        "tenant-1 192.0.2.1",
        EXIT_FAULT,
        &["no host answers for 172.18.0.77"],
    );
    expect_unreachable(&rig, Network(1), "192.0.2.1");

    // A reroute policy overrides that route.
    nbctl(
        &rig,
        &format!("lr-policy-add {router} 10 ip4.dst==192.0.2.1 reroute 172.18.0.1"),
    );
    expect_why(&rig, "tenant-1 192.0.2.1", EXIT_OK, &through_gateway);
    expect_reachable(&rig, Network(1), "192.0.2.1");

    // A policy that drops the traffic of one pod.
    let port = Network(1).pod_port();
    let network = Network(1).name();
    nbctl(
        &rig,
        &format!("set logical_switch_port {port} external_ids:k8s.ovn.org/network={network}"),
    );
    nbctl(
        &rig,
        &format!("lr-policy-add {router} 20 ip4.src==10.100.0.2 drop"),
    );
    expect_why(
        &rig,
        "lab/pod 192.0.2.1",
        EXIT_FAULT,
        &["by the drop policy `ip4.src==10.100.0.2` at priority 20"],
    );
    expect_unreachable(&rig, Network(1), "192.0.2.1");

    // A policy that depends on more than addresses.
    nbctl(&rig, &format!("lr-policy-add {router} 30 tcp.dst==80 drop"));
    expect_why(
        &rig,
        "lab 192.0.2.1",
        EXIT_UNKNOWN,
        &[
            "network tenant-1 to",
            "cannot be evaluated from addresses alone",
        ],
    );

    // No route at all.
    nbctl(&rig, &format!("lr-policy-del {router}"));
    nbctl(&rig, &format!("lr-route-del {router} ::/0"));
    expect_why(
        &rig,
        "tenant-1 2001:db8::1",
        EXIT_FAULT,
        &["has no route to 2001:db8::1"],
    );

    // A pod address.
    expect_why(
        &rig,
        "tenant-1 10.100.0.7",
        EXIT_UNKNOWN,
        &[
            "in 10.100.0.0/16, a pod subnet",
            "error: the result is unknown",
        ],
    );

    // A Service address.
    nbctl(
        &rig,
        "lb-add web 10.96.0.9:80 10.100.0.2:80 -- set load_balancer web \
         external_ids:k8s.ovn.org/owner=shop/web",
    );
    expect_why(
        &rig,
        "tenant-1 10.96.0.9",
        EXIT_UNKNOWN,
        &["the Service shop/web"],
    );

    // The primary address of this node, and then a secondary one.
    expect_why(
        &rig,
        "default 172.18.0.3",
        EXIT_OK,
        &["this node's own address"],
    );
    expect_reachable(&rig, Network::DEFAULT, "172.18.0.3");

    run_with_args(
        rig.lab.node_netns().command("ip"),
        "addr add 172.18.0.60/32 dev br-ex",
    );
    expect_why(
        &rig,
        "tenant-1 172.18.0.60",
        EXIT_UNKNOWN,
        &["this node's own address on br-ex"],
    );

    // An EgressIP on this node.
    nbctl(
        &rig,
        &format!("lr-nat-add GR_{NODE} snat 172.18.0.62 10.100.0.99"),
    );
    expect_why(
        &rig,
        "tenant-1 172.18.0.62",
        EXIT_UNKNOWN,
        &["this node's own EgressIP"],
    );

    // A network can be named in several ways.
    nbctl(
        &rig,
        &format!("set logical_router {router} external_ids:k8s.ovn.org/network=shop_blue-net"),
    );
    for name in [
        "shop/blue-net",
        "shop",
        "blue-net",
        "shop_blue-net",
        &router,
    ] {
        expect_why(
            &rig,
            &format!("{name} 172.18.0.1"),
            EXIT_OK,
            &["from the network shop/blue-net to"],
        );
    }

    // Simulate local gateway mode, where pod traffic is routed to the management port.
    let switch = Network(1).pod_switch();
    let management = format!("k8s-{}", Network(1).pod_switch());
    nbctl(&rig, &format!("lsp-add {switch} {management}"));
    let mut command = rig.lab.tool("ovn-nbctl");
    command.args([
        "lsp-set-addresses",
        &management,
        "0a:58:0a:64:00:09 10.100.0.9",
    ]);
    assert!(command.status().unwrap().success());

    nbctl(
        &rig,
        &format!("lr-policy-add {router} 10 ip4.src==10.100.0.0/16 reroute 10.100.0.9"),
    );
    expect_why(
        &rig,
        "shop 172.18.0.1",
        EXIT_OK,
        &[
            "gateway mode local",
            "172.18.0.1 answers from",
            "this host's forwarding, firewall and NAT",
        ],
    );
    expect_why(
        &rig,
        "shop 198.51.100.1",
        EXIT_UNKNOWN,
        &["gateway mode local", "the node has no default gateway"],
    );
    expect_unreachable(&rig, Network(1), "172.18.0.1");
    expect_why(
        &rig,
        "shop 172.18.0.77",
        EXIT_FAULT,
        &["gateway mode local", "no host answers"],
    );

    let ip = |arguments: &str| run_with_args(rig.lab.node_netns().command("ip"), arguments);
    ip("route add default via 172.18.0.1");
    expect_why(
        &rig,
        "shop 198.51.100.1",
        EXIT_OK,
        &["through 172.18.0.1 on br-ex", "172.18.0.1 answers from"],
    );
    rig.lab.clear_mac_bindings().unwrap();
    ip("neigh replace 172.18.0.1 lladdr 52:00:00:00:00:0a dev br-ex");
    expect_why(
        &rig,
        "shop 198.51.100.1",
        EXIT_FAULT,
        &["52:00:00:00:00:0a"],
    );
    ip("neigh del 172.18.0.1 dev br-ex");

    // Simulate a new network whose flows ovnkube-node has not written yet.
    add_flow(&rig, "priority=101,ip,nw_src=169.254.0.13,actions=NORMAL");
    expect_why(
        &rig,
        "tenant-2 172.18.0.1",
        EXIT_FAULT,
        &["with the masquerade address 169.254.0.13"],
    );
}

#[test]
fn why_names_a_route_that_only_the_host_has() {
    let rig = start_node();
    let ip = |arguments: &str| run_with_args(rig.lab.node_netns().command("ip"), arguments);
    for (subnet, address, gateway, second_router) in [
        ("192.0.2.0/24", "192.0.2.1", "172.18.0.1", "172.18.0.9"),
        ("2001:db8::/64", "2001:db8::1", "fd00:18::1", "fd00:18::9"),
    ] {
        let question = format!("tenant-1 {address}");
        let other_hop =
            format!("another next hop, {second_router} on br-ex, and pods do not follow");
        ip(&format!("route add default via {second_router}"));
        expect_why(&rig, &question, EXIT_OK, &[&other_hop]);
        ip(&format!("route replace default via {gateway}"));
        ip(&format!("route add {subnet} via {second_router}"));
        expect_why(&rig, &question, EXIT_UNKNOWN, &[&other_hop]);
        ip(&format!("route replace {subnet} dev br-ex"));
        expect_why(&rig, &question, EXIT_UNKNOWN, &["directly on br-ex"]);
        ip(&format!("route replace {subnet} via {gateway}"));
        expect_why(&rig, &question, EXIT_OK, &["nothing is wrong"]);
    }
}

#[test]
fn why_fails_without_a_snat_rule_unless_the_network_is_advertised() {
    let rig = start_node();
    nbctl(&rig, &format!("lr-nat-del {}", Network(1).gateway_router()));
    for address in ["172.18.0.1", "2001:db8::1"] {
        expect_why(
            &rig,
            &format!("tenant-1 {address}"),
            EXIT_FAULT,
            &["has no SNAT rule for"],
        );
        expect_why(
            &rig,
            &format!("tenant-2 {address}"),
            EXIT_OK,
            &["nothing is wrong"],
        );
    }

    rig.lab.pause_manager().unwrap();
    add_flow(&rig, "priority=300,ip,nw_dst=10.0.0.0/8,actions=NORMAL");
    let output = rig.run(&["why", "tenant-1", "172.18.0.1"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains("answers from") && text.contains("right only with BGP"),
        "{text}"
    );
}

#[test]
fn why_blames_this_node_if_a_rule_on_the_uplink_drops_its_requests() {
    let rig = start_node();
    let uplink = rig.lab.uplink();
    // A queue without room drops each frame.
    run_with_args(
        rig.lab.node_netns().command("tc"),
        &format!("qdisc add dev {uplink} root pfifo limit 0"),
    );
    for address in ["172.18.0.1", "fd00:18::1"] {
        expect_why(
            &rig,
            &format!("tenant-1 {address}"),
            EXIT_FAULT,
            &["none has left that interface"],
        );
    }
}
