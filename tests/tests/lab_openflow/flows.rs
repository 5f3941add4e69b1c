//! Tests adding, listing and deleting flows with the OpenFlow client, using ovs-ofctl as the
//! reference.

use std::{io::Write as _, time::Instant};

use neighsteer_openflow::{
    changes::FlowChanges,
    error::SwitchError,
    flow::{Action, Flow},
    ids::Cookie,
    switch::Switch,
};

use crate::{BRIDGE, Ovs, client};

const COOKIE: Cookie = Cookie(0x6e65_6967);

/// Examples of each kind of flow that the agent installs, on its own or on top of ovnkube-node's.
const EXAMPLE_FLOWS: &[&str] = &[
    "cookie=0x6e656967, priority=52, table=0, in_port=1, dl_dst=02:42:ac:12:00:03, arp, \
     actions=output:2,NORMAL",
    "cookie=0x6e656967, priority=52, table=0, in_port=1, dl_dst=02:42:ac:12:00:03, icmp6, \
     icmpv6_type=135, actions=output:2,NORMAL",
    "cookie=0x6e656967, priority=52, table=0, in_port=1, dl_vlan=100, \
     dl_dst=02:42:ac:12:00:03, icmp6, icmpv6_type=136, actions=output:2,NORMAL",
    "cookie=0x6e656967, priority=52, table=0, in_port=1, dl_vlan=4095, \
     dl_dst=02:42:ac:12:00:03, icmp6, icmpv6_type=134, actions=output:2,NORMAL",
    "cookie=0x6e656967, priority=13, table=0, in_port=1, dl_dst=ff:ff:ff:ff:ff:ff, arp, \
     actions=NORMAL",
    "cookie=0x6e656967, priority=13, table=0, in_port=1, dl_dst=33:33:00:00:00:01, icmp6, \
     icmpv6_type=136, actions=NORMAL",
    "cookie=0x6e656967, priority=12, table=0, arp, arp_op=1, arp_tpa=172.18.0.3, \
     actions=output:2,NORMAL",
    "cookie=0x6e656967, priority=12, table=0, dl_vlan=100, icmp6, icmpv6_type=135, \
     nd_target=fd00::3, actions=output:2,NORMAL",
    "cookie=0x6e656967, priority=11, table=0, in_port=1, dl_dst=ff:ff:ff:ff:ff:ff, arp, \
     actions=NORMAL,output:3,output:4",
    "cookie=0x6e656967, priority=10, table=0, dl_dst=02:42:ac:12:00:03, \
     actions=output:2,output:3,output:4,NORMAL",
    "cookie=0x6e656967, priority=10, table=0, in_port=3, dl_src=02:42:ac:12:00:03, actions=NORMAL",
    "cookie=0x6e656967, priority=9, table=0, in_port=3, actions=drop",
    "cookie=0x6e656967, priority=50, table=0, ip, dl_dst=02:42:ac:12:00:03, actions=LOCAL",
    "cookie=0x6e656967, priority=50, table=0, ipv6, in_port=LOCAL, actions=output:1",
    "cookie=0x6e656967, priority=14, table=1, icmp6, icmpv6_type=134, \
     actions=FLOOD,output:3,output:4",
    "cookie=0x6e656967, priority=0, table=0, actions=NORMAL",
];

fn example_flows() -> Vec<Flow> {
    EXAMPLE_FLOWS
        .iter()
        .map(|text| text.parse().unwrap())
        .collect()
}

#[tokio::test]
async fn design_flows_install_identically_to_ovs_ofctl() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    for text in EXAMPLE_FLOWS {
        ovs.ofctl(&["add-flow"], &[text]);
    }
    let expected = ovs.dump();
    assert_eq!(expected.len(), EXAMPLE_FLOWS.len(), "{expected:#?}");
    ovs.ofctl(&["del-flows"], &[]);
    assert!(ovs.dump().is_empty());

    client(&ovs)
        .add_flows(BRIDGE, &example_flows())
        .await
        .unwrap();
    assert_eq!(ovs.dump(), expected);
}

/// Returns a flow for every combination of our match fields, each with its own priority.
fn field_combinations() -> Vec<Flow> {
    const PORTS: [&str; 3] = ["", "in_port=1, ", "in_port=LOCAL, "];
    const VLANS: [&str; 3] = ["", "dl_vlan=1, ", "dl_vlan=4095, "];
    const ADDRESSES: [&str; 3] = [
        "",
        "dl_dst=33:33:00:00:00:01, ",
        "dl_src=02:42:ac:12:00:03, dl_dst=ff:ff:ff:ff:ff:ff, ",
    ];
    const KINDS: [&str; 9] = [
        "",
        "ip, ",
        "ipv6, ",
        "arp, ",
        "arp, arp_op=2, ",
        "arp, arp_tpa=0.0.0.0, ",
        "icmp6, ",
        "icmp6, icmpv6_type=134, ",
        "icmp6, icmpv6_type=136, nd_target=fe80::1, ",
    ];
    const ACTIONS: [&str; 5] = [
        "drop",
        "output:2,NORMAL",
        "NORMAL,output:3,output:4",
        "FLOOD,LOCAL",
        "LOCAL,output:65279",
    ];
    let mut flows = Vec::new();
    for port in PORTS {
        for vlan in VLANS {
            for addresses in ADDRESSES {
                for kind in KINDS {
                    let index = flows.len();
                    let table = index % 3;
                    let actions = ACTIONS[index % ACTIONS.len()];
                    let text = format!(
                        "cookie={index}, priority={index}, table={table}, \
                         {port}{vlan}{addresses}{kind}actions={actions}"
                    );
                    flows.push(text.parse().unwrap());
                }
            }
        }
    }
    flows
}

#[tokio::test]
async fn all_field_combinations_install_identically_to_ovs_ofctl() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    let flows = field_combinations();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    for flow in &flows {
        writeln!(file, "{flow}").unwrap();
    }
    ovs.ofctl(&["add-flows"], &[file.path().to_str().unwrap()]);
    let expected = ovs.dump();
    assert_eq!(expected.len(), flows.len());
    ovs.ofctl(&["del-flows"], &[]);

    client(&ovs).add_flows(BRIDGE, &flows).await.unwrap();
    let dump = ovs.dump();
    for (ours, theirs) in dump.iter().zip(&expected) {
        assert_eq!(ours, theirs);
    }
    assert_eq!(dump.len(), expected.len());

    client(&ovs).delete_flows(BRIDGE, &flows).await.unwrap();
    assert!(ovs.dump().is_empty());
}

#[tokio::test]
async fn flow_dump_round_trips_and_matches_ovs_ofctl() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    let client = client(&ovs);
    client.add_flows(BRIDGE, &example_flows()).await.unwrap();
    ovs.ofctl(
        &["add-flow"],
        &["cookie=0xdeff105,table=3,priority=7,actions=NORMAL"],
    );

    let mut listed: Vec<Flow> = dump_flows(&client, Some(COOKIE)).await;
    let mut wanted = example_flows();
    listed.sort_by_key(Flow::key);
    wanted.sort_by_key(Flow::key);
    assert_eq!(listed, wanted);

    let mut all = dump_flows(&client, None).await;
    let mut ofctl_flows = ovs.flows();
    all.sort_by_key(Flow::key);
    ofctl_flows.sort_by_key(Flow::key);
    assert_eq!(all, ofctl_flows);
    assert_eq!(all.len(), wanted.len() + 1);
}

async fn dump_flows(switch: &Switch, cookie: Option<Cookie>) -> Vec<Flow> {
    switch
        .dump_flows(BRIDGE, cookie)
        .await
        .unwrap()
        .into_iter()
        .map(|installed| installed.flow)
        .collect()
}

/// Returns `true` if our client and ovs-ofctl format `action` differently.
fn is_printed_differently(action: &Action) -> bool {
    let Action::Other(text) = action else {
        return false;
    };
    ["ct(", "resubmit(", "action("]
        .iter()
        .any(|prefix| text.starts_with(prefix))
}

#[tokio::test]
async fn foreign_flows_match_ovs_ofctl_except_unknown_actions() {
    const FOREIGN: &[&str] = &[
        "cookie=0xdeff105,priority=500,ip,in_port=2,nw_src=10.96.0.0/16,nw_dst=169.254.0.2,\
         actions=ct(zone=64001,nat,table=3)",
        "cookie=0xdeff105,priority=205,udp,in_port=1,dl_dst=02:42:ac:12:00:03,tp_dst=6081,\
         actions=LOCAL",
        "cookie=0xdeff105,priority=104,ipv6,in_port=2,ipv6_src=fd00:10::/64,actions=output:1",
        "cookie=0xdeff105,priority=100,table=1,tcp,ct_state=+est+trk,ct_mark=0x2,actions=group:7",
        "cookie=0x5,priority=110,in_port=1,dl_vlan=7,arp,arp_op=1,arp_tpa=10.0.0.9,\
         actions=pop_vlan,output:2,output:3",
        "cookie=0x5,priority=7,arp,arp_spa=10.0.0.0/8,actions=IN_PORT",
        "cookie=0x5,priority=6,dl_dst=01:00:00:00:00:00/01:00:00:00:00:00,actions=resubmit(,2)",
        "cookie=0x5,priority=5,reg0=0x1/0x1,vlan_tci=0x0000/0x1fff,\
         actions=push_vlan:0x8100,set_field:4103->vlan_vid,FLOOD",
        "cookie=0x5,priority=4,dl_type=0x8035,actions=goto_table:9",
    ];
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    ovs.ofctl(&["add-group"], &["group_id=7,type=all,bucket=output:1"]);

    for flow in FOREIGN {
        ovs.ofctl(&["add-flow"], &[flow]);
    }
    let normalise = |mut flow: Flow| {
        // Ignore `ct_state` and actions with arguments, which the client prints differently.
        flow.matches
            .other
            .retain(|field| !field.starts_with("ct_state"));
        flow.actions
            .retain(|action| !is_printed_differently(action));
        flow
    };
    let mut ours: Vec<Flow> = dump_flows(&client(&ovs), None)
        .await
        .into_iter()
        .map(normalise)
        .collect();
    let mut theirs: Vec<Flow> = ovs.flows().into_iter().map(normalise).collect();
    assert_eq!(ours.len(), FOREIGN.len());
    ours.sort_by_key(|flow| (flow.priority, flow.table));
    theirs.sort_by_key(|flow| (flow.priority, flow.table));
    assert_eq!(ours, theirs);
}

#[tokio::test]
async fn bad_flow_aborts_bundle_and_is_reported() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    let client = client(&ovs);
    let existing_flow: Flow = "cookie=0x1, priority=1, table=0, arp, actions=NORMAL"
        .parse()
        .unwrap();
    client
        .add_flows(BRIDGE, std::slice::from_ref(&existing_flow))
        .await
        .unwrap();
    let before = ovs.dump();

    // The switch rejects both flows: the first is missing a prerequisite, and the second uses a
    // nonexistent table.
    for bad in [
        "cookie=0x1, priority=60, table=0, arp_op=1, actions=NORMAL",
        "cookie=0x1, priority=60, table=255, arp, actions=NORMAL",
    ] {
        let bad: Flow = bad.parse().unwrap();
        let mut add = example_flows();
        add.insert(add.len() / 2, bad.clone());
        let changes = FlowChanges {
            delete: vec![existing_flow.clone()],
            add,
            ..FlowChanges::default()
        };
        let error = client.change_flows(BRIDGE, &changes).await.unwrap_err();
        let SwitchError::Rejected { request, error, .. } = error else {
            panic!("{error:?}")
        };
        assert_eq!(request, format!("the flow `{bad}`"));
        assert!(error.starts_with("OFP"), "{error}");
        assert_eq!(ovs.dump(), before);
    }
}

#[tokio::test]
async fn full_table_fails_commit_and_reports_flow() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    ovs.vsctl(&[
        "--",
        "--id=@t",
        "create",
        "flow_table",
        "flow_limit=2",
        "--",
        "set",
        "bridge",
        BRIDGE,
        "flow_tables:0=@t",
    ]);
    let error = client(&ovs)
        .add_flows(BRIDGE, &example_flows())
        .await
        .unwrap_err();
    let SwitchError::Rejected { request, error, .. } = error else {
        panic!("{error:?}")
    };
    assert_eq!(error, "OFPFMFC_TABLE_FULL");
    let first_flow_over_limit = EXAMPLE_FLOWS[2];
    assert_eq!(request, format!("the flow `{first_flow_over_limit}`"));
    assert!(ovs.dump().is_empty(), "{:#?}", ovs.dump());
}

#[tokio::test]
async fn deletion_requires_exact_match_and_cookie() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    let client = client(&ovs);
    let ours: Flow = EXAMPLE_FLOWS[0].parse().unwrap();

    // Install the same flow under OVN-Kubernetes' cookie. Deleting ours must not remove it.
    ovs.ofctl(
        &["add-flow"],
        &[&EXAMPLE_FLOWS[0].replace("0x6e656967", "0xdeff105")],
    );
    let flow_with_our_cookie = EXAMPLE_FLOWS[10];
    ovs.ofctl(&["add-flow"], &[flow_with_our_cookie]);
    let before = ovs.dump();

    client
        .delete_flows(BRIDGE, std::slice::from_ref(&ours))
        .await
        .unwrap();
    assert_eq!(ovs.dump(), before);

    let other: Flow = flow_with_our_cookie.parse().unwrap();
    client.delete_flows(BRIDGE, &[other]).await.unwrap();
    assert_eq!(ovs.dump().len(), 1);
    assert!(ovs.dump()[0].contains("0xdeff105"));
}

#[tokio::test]
async fn unsupported_action_is_rejected() {
    let ovs = Ovs::start();
    let flow: Flow = "cookie=0x1, priority=1, table=0, actions=ct(zone=1)"
        .parse()
        .unwrap();
    let error = client(&ovs).add_flows(BRIDGE, &[flow]).await.unwrap_err();
    assert!(matches!(error, SwitchError::Unwritable { .. }), "{error:?}");
    assert!(ovs.dump().is_empty());
}

#[tokio::test]
async fn large_bundles_and_multipart_dumps_are_handled() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=4);
    let client = client(&ovs);
    let valid_flows: Vec<Flow> = (0..5_000u16)
        .map(|index| {
            let [high, low] = index.to_be_bytes();
            let address = format!("10.0.{high}.{low}");
            format!(
                "cookie=0x6e656967, priority=12, table=0, arp, arp_op=1, arp_tpa={address}, \
            actions=output:2,NORMAL"
            )
            .parse()
            .unwrap()
        })
        .collect();
    let started = Instant::now();
    client.add_flows(BRIDGE, &valid_flows).await.unwrap();
    let add_time = started.elapsed();
    let started = Instant::now();
    let listed = client.dump_flows(BRIDGE, Some(COOKIE)).await.unwrap();
    println!(
        "adding 5,000 flows took {add_time:?}, and listing them took {:?}",
        started.elapsed()
    );
    assert_eq!(listed.len(), valid_flows.len());

    // The switch rejects every flow, so it sends thousands of errors while the client is still
    // writing.
    let bad: Vec<Flow> = valid_flows
        .iter()
        .map(|flow| {
            let mut flow = flow.clone();
            flow.matches.protocol = None;
            flow
        })
        .collect();
    let error = client.add_flows(BRIDGE, &bad).await.unwrap_err();
    let SwitchError::Rejected { request, error, .. } = error else {
        panic!("{error:?}")
    };
    assert_eq!(request, format!("the flow `{}`", bad[0]));
    assert_eq!(error, "OFPBMC_BAD_PREREQ");

    let started = Instant::now();
    let single_flow: Flow = EXAMPLE_FLOWS[0].parse().unwrap();
    client
        .add_flows(BRIDGE, std::slice::from_ref(&single_flow))
        .await
        .unwrap();
    println!(
        "adding one flow took {:?}, including connecting and committing the bundle",
        started.elapsed()
    );
}

/// Simulates a tenant that scans the network. ovn-controller sends such requests as packet-outs,
/// for which Open vSwitch ignores the `limit` of a learn action.
#[tokio::test]
async fn address_scan_creates_bounded_number_of_flows() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=1);
    let learn = "priority=1, in_port=1, arp, arp_op=1, actions=learn(table=52,hard_timeout=600,\
                    delete_learned,cookie=0x7,eth_type=0x806,arp_op=2,\
                    NXM_OF_ARP_SPA[0..9]=NXM_OF_ARP_TPA[0..9],output:NXM_OF_IN_PORT[])";
    let learn: Flow = learn.parse().unwrap();
    client(&ovs)
        .add_flows(BRIDGE, std::slice::from_ref(&learn))
        .await
        .unwrap();
    assert!(
        ovs.flows().contains(&learn),
        "the flow must read back unchanged"
    );

    // A broadcast ARP request in hex, without the last two bytes of its target IP.
    let request_prefix = concat!(
        "ffffffffffff0242ac1200030806", // Ethernet header
        "0001080006040001",             // ARP header
        "0242ac120003ac120003",         // Sender MAC and IP
        "000000000000ac12",             // Target MAC and start of target IP
    );
    // The learn action keeps 10 bits of the target, so 1,024 flows remain.
    let requests: Vec<String> = (0..2_048)
        .map(|target| format!("{request_prefix}{target:04x}"))
        .collect();
    // `packet-out` takes the ingress port, the actions, and then the packets.
    let mut arguments = vec!["1", "resubmit(,0)"];
    arguments.extend(requests.iter().map(String::as_str));
    ovs.ofctl(&["packet-out"], &arguments);
    let learnt = ovs.flows().into_iter().filter(|flow| flow.table == 52);
    assert_eq!(learnt.count(), 1_024);
}
