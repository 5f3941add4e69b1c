//! Nodes with EgressIPs and an API server, on a segment whose gateway keeps a MAC for hours.

use std::{net::IpAddr, thread, time::Instant};

use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::{
    apiserver::{ApiServer, EGRESS_IPS, NODES},
    healing::{OTHER_MAC, REMOTE, healing_agent},
    lab::{
        Addresses, AgentProcess, DropFlowWriter, EGRESS_NETWORKS, EgressIps, GATEWAY_IPV4,
        GATEWAY_IPV6, Lab, Namespace, egress_ip_name, node_manifest,
    },
    rig::{Rig, eventually},
    stale_macs::{Kind, Stream},
};

/// Builds an EgressIP object that assigns `ip` to `node`.
pub(crate) fn egress_ip_object(ip: IpAddr, node: &str) -> Value {
    json!({
        "apiVersion": "k8s.ovn.org/v1",
        "kind": "EgressIP",
        "metadata": {"name": egress_ip_name(ip)},
        "spec": {"egressIPs": [ip], "namespaceSelector": {}},
        "status": {"items": [{"egressIP": ip, "node": node}]},
    })
}

/// Starts an API server in the lab's node. The server runs until the returned sender is dropped.
pub fn start_api_server(lab: &Lab) -> (ApiServer, oneshot::Sender<()>) {
    let start = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        (runtime.block_on(ApiServer::start()).unwrap(), runtime)
    };
    let (server, runtime) = lab.node_netns().enter(start).unwrap();
    let (shutdown, is_shut_down) = oneshot::channel::<()>();
    thread::spawn(move || runtime.block_on(is_shut_down));
    (server, shutdown)
}

/// A node with a pod in each of [`EGRESS_NETWORKS`].
pub struct EgressNode {
    /// The name of the Node object, and of the node's port on the switch.
    pub name: String,
    /// The node's lab.
    pub rig: Rig,
    /// The API server, as this node sees it.
    pub server: ApiServer,
    addresses: Addresses,
    egress_ips: Option<EgressIps>,
    _server_shutdown: oneshot::Sender<()>,
}

impl EgressNode {
    /// Starts node `number`.
    pub fn start(number: u8) -> Self {
        let pods = EGRESS_NETWORKS.map(|network| network.0);
        let rig = Rig::from_lab(
            Lab::builder()
                .udns(1)
                .pods_on_networks(pods)
                .start()
                .unwrap(),
        );
        let addresses = Addresses::ending_in(10 + number);
        rig.lab.readdress(&addresses).unwrap();
        let name = format!("node{number}");
        let (server, shutdown) = start_api_server(&rig.lab);
        let Addresses { mac, ipv4, ipv6 } = addresses;
        server.put(
            NODES,
            node_manifest(&name, &rig.lab.chassis(), mac, ipv4, ipv6),
        );
        server.enable_resource(EGRESS_IPS);
        Self {
            name,
            rig,
            server,
            addresses,
            egress_ips: None,
            _server_shutdown: shutdown,
        }
    }

    /// Starts an agent that reads the API server. `mode` is `--steer` or `--heal`.
    pub fn agent(&self, mode: &str) -> AgentProcess {
        let kubeconfig = format!("--kubeconfig={}", self.server.kubeconfig().display());
        healing_agent(&self.rig, &[mode, "--nodes=kubernetes", &kubeconfig])
    }

    /// Makes the node's API server say that `set` is assigned to `node`.
    pub fn assign(&self, set: EgressIps, node: &str) {
        for ip in set.all() {
            self.server.put(EGRESS_IPS, egress_ip_object(ip, node));
        }
    }

    /// Adds the Node object of `other` to this node's API server.
    pub fn add_node_object(&self, other: &Self) {
        let Addresses { mac, ipv4, ipv6 } = other.addresses;
        let chassis = other.rig.lab.chassis();
        self.server
            .put(NODES, node_manifest(&other.name, &chassis, mac, ipv4, ipv6));
    }

    /// Returns the query string of each request for EgressIPs so far.
    pub fn lookups(&self) -> Vec<String> {
        let requests = self.server.recorded_requests().into_iter();
        requests
            .filter(|request| request.path == EGRESS_IPS)
            .map(|request| request.query)
            .collect()
    }

    /// Makes the pods send from `set`, or from the node's addresses.
    pub fn configure(&mut self, set: Option<EgressIps>) {
        self.rig
            .lab
            .replace_egress_ips(&self.addresses, self.egress_ips, set)
            .unwrap();
        self.egress_ips = set;
    }

    /// Runs `work` while ovnkube's flows drop announcements.
    pub fn with_drop_flow(&self, writer: DropFlowWriter, work: impl FnOnce()) {
        let lab = &self.rig.lab;
        let set_flows = |flows: &str| {
            lab.set_egress_flows(&self.addresses, self.egress_ips, flows)
                .unwrap()
        };
        set_flows(&lab.drop_garp_flows(&self.addresses, writer).unwrap());
        work();
        set_flows("");
    }

    /// Starts traffic through the gateway from each pod in both families.
    pub fn start_streams(&self, segment: &Segment, kind: Kind) -> Vec<Stream> {
        let mut streams = Vec::new();
        for network in EGRESS_NETWORKS {
            let pod = self.rig.lab.pod_netns(network);
            streams.extend(REMOTE.map(|address| {
                eventually("the address to be usable", || {
                    Stream::start(&pod, &segment.gateway, address, kind)
                })
            }));
        }
        streams
    }

    /// Like [`Self::start_streams`], and waits until the traffic works.
    pub fn streams(&self, segment: &Segment, kind: Kind) -> Vec<Stream> {
        let streams = self.start_streams(segment, kind);
        for stream in &streams {
            stream.wait_for_exchanges(2).unwrap();
        }
        streams
    }
}

/// The MAC with which a gateway answers ARP and NDP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayMac {
    /// The MAC from which the gateway forwards.
    Own,
    /// Another MAC, as with VRRP.
    Virtual,
}

/// A switch that connects nodes and their gateway. It is removed with the first node.
pub struct Segment {
    switch: Namespace,
    gateway: Namespace,
}

impl Segment {
    /// Connects `nodes` to a new switch and gateway.
    pub fn connect(nodes: &[&EgressNode], mac: GatewayMac) -> Self {
        let [switch, gateway] =
            ["switch", "gateway"].map(|role| nodes[0].rig.lab.add_namespace(role).unwrap());
        switch
            .ip(&format!(
                "link add switch address {OTHER_MAC} up type bridge mcast_snooping 0\n\
             link add gateway type veth peer name eth0 netns {}\n\
             link set gateway master switch up\n",
                gateway.name()
            ))
            .unwrap();
        for node in nodes {
            node.rig
                .lab
                .plug_into(&switch, "switch", &node.name)
                .unwrap();
        }

        gateway.disable_checksum_offload("eth0").unwrap();
        for (key, value) in [
            ("ipv4/conf/all/arp_ignore", "1"),
            ("ipv4/conf/all/arp_announce", "2"),
            ("ipv4/conf/all/rp_filter", "0"),
            ("ipv4/conf/default/rp_filter", "0"),
            ("ipv4/neigh/eth0/base_reachable_time_ms", "14400000"),
            ("ipv6/neigh/eth0/base_reachable_time_ms", "14400000"),
            ("ipv4/neigh/eth0/delay_first_probe_time", "14400"),
            ("ipv6/neigh/eth0/delay_first_probe_time", "14400"),
        ] {
            gateway.sysctl(&format!("net/{key}"), value).unwrap();
        }
        let [remote_ipv4, remote_ipv6] = REMOTE;
        let mut commands = format!(
            "link set eth0 up\n\
             addr add {remote_ipv4} dev lo\naddr add {remote_ipv6} dev lo\n"
        );
        let mut interface = "eth0";
        if mac == GatewayMac::Virtual {
            interface = "vrrp0";
            commands += "addr add 172.18.0.2/16 dev eth0\naddr add fd00:18::2/64 dev eth0 nodad\n\
                link add link eth0 name vrrp0 address 00:00:5e:00:01:01 up type macvlan mode bridge\n";
        }
        commands += &format!(
            "addr add {GATEWAY_IPV4}/16 dev {interface} metric 1000\n\
             addr add {GATEWAY_IPV6}/64 dev {interface} metric 1000 nodad\n"
        );
        gateway.ip(&commands).unwrap();
        Self { switch, gateway }
    }

    /// Gives the gateway a dead MAC for `addresses`, and returns the time.
    pub fn misdirect(&self, addresses: impl IntoIterator<Item = IpAddr>) -> Instant {
        let command =
            |ip| format!("neigh replace {ip} lladdr 02:de:ad:00:00:01 dev eth0 nud reachable\n");
        self.gateway
            .ip(&addresses.into_iter().map(command).collect::<String>())
            .unwrap();
        Instant::now()
    }

    /// Makes the switch an ARP and NDP proxy for the addresses of `set`, with [`OTHER_MAC`].
    pub fn proxy_for(&self, set: EgressIps) {
        for (key, value) in [
            ("ipv4/conf/all/forwarding", "1"),
            ("ipv6/conf/all/forwarding", "1"),
            ("ipv6/conf/all/proxy_ndp", "1"),
            // A delayed reply often comes too late to be taken for a server's.
            ("ipv4/neigh/switch/proxy_delay", "0"),
            ("ipv6/neigh/switch/proxy_delay", "0"),
        ] {
            self.switch.sysctl(&format!("net/{key}"), value).unwrap();
        }
        let mut commands = "link add inner up type bridge\n".to_owned();
        for ip in set.all() {
            commands += &format!("route add {ip} dev inner\nneigh add proxy {ip} dev switch\n");
        }
        self.switch.ip(&commands).unwrap();
    }

    /// Gives the switch the addresses of `set`, so that it answers for them with [`OTHER_MAC`].
    pub fn answer_for(&self, set: EgressIps) {
        let command = |ip: IpAddr| {
            let suffix = if ip.is_ipv4() { "16" } else { "64 nodad" };
            format!("addr add {ip}/{suffix} dev switch\n")
        };
        self.switch
            .ip(&set.all().map(command).collect::<String>())
            .unwrap();
    }

    /// Keeps broadcast and multicast frames, and so all announcements, from the gateway.
    pub fn suppress_announcements(&self) {
        self.switch
            .ip("link set gateway type bridge_slave bcast_flood off mcast_flood off\n")
            .unwrap();
    }

    /// Sets a node's port `up` or `down`.
    pub fn set_port(&self, node: &EgressNode, state: &str) {
        self.switch
            .ip(&format!("link set {} {state}\n", node.name))
            .unwrap();
    }
}
