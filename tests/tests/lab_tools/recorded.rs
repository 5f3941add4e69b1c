//! Checks that the lab's bridges forward frames the same way as bridges recorded on real nodes.
//! Both are loaded into a switch with dummy ports, so that traces stop at the patch ports.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use neighsteer_tests::dummy_switch::DummySwitch;
use neighsteer_tests::lab::{
    BRIDGE, BRIDGE_MAC, Daemon, FlowSet, GATEWAY_MAC, Lab, NODE_IPV4, NODE_IPV6, Network, Release,
};

const ARP_REQUEST: u16 = 1;
const ARP_REPLY: u16 = 2;
const SERVICE_IPV4: &str = "172.18.0.50";
const SERVICE_IPV6: &str = "fd00:18::50";

#[test]
fn forwarding_matches_recorded_v1_1() {
    let mut lab = Lab::builder()
        .release(Release::V1_1)
        .udns(5)
        .start()
        .unwrap();
    lab.add_secondary_localnet("machines").unwrap();
    add_service(&lab, Network(1));
    assert_same_forwarding(&lab, &recorded_release("v1.1"));
}

#[test]
fn forwarding_matches_recorded_v1_3() {
    let mut lab = Lab::builder()
        .release(Release::V1_3)
        .udns(5)
        .start()
        .unwrap();
    // A service flow only outputs to ports that existed when it was written. The recorded flows
    // omit the localnet port, so add the service first.
    add_service(&lab, Network(1));
    lab.add_secondary_localnet("machines").unwrap();
    assert_same_forwarding(&lab, &recorded_release("v1.3"));
}

#[test]
fn forwarding_matches_recorded_v1_4() {
    let lab = Lab::builder().udns(5).start().unwrap();
    assert_same_forwarding(&lab, &Bridge::from_recording("without-agent", None));
}

#[test]
fn forwarding_matches_recorded_v1_4_with_vlan() {
    let mut lab = Lab::builder().udns(10).vlan(100).start().unwrap();
    // Add the service first, because the recorded service flows omit the localnet port.
    add_service(&lab, Network::DEFAULT);
    lab.add_secondary_localnet("machines").unwrap();
    assert_same_forwarding(&lab, &Bridge::from_recording("vlan", Some(100)));
}

#[test]
fn forwarding_matches_recorded_v1_5_with_its_gate_off_and_on() {
    let lab = Lab::builder()
        .release(Release::V1_5)
        .udns(5)
        .start()
        .unwrap();
    for (flows, directory) in [(FlowSet::Legacy, "v1.5"), (FlowSet::Steering, "v1.5-gate")] {
        lab.set_flows(flows).unwrap();
        let mut real = Bridge::from_recording(directory, None);
        real.flows = real
            .flows
            .replace("02:42:ac:12:00:11", &BRIDGE_MAC.to_string())
            .replace("172.18.0.11", &NODE_IPV4.to_string())
            .replace("fd00:18::11", &NODE_IPV6.to_string());
        // With the gate on, a frame reaches at most the uplink, the host and the source.
        let min_ports = if flows == FlowSet::Legacy { 7 } else { 3 };
        assert_same_deliveries(&lab, &real, min_ports);
    }
}

/// Loads a release's recording, and replaces its service addresses with the lab's.
fn recorded_release(directory: &str) -> Bridge {
    let mut bridge = Bridge::from_recording(directory, None);
    bridge.flows = bridge
        .flows
        .replace("172.18.16.1", SERVICE_IPV4)
        .replace("fd00:18::16:1", SERVICE_IPV6);
    bridge
}

fn add_service(lab: &Lab, network: Network) {
    for address in [SERVICE_IPV4, SERVICE_IPV6] {
        let address: IpAddr = address.parse().unwrap();
        let flow = lab
            .service_flow(network, address, lab.state().vlan)
            .unwrap();
        lab.ofctl_on(BRIDGE, &["add-flow"], &[flow.trim()]).unwrap();
    }
}

fn assert_same_forwarding(lab: &Lab, real: &Bridge) {
    assert_same_deliveries(lab, real, 7);
}

fn assert_same_deliveries(lab: &Lab, real: &Bridge, min_ports: usize) {
    let ours = Bridge::from_lab(lab).deliveries();
    let real = real.deliveries();
    assert_eq!(ours.len(), real.len());

    // Guard against a trivial match: some frame must fan out to many ports.
    assert!(
        real.values().any(|ports| ports.len() >= min_ports),
        "{real:?}"
    );
    for (frame, ports) in &real {
        assert_eq!(&ours[frame], ports, "{frame}");
    }
}

/// What a port connects to. Port numbers differ between bridges, so ports are compared by role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Uplink,
    Host,
    /// The default network's gateway router.
    DefaultRouter,
    UdnRouter,
    Localnet,
}

struct Port {
    number: u16,
    role: Role,
    no_flood: bool,
}

/// The bridge state that determines which ports a frame reaches.
struct Bridge {
    flows: String,
    /// All ports except the host's.
    ports: Vec<Port>,
    /// VLAN tag on the host port.
    access_vlan: Option<u16>,
    /// The VLAN of the static FDB entry.
    fdb_vlan: u16,
}

/// The ports a frame is delivered to, with one flag per copy that is true if the copy is tagged.
type Delivery = Vec<(Role, Vec<bool>)>;

impl Bridge {
    fn from_recording(directory: &str, vlan: Option<u16>) -> Self {
        let recorded =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../userspace/ovn/src/fixtures/recorded");
        let read = |file| fs::read_to_string(recorded.join(directory).join(file)).unwrap();
        let parse_port = |line: &str| {
            // A line is `<number> <name> [no-flood]`. OpenFlow truncates the name to 15 bytes.
            let words: Vec<_> = line.split(' ').collect();
            let role = match words[1] {
                "eth0" => Role::Uplink,
                "patch-br-ex_nod" => Role::DefaultRouter,
                name if name.starts_with("patch-br-ex_") => Role::UdnRouter,
                _ => Role::Localnet,
            };
            Port {
                number: words[0].parse().unwrap(),
                role,
                no_flood: words.contains(&"no-flood"),
            }
        };
        Self {
            // Replace the recorded IPv6 prefix with the lab's.
            flows: read("br-ex.flows").replace("fd00:172:18:", "fd00:18:"),
            ports: read("br-ex.ports").lines().map(parse_port).collect(),
            access_vlan: vlan,
            fdb_vlan: vlan.unwrap_or(0),
        }
    }

    fn from_lab(lab: &Lab) -> Self {
        let no_flood = lab.no_flood_ports().unwrap();
        let read_port = |name: &str| {
            let role = match lab.networks().find(|network| network.patch_port() == name) {
                Some(Network::DEFAULT) => Role::DefaultRouter,
                Some(_) => Role::UdnRouter,
                None if name == lab.uplink() => Role::Uplink,
                None => Role::Localnet,
            };
            Port {
                number: lab.ofport(name).unwrap().try_into().unwrap(),
                role,
                no_flood: no_flood.iter().any(|port| port == name),
            }
        };
        let names = lab.vsctl(["list-ports", BRIDGE]).unwrap();
        let tag = lab.vsctl(["get", "port", BRIDGE, "tag"]).unwrap();
        let fdb = lab.appctl(Daemon::Vswitchd, &["fdb/show", BRIDGE]).unwrap();
        // The columns are port, VLAN, MAC and age.
        let entry = fdb
            .lines()
            .find(|line| line.contains("LOCAL") && line.contains("static"));
        Self {
            flows: lab.flows(BRIDGE).unwrap().join("\n"),
            ports: names.lines().map(read_port).collect(),
            access_vlan: tag.trim().parse().ok(),
            fdb_vlan: entry
                .unwrap()
                .split_whitespace()
                .nth(1)
                .unwrap()
                .parse()
                .unwrap(),
        }
    }

    /// Recreates this bridge on a dummy switch. Returns the switch and a map from port name to
    /// role.
    fn build(&self) -> (DummySwitch, BTreeMap<String, Role>) {
        let switch = DummySwitch::start().unwrap();
        let mac = BRIDGE_MAC.to_string();
        switch.add_bridge(BRIDGE, &mac).unwrap();
        let mut roles = BTreeMap::from([(BRIDGE.to_owned(), Role::Host)]);
        for port in &self.ports {
            let name = format!("port{}", port.number);
            switch.add_ports(BRIDGE, &[(&name, port.number)]).unwrap();
            if port.no_flood {
                switch
                    .ofctl(&["mod-port"], BRIDGE, &[&name, "no-flood"])
                    .unwrap();
            }
            roles.insert(name, port.role);
        }
        if let Some(vlan) = self.access_vlan {
            switch
                .vsctl(&["set", "port", BRIDGE, &format!("tag={vlan}")])
                .unwrap();
        }
        let file = switch.run_directory().join("flows");
        fs::write(&file, &self.flows).unwrap();
        switch
            .ofctl(
                &["--bundle", "replace-flows"],
                BRIDGE,
                &[file.to_str().unwrap()],
            )
            .unwrap();
        appctl(
            &switch,
            &["fdb/add", BRIDGE, BRIDGE, &self.fdb_vlan.to_string(), &mac],
        );
        (switch, roles)
    }

    /// Traces each kind of frame from each kind of port, untagged and on VLAN 100.
    fn deliveries(&self) -> BTreeMap<String, Delivery> {
        let (switch, roles) = self.build();
        // Keep one sending port per role.
        let senders: BTreeMap<_, _> = roles.iter().map(|(name, role)| (*role, name)).collect();
        let mut deliveries = BTreeMap::new();
        for (role, port) in senders {
            let source_mac = match role {
                Role::Uplink | Role::Localnet => GATEWAY_MAC,
                Role::Host | Role::DefaultRouter | Role::UdnRouter => BRIDGE_MAC,
            };
            for tag in ["", "dl_vlan=100,"] {
                for frame in frames() {
                    let flow = format!("in_port={port},dl_src={source_mac},{tag}{frame}");
                    let trace = appctl(&switch, &["ofproto/trace", "--names", BRIDGE, &flow]);
                    let delivery = parse_delivery(&trace, &roles, !tag.is_empty());
                    deliveries.insert(format!("from {role:?}: {tag}{frame}"), delivery);
                }
            }
        }
        deliveries
    }
}

/// Returns flow matches for every ARP and NDP message type, sent as broadcast or multicast, to the
/// node, and to another host.
fn frames() -> Vec<String> {
    let node_mac = BRIDGE_MAC.to_string();
    let other_mac = "02:aa:00:00:00:63";
    let node_ipv4 = NODE_IPV4.to_string();
    let node_ipv6 = NODE_IPV6.to_string();
    let mut frames = Vec::new();
    for mac in ["ff:ff:ff:ff:ff:ff", &node_mac, other_mac] {
        for (operation, target) in [
            (ARP_REQUEST, &*node_ipv4),
            (ARP_REQUEST, SERVICE_IPV4),
            (ARP_REQUEST, "172.18.0.99"),
            (ARP_REPLY, &node_ipv4),
        ] {
            frames.push(format!(
                "dl_dst={mac},arp,arp_op={operation},arp_tpa={target}"
            ));
        }
    }

    for (mac, ip) in [
        ("33:33:00:00:00:01", "ff02::1"),
        ("33:33:ff:00:00:03", "ff02::1:ff00:3"),
        (&node_mac, &node_ipv6),
        (other_mac, "fd00:18::99"),
    ] {
        let headers = format!("dl_dst={mac},icmp6,ipv6_src=fe80::1,ipv6_dst={ip},nw_ttl=255");
        // Router solicitation, router advertisement, neighbour advertisement and redirect.
        frames.extend([133, 134, 136, 137].map(|kind| format!("{headers},icmpv6_type={kind}")));
        let targets = [&node_ipv6, SERVICE_IPV6, "fd00:18::99"];
        frames
            .extend(targets.map(|target| format!("{headers},icmpv6_type=135,nd_target={target}")));
    }
    frames
}

/// Reads the output ports from a trace. `is_tagged` is the frame's state when it enters the bridge.
fn parse_delivery(trace: &str, roles: &BTreeMap<String, Role>, mut is_tagged: bool) -> Delivery {
    let mut copies = BTreeMap::<&str, Vec<bool>>::new();
    // Conntrack adds a second pass.
    let passes = trace
        .lines()
        .filter_map(|line| line.strip_prefix("Datapath actions: "));
    for action in passes.flat_map(|actions| actions.split([',', '(', ')'])) {
        match action {
            "push_vlan" => is_tagged = true,
            "pop_vlan" => is_tagged = false,
            port if roles.contains_key(port) => copies.entry(port).or_default().push(is_tagged),
            _ => {}
        }
    }
    let mut delivery: Vec<_> = copies
        .into_iter()
        .map(|(port, tags)| (roles[port], tags))
        .collect();
    delivery.sort();
    delivery
}

fn appctl(switch: &DummySwitch, arguments: &[&str]) -> String {
    let output = Command::new("ovs-appctl")
        .env("OVS_RUNDIR", switch.run_directory())
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
