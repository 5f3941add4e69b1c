//! Lists the benchmark scenarios, along with the descriptions and charts that appear in the report.
//!
//! In the descriptions, the *fan-out* is how OVN-Kubernetes without the agent copies ARP
//! and NDP to every gateway router. With the agent, only the *source* router gets them, and the
//! *mirror* copies its `MAC_Binding` *rows* to the other routers, the *followers*. The *reference
//! mirror* models OVN-Kubernetes' own mirror, and the bridge's *manager* is `ovnkube-node`.

use std::collections::BTreeSet;

/// A benchmark scenario.
#[derive(Debug)]
pub struct Scenario {
    /// The name used on the command line and in links.
    pub name: &'static str,
    /// Other names that select the scenario.
    aliases: &'static [&'static str],
    /// The section heading in the report.
    pub title: &'static str,
    /// A Markdown description of what the scenario does and compares.
    pub text: &'static str,
    /// Additional text for the charts that only appear in the HTML report. May be empty.
    pub(super) details: &'static str,
    /// The charts that the scenario produces.
    pub charts: &'static [Chart],
}

/// Describes a chart and its accompanying table.
#[derive(Debug)]
pub struct Chart {
    /// The key that figures use to refer to this chart.
    pub name: &'static str,
    /// The chart's heading.
    pub title: &'static str,
    /// The x-axis label.
    pub x: &'static str,
    /// Whether to draw a zero-based bar chart instead of a log-log line chart.
    pub is_bar_chart: bool,
    /// Whether the table also has each figure's difference from the baseline.
    pub(super) shows_added_cost: bool,
}

const fn line_chart(name: &'static str, title: &'static str, x: &'static str) -> Chart {
    Chart {
        name,
        title,
        x,
        is_bar_chart: false,
        shows_added_cost: false,
    }
}

const fn bar_chart(name: &'static str, title: &'static str, x: &'static str) -> Chart {
    Chart {
        is_bar_chart: true,
        ..line_chart(name, title, x)
    }
}

const fn cost_chart(name: &'static str, title: &'static str, x: &'static str) -> Chart {
    Chart {
        shows_added_cost: true,
        ..bar_chart(name, title, x)
    }
}

// Labels for the x axis.
const UDNS: &str = "UDNs";
const PAIRS: &str = "UDNs × neighbours";
const FLOWS: &str = "flows × CPUs";
const STATIC_BINDINGS: &str = "static bindings";

/// The rows of the report's summary table, as `(chart name, standalone title)`.
pub(super) const SUMMARY_ROWS: [(&str, &str); 10] = [
    ("lookups", "Resubmits for one ARP reply"),
    ("ping-new-nothing", "First ping to a new neighbour"),
    (
        "ping-paired-nothing",
        "First ping to a new neighbour, with alternating pings",
    ),
    (
        "ping-together-nothing",
        "14 connections at once to a new neighbour",
    ),
    (
        "ping-many-nothing",
        "Slowest connection to 24 new neighbours at once",
    ),
    (
        "ping-known-nothing",
        "First ping to a neighbour that the node knows",
    ),
    ("ping-churn", "First ping while services change"),
    ("failover", "Time until a pod sends to a gateway's new MAC"),
    (
        "vswitchd-cpu",
        "ovs-vswitchd CPU for 1,000 replies of known neighbours",
    ),
    (
        "vswitchd-cpu-new",
        "ovs-vswitchd CPU for 1,000 new neighbours",
    ),
];

/// The charts included in docs/reference/performance.md, chosen to help users make decisions. The
/// HTML report includes every chart.
pub(super) const MANUAL_CHARTS: [&str; 23] = [
    "lookups",
    "vswitchd-cpu",
    "vswitchd-cpu-new",
    "ping-new-nothing",
    "ping-together-nothing",
    "ping-many-nothing",
    "ping-paired-nothing",
    "hosts-retries",
    "hosts-rows",
    "rest-vswitchd",
    "rest-stall",
    "rest-agent-cpu",
    "rest-agent-memory",
    "busy-revalidations",
    "busy-vswitchd",
    "program-tc",
    "program-tc-ipv4",
    "program-xdp",
    "veth",
    "stale-mac",
    "failover",
    "gateway",
    "ping-churn",
];

/// The charts shown in README.md.
pub(super) const README_CHARTS: [&str; 5] = [
    "lookups",
    "vswitchd-cpu",
    "vswitchd-cpu-new",
    "failover",
    "gateway",
];

/// All scenarios, in report order.
#[rustfmt::skip]
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "frames",
        aliases: &["steering", "wire"],
        title: "Cost of an ARP reply",
        text: "External hosts send unicast ARP replies to the node. Open vSwitch stops a frame after 4,096 resubmits, and the \
               remaining gateway routers do not learn the host. CPU times are measured over 50 replies, and scaled to 1,000.\n\n\
               A new neighbour also costs flows for each router that gets the binding. On a large node, the fan-out does only a part of \
               this work. Known neighbours send the same replies again. With no agent, OVN's meter has kept most routers from \
               learning the first replies, so that figure still includes new bindings.",
        details: "No row expires or is refreshed during the measurement. An ARP request for a service's external address matches a \
               separate flow. The measured service belongs to a UDN, so the source also gets the request.",
        charts: &[
            line_chart("lookups", "Resubmits for one ARP reply", UDNS),
            bar_chart("routers", "Routers that get a row (with the agent, one is enough)", UDNS),
            line_chart("vswitchd-cpu", "ovs-vswitchd CPU for 1,000 replies of known neighbours", UDNS),
            line_chart("vswitchd-cpu-new", "ovs-vswitchd CPU for 1,000 new neighbours", UDNS),
            line_chart("lookups-service", "Resubmits for an ARP request for a service", UDNS),
        ],
    },
    Scenario {
        name: "pings",
        aliases: &["asking", "versions"],
        title: "First ping to a neighbour",
        text: "A pod pings a host for the first time. The variants take turns in each round. Simultaneous connections use TCP, and \
               come from the first seven UDNs, which the fan-out reaches at any size. Times include retries.\n\n\
               A reply that misses an iteration of ovn-controller waits for the next one, so single pings differ by a factor of \
               two or more. If the ranges of two variants overlap, their ratio can be very different in the next run. \
               Alternating pings stop the agent for every other ping, and give the most reliable ratio.",
        details: "The variants differ only in the program that writes the routers' MAC bindings. \
               A connection is timed until the host resets it. The connection during a burst uses TCP too, and the burst exceeds \
               OVN's meter. For 24 neighbours at once, the baseline is the default network's pod while the agent is stopped.",
        // The last word of each name is the background load, so `nothing` means an idle node.
        charts: &[
            line_chart("ping-new-nothing", "New neighbour", UDNS),
            line_chart("ping-together-nothing", "New neighbour, 7 UDNs × 2 connections at once", UDNS),
            line_chart("ping-many-nothing", "24 new neighbours at once, slowest connection", UDNS),
            line_chart("ping-known-nothing", "Neighbour that the source knows", UDNS),
            line_chart("ping-new-burst", "New neighbour, during a burst of 50 others", UDNS),
            line_chart("ping-new-refreshes", "New neighbour, while 50 are refreshed", UDNS),
            line_chart("ping-known-refreshes", "Known neighbour, while 50 are refreshed", UDNS),
            line_chart("ping-paired-nothing", "Alternating pings: new neighbour", UDNS),
            line_chart("ping-paired-burst", "Alternating pings: during a burst of 50", UDNS),
            line_chart("ping-paired-refreshes", "Alternating pings: while 50 are refreshed", UDNS),
        ],
    },
    Scenario {
        name: "rows",
        aliases: &["mirror", "ovsdb"],
        title: "Cost of mirroring",
        text: "A tenth of the UDNs send to all neighbours, and the other UDNs are idle. Rows are refreshed and expire faster \
               than on a real node. The report scales writes and CPU time back to real time, which understates the work that a \
               daemon does on a timer. \
               The measurement begins half an age threshold after the first packet. \
               OVN 26.03 probes the reference mirror's unused rows, which adds to that \
               mirror's cost.",
        details: "",
        charts: &[
            bar_chart("rows", "Size of MAC_Binding", PAIRS),
            bar_chart("writes", "Writes of the mirror", PAIRS),
            bar_chart("cpu-daemons", "CPU: sum of the four daemons", PAIRS),
            bar_chart("cpu-southbound", "CPU: southbound database", PAIRS),
            bar_chart("cpu-northd", "CPU: ovn-northd", PAIRS),
            bar_chart("cpu-controller", "CPU: ovn-controller", PAIRS),
            bar_chart("cpu-vswitchd", "CPU: ovs-vswitchd", PAIRS),
            bar_chart("cpu-mirror", "CPU: the mirror itself", PAIRS),
            bar_chart("memory-southbound", "Memory: southbound database", PAIRS),
            bar_chart("memory-northd", "Memory: ovn-northd", PAIRS),
            bar_chart("memory-controller", "Memory: ovn-controller", PAIRS),
            bar_chart("memory-vswitchd", "Memory: ovs-vswitchd", PAIRS),
            bar_chart("memory-mirror", "Memory: the mirror itself", PAIRS),
        ],
    },
    Scenario {
        name: "hosts",
        aliases: &["budget"],
        title: "Many networks and many hosts",
        text: "On the run's largest node, the source learns as many hosts as there are UDNs, and at least 30. Half of them have \
               IPv6. The pods of five UDNs then open 20 pools of 20 simultaneous TCP connections, each to a host that its network \
               has never used. `MAC_Binding` needs a row for each host, for each of the two next hops on each router, and \
               for each of these 20 pairs. The table counts all of the node's rows.",
        details: "The pairs stay in use for another 8 s. CPU time includes those 8 s. At the end, the pods ping ten other known hosts \
               once. The reference mirror learns only these ten, because it copies every host to every router.",
        charts: &[
            bar_chart("hosts-retries", "Connections of 200 that take a second or more", "family"),
            bar_chart("hosts-connect", "Time of a connection", "family"),
            bar_chart("hosts-rows", "Size of MAC_Binding", "phase"),
            bar_chart("hosts-cpu", "CPU time", "daemon"),
            bar_chart("hosts-memory", "Memory at the end", "daemon"),
            bar_chart("hosts-ping", "First ping to a known host", UDNS),
        ],
    },
    Scenario {
        name: "rest",
        aliases: &[],
        title: "Cost at rest",
        text: "No pod sends, and the bridge's manager syncs unchanged flows every 15 s. The lab with services has 1,000 service \
               addresses. Each agent is measured for a minute, or 30 s with `--quick`. On a large node, some checks are rarer than \
               that, so a run may miss them. The labs start without bindings, because OVN probes them in rare bursts that would \
               count against one variant only.\n\n\
               The longest stall is the most CPU time that the main thread of ovs-vswitchd uses without a pause of 10 ms. It \
               includes the manager's syncs, and can be several requests, between which the thread serves OVN.",
        details: "",
        charts: &[
            cost_chart("rest-vswitchd", "CPU: ovs-vswitchd", UDNS),
            cost_chart("rest-main", "CPU: main thread of ovs-vswitchd", UDNS),
            bar_chart("rest-stall", "Longest stall of ovs-vswitchd", UDNS),
            bar_chart("rest-agent-cpu", "CPU: the agent", UDNS),
            bar_chart("rest-agent-memory", "Memory: the agent", UDNS),
        ],
    },
    Scenario {
        name: "busy",
        aliases: &[],
        title: "Cost on a busy node",
        text: "A pod of the default network keeps 2,000 datapath flows alive. Each phase lasts 45 s. In the second phase, the \
               pods of five UDNs also send to five more known hosts a second. Without an agent, their routers have the rows that \
               the fan-out would have given them.\n\n\
               Each change of a flow table makes ovs-vswitchd revalidate all datapath flows. The manager's sync, every 15 s, is \
               such a change only beside a steering agent, because the sync then tries to delete the agent's flows.\n\n\
               In the lab, ovs-vswitchd also forwards the packets. With the kernel datapath it does not, so go by the added CPU \
               time and not by the ratio.",
        details: "",
        charts: &[
            bar_chart("busy-revalidations", "Revalidations of the whole datapath", "phase"),
            cost_chart("busy-vswitchd", "CPU time of ovs-vswitchd", "phase"),
        ],
    },
    Scenario {
        name: "programs",
        aliases: &["bpf"],
        title: "Cost per packet",
        text: "Every frame on the uplink passes an eBPF program, which is measured here with healing on. Only a flow's first packet \
               in each tick of 67 ms takes the slow path. A flow is the traffic from one address to another. TCP SYNs and RSTs, \
               and ICMP, always take the slow path. The XDP program tracks no data packets.\n\n\
               The kernel runs each program in a loop, so the caches are warmer than on a real node. The data packets are TCP, \
               except Geneve, and ARP is a reply. For the tables of flows, a second program gives each packet a random one of the \
               source addresses, which adds to all rows alike. Two CPUs get the same flows. The C program has the same fast path \
               and the same map lookups for ARP and NDP, but a simpler slow path.\n\n\
               To measure throughput, one core sends and receives through a veth pair, with the program at the receiving end.",
        details: "",
        charts: &[
            cost_chart("program-tc", "tc program, time per frame", "frame"),
            cost_chart("program-tc-ipv4", "tc program, time per IPv4 packet", FLOWS),
            cost_chart("program-tc-ipv6", "tc program, time per IPv6 packet", FLOWS),
            cost_chart("program-xdp", "XDP program, time per frame", "frame"),
            cost_chart("program-xdp-ipv4", "XDP program, time per IPv4 packet", FLOWS),
            bar_chart("veth", "Throughput of a veth pair", "frame"),
        ],
    },
    Scenario {
        name: "gateway",
        aliases: &[],
        title: "Gateway failover",
        text: "The last UDN's pod sends a datagram through the gateway about every millisecond, and the gateway announces a new \
               MAC by gratuitous ARP. The time runs until the pod's packets on the wire have the new MAC and keep it.\n\n\
               The reference mirror only writes rows. The agent also redirects packets on the bridge until ovn-controller has \
               applied the row. With no agent, OVN's meter and the resubmit limit keep the announcement from most routers of a large \
               node. The order of the ports decides whether the measured network is among them.",
        details: "Every router has a row for the gateway. Each variant runs three \
               failovers, and stops early if the pod does not switch to the new MAC.",
        charts: &[
            line_chart("failover", "Failover: until a pod sends to the new MAC", UDNS),
            // Superseded by `failover`, and only present in older runs.
            line_chart("gateway", "Failover: until the last router has the flow", UDNS),
        ],
    },
    Scenario {
        name: "healing",
        aliases: &[],
        title: "Stale MACs",
        text: "A client opens four TCP connections a second to a host, which then silently gets another MAC. The time runs until \
               a connection succeeds again. A lost SYN is repeated each second, so the results are near whole seconds.\n\n\
               With steering, the client is the last UDN's pod, and without it the default network's pod. For Linux, the client \
               is the node's host. The bench waits for 60 s; with no agent, OVN needs up to ten minutes.",
        details: "",
        charts: &[bar_chart("stale-mac", "Until a new connection succeeds", UDNS)],
    },
    Scenario {
        name: "start",
        aliases: &[],
        title: "Agent startup",
        text: "The agent starts on the run's largest node. `MAC_Binding` is either empty, or already has \
               rows of every router for the same neighbours.",
        details: "",
        charts: &[bar_chart("start", "Time since the process started", "phase")],
    },
    Scenario {
        name: "nodes",
        aliases: &[],
        title: "Static bindings for node IPs",
        text: "With `--node-bindings static`, every follower gets a `Static_MAC_Binding` row for each IP address of the other \
               nodes. The agent's memory is measured after a restart. A run with `--ovn 23.03` \
               shows why the agent limits these rows on that release.",
        details: "",
        charts: &[
            line_chart("static-written", "Until all rows are committed", STATIC_BINDINGS),
            line_chart("static-followed", "Until OVN has applied all rows", STATIC_BINDINGS),
            line_chart("static-one-more", "Until OVN has applied one more row", STATIC_BINDINGS),
            line_chart("static-memory", "Memory of the agent", STATIC_BINDINGS),
        ],
    },
    Scenario {
        name: "churn",
        aliases: &[],
        title: "First ping while services change",
        text: "The bridge's manager replaces all flows up to ten times a second, as ovnkube-node does while services change. The \
               last UDN's pod pings new IPv4 neighbours, one at a time. The baseline is a manager that steers by itself, with the \
               reference mirror.",
        details: "The baseline's steering flows are part of every replacement.",
        charts: &[
            line_chart("ping-churn", "New neighbour, while the flows are replaced", UDNS),
            bar_chart("churn-rate", "Replacements a second", UDNS),
        ],
    },
    Scenario {
        name: "zone",
        aliases: &[],
        title: "Cost of a new pod in a large cluster",
        text: "The northbound database of a lab with three UDNs gets 100 pod ports, ten a second. Then the database gets a \
               transit switch for each network of a large cluster, with a remote port for each node, and the measurement is \
               repeated. The figures include the agent's periodic work. ovn-northd is stopped, so the southbound database \
               stays small.",
        details: "",
        charts: &[bar_chart("pod-cpu", "CPU time of the agent", "event")],
    },
    Scenario {
        name: "files",
        aliases: &[],
        title: "Reading a database file",
        text: "The file of the lab's southbound database is copied while it is in use. The reader of `check --from` and \
               `ovsdb-tool query` then read its MAC bindings.",
        details: "",
        charts: &[line_chart("file-read", "Time to read a southbound file", UDNS)],
    },
];

/// The error returned when a filter does not match any scenario.
#[derive(Debug, thiserror::Error)]
#[error(
    "no scenario name contains {0:?}; the scenarios are {names}",
    names = SCENARIOS.iter().map(|scenario| scenario.name).collect::<Vec<_>>().join(", ")
)]
pub struct UnknownScenario(String);

/// Returns the scenarios whose name or alias contains any of `filters`, or all scenarios if
/// `filters` is empty.
///
/// # Errors
/// If a filter does not match any scenario.
pub fn select(filters: &[String]) -> Result<BTreeSet<&'static str>, UnknownScenario> {
    let matches = |scenario: &Scenario, filter: &str| {
        scenario.name.contains(filter)
            || scenario.aliases.iter().any(|alias| alias.contains(filter))
    };
    let is_unknown = |filter: &&String| !SCENARIOS.iter().any(|scenario| matches(scenario, filter));
    if let Some(filter) = filters.iter().find(is_unknown) {
        return Err(UnknownScenario(filter.clone()));
    }
    let is_selected = |scenario: &&Scenario| {
        filters.is_empty() || filters.iter().any(|filter| matches(scenario, filter))
    };
    Ok(SCENARIOS
        .iter()
        .filter(is_selected)
        .map(|scenario| scenario.name)
        .collect())
}
