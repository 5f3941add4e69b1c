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
    /// The section heading in the report.
    pub title: &'static str,
    /// A Markdown description of what the scenario does and compares.
    pub text: &'static str,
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
const FLOWS: &str = "flows × CPUs";
const STATIC_BINDINGS: &str = "static bindings";

/// The charts shown in README.md.
pub(super) const README_CHARTS: [&str; 4] =
    ["lookups", "vswitchd-cpu", "vswitchd-cpu-new", "failover"];

/// All scenarios, in report order.
#[rustfmt::skip]
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "frames",
        title: "Cost of an ARP reply",
        text: "External hosts send unicast ARP replies to the node. Open vSwitch stops a frame after 4,096 resubmits, and the \
               remaining gateway routers do not learn the host. CPU times are measured over 50 replies, and scaled to 1,000.\n\n\
               A new neighbour also costs flows for each router that gets the binding. On a large node, the fan-out does only a part of \
               this work. Known neighbours send the same replies again. With no agent, OVN's meter has kept most routers from \
               learning the first replies, so that figure still includes new bindings.",
        charts: &[
            line_chart("lookups", "Resubmits for one ARP reply", UDNS),
            line_chart("vswitchd-cpu", "ovs-vswitchd CPU for 1,000 replies of known neighbours", UDNS),
            line_chart("vswitchd-cpu-new", "ovs-vswitchd CPU for 1,000 new neighbours", UDNS),
        ],
    },
    Scenario {
        name: "pings",
        title: "First ping to a neighbour",
        text: "A pod pings a host for the first time. The variants take turns in each round. Simultaneous connections use TCP, and \
               come from the first seven UDNs, which the fan-out reaches at any size. Times include retries.\n\n\
               A reply that misses an iteration of ovn-controller waits for the next one, so single pings differ by a factor of \
               two or more. If the ranges of two variants overlap, their ratio can be very different in the next run. \
               Alternating pings stop the agent for every other ping, and give the most reliable ratio.",
        charts: &[
            line_chart("ping-new", "New neighbour", UDNS),
            line_chart("ping-together", "New neighbour, 7 UDNs × 2 connections at once", UDNS),
            line_chart("ping-many", "24 new neighbours at once, slowest connection", UDNS),
            line_chart("ping-known", "Neighbour that the source knows", UDNS),
            line_chart("ping-paired", "Alternating pings: new neighbour", UDNS),
        ],
    },
    Scenario {
        name: "hosts",
        title: "Many networks and many hosts",
        text: "On the run's largest node, the source learns as many hosts as there are UDNs, and at least 30. Half of them have \
               IPv6. The pods of five UDNs then open 20 pools of 20 simultaneous TCP connections, each to a host that its network \
               has never used. `MAC_Binding` needs a row for each host, for each of the two next hops on each router, and \
               for each of these 20 pairs. The table counts all of the node's rows.",
        charts: &[
            bar_chart("hosts-retries", "Connections of 200 that take a second or more", "family"),
            bar_chart("hosts-rows", "Size of MAC_Binding", "phase"),
        ],
    },
    Scenario {
        name: "rest",
        title: "Cost at rest",
        text: "No pod sends, and the bridge's manager syncs unchanged flows every 15 s. The lab with services has 1,000 service \
               addresses. Each agent is measured for a minute, or 30 s with `--quick`. On a large node, some checks are rarer than \
               that, so a run may miss them. The labs start without bindings, because OVN probes them in rare bursts that would \
               count against one variant only.\n\n\
               The longest stall is the most CPU time that the main thread of ovs-vswitchd uses without a pause of 10 ms. It \
               includes the manager's syncs, and can be several requests, between which the thread serves OVN.",
        charts: &[
            cost_chart("rest-vswitchd", "CPU: ovs-vswitchd", UDNS),
            bar_chart("rest-stall", "Longest stall of ovs-vswitchd", UDNS),
            bar_chart("rest-agent-cpu", "CPU: the agent", UDNS),
            bar_chart("rest-agent-memory", "Memory: the agent", UDNS),
        ],
    },
    Scenario {
        name: "busy",
        title: "Cost on a busy node",
        text: "A pod of the default network keeps 2,000 datapath flows alive. Each phase lasts 45 s. In the second phase, the \
               pods of five UDNs also send to five more known hosts a second. Without an agent, their routers have the rows that \
               the fan-out would have given them.\n\n\
               Each change of a flow table makes ovs-vswitchd revalidate all datapath flows. The manager's sync, every 15 s, is \
               such a change only beside a steering agent, because the sync then tries to delete the agent's flows.\n\n\
               In the lab, ovs-vswitchd also forwards the packets. With the kernel datapath it does not, so go by the added CPU \
               time and not by the ratio.",
        charts: &[
            bar_chart("busy-revalidations", "Revalidations of the whole datapath", "phase"),
            cost_chart("busy-vswitchd", "CPU time of ovs-vswitchd", "phase"),
        ],
    },
    Scenario {
        name: "programs",
        title: "Cost per packet",
        text: "Every frame on the uplink passes an eBPF program, which is measured here with healing on. Only a flow's first packet \
               in each tick of 67 ms takes the slow path. A flow is the traffic from one address to another. TCP SYNs and RSTs, \
               and ICMP, always take the slow path. The XDP program tracks no data packets.\n\n\
               The kernel runs each program in a loop, so the caches are warmer than on a real node. The data packets are TCP, \
               except Geneve, and ARP is a reply. For the table of flows, a second program gives each packet a random one of the \
               source addresses, which adds to all rows alike. Two CPUs get the same flows. The C program has the same fast path \
               and the same map lookups for ARP and NDP, but a simpler slow path, and it records no frames.\n\n\
               To measure throughput, one core sends and receives through a veth pair, with the program at the receiving end.",
        charts: &[
            cost_chart("program-tc", "tc program, time per frame", "frame"),
            cost_chart("program-tc-ipv4", "tc program, time per IPv4 packet", FLOWS),
            cost_chart("program-xdp", "XDP program, time per frame", "frame"),
            bar_chart("veth", "Throughput of a veth pair", "frame"),
        ],
    },
    Scenario {
        name: "gateway",
        title: "Gateway failover",
        text: "The last UDN's pod sends a datagram through the gateway about every millisecond, and the gateway announces a new \
               MAC by gratuitous ARP. The time runs until the pod's packets on the wire have the new MAC and keep it.\n\n\
               The reference mirror only writes rows. The agent also redirects packets on the bridge until ovn-controller has \
               applied the row. With no agent, OVN's meter and the resubmit limit keep the announcement from most routers of a large \
               node. The order of the ports decides whether the measured network is among them.",
        charts: &[line_chart("failover", "Failover: until a pod sends to the new MAC", UDNS)],
    },
    Scenario {
        name: "healing",
        title: "Stale MACs",
        text: "A client opens four TCP connections a second to a host, which then silently gets another MAC. The time runs until \
               a connection succeeds again. A lost SYN is repeated each second, so the results are near whole seconds.\n\n\
               With steering, the client is the last UDN's pod, and without it the default network's pod. For Linux, the client \
               is the node's host. The bench waits for 60 s; with no agent, OVN needs up to ten minutes.",
        charts: &[bar_chart("stale-mac", "Until a new connection succeeds", UDNS)],
    },
    Scenario {
        name: "start",
        title: "Agent startup",
        text: "The agent starts on the run's largest node. `MAC_Binding` is either empty, or already has \
               rows of every router for the same neighbours.",
        charts: &[bar_chart("start", "Time since the process started", "phase")],
    },
    Scenario {
        name: "nodes",
        title: "Static bindings for node IPs",
        text: "With `--node-bindings static`, every follower gets a `Static_MAC_Binding` row for each IP address of the other \
               nodes. A run with `--ovn 23.03` shows why the agent limits these rows on that release.",
        charts: &[line_chart("static-one-more", "Until OVN has applied one more row", STATIC_BINDINGS)],
    },
    Scenario {
        name: "churn",
        title: "First ping while services change",
        text: "The bridge's manager replaces all flows up to ten times a second, as ovnkube-node does while services change. The \
               last UDN's pod pings new IPv4 neighbours, one at a time. The baseline is a manager that steers by itself, with the \
               reference mirror.",
        charts: &[line_chart("ping-churn", "New neighbour, while the flows are replaced", UDNS)],
    },
];

/// The error returned when a filter does not match any scenario.
#[derive(Debug, thiserror::Error)]
#[error(
    "no scenario name contains {0:?}; the scenarios are {names}",
    names = SCENARIOS.iter().map(|scenario| scenario.name).collect::<Vec<_>>().join(", ")
)]
pub struct UnknownScenario(String);

/// Returns the scenarios whose name contains any of `filters`, or all scenarios if
/// `filters` is empty.
///
/// # Errors
/// If a filter does not match any scenario.
pub fn select(filters: &[String]) -> Result<BTreeSet<&'static str>, UnknownScenario> {
    let matches = |scenario: &Scenario, filter: &str| scenario.name.contains(filter);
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
