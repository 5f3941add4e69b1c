//! Compares the model of Linux, by which the search of short histories judges healing, with the real
//! kernel. Each history of two steps has its own address in each family, and all are played at once.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Millis,
    fixtures::{LinuxEntry, LinuxFrame},
};
use neighsteer_tests::{
    failovers::{Client, INTERFACE, Machine, on_link},
    frames,
    lab::{Lab, PeerNode},
    rig::eventually,
    tools::run_checked,
};

/// The kernel draws its reachable time between a half and one and a half of this.
const BASE_REACHABLE_MS: u64 = 4_000;
const PACKET_INTERVAL_MS: u64 = 200;
/// The traffic between two samples. A client with so many addresses takes four times as long for it,
/// and long samples would delay the second step until the kernel's first probe, at 5 s.
const SAMPLE_TRAFFIC: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_secs(3);
/// Enough time to leave a dead MAC: the reachable time, the delay, and three probes.
const LAST_PAUSE: Duration = Duration::from_secs(16);
/// How much earlier or later than the model the kernel may change an entry. Its timers are coarse.
const TOLERANCE_MS: u64 = 1_500;
const STEP_MS: u64 = 100;

/// Which of two machines reply from now on, and the frames that they send, in order.
type Step = ([bool; 2], &'static [(LinuxFrame, usize)]);

const STEPS: [Step; 7] = [
    ([false, true], &[]),
    ([true, false], &[]),
    ([false, false], &[]),
    ([true, true], &[(LinuxFrame::Announcement, 1)]),
    ([true, false], &[(LinuxFrame::Announcement, 1)]),
    ([true, true], &[(LinuxFrame::Request, 1)]),
    (
        [true, true],
        &[
            (LinuxFrame::Announcement, 0),
            (LinuxFrame::Reply, 1),
            (LinuxFrame::Reply, 0),
            (LinuxFrame::Reply, 1),
        ],
    ),
];

fn build(frame: LinuxFrame, (ip, mac): (IpAddr, Mac), host: &PeerNode) -> Vec<u8> {
    match (frame, ip) {
        (LinuxFrame::Announcement, IpAddr::V4(ip)) => frames::arp_announcement(mac, ip),
        (LinuxFrame::Announcement, IpAddr::V6(ip)) => frames::unsolicited_advertisement(mac, ip),
        (LinuxFrame::Request, IpAddr::V4(ip)) => {
            frames::broadcast_arp_request(mac, ip, host.ipv4())
        }
        (LinuxFrame::Request, IpAddr::V6(ip)) => {
            frames::neighbor_solicitation(mac, ip, host.ipv6())
        }
        (LinuxFrame::Reply, IpAddr::V4(ip)) => frames::arp_reply(mac, ip, host.mac(), host.ipv4()),
        (LinuxFrame::Reply, IpAddr::V6(ip)) => {
            frames::neighbor_advertisement(mac, ip, host.mac(), host.ipv6())
        }
    }
}

fn read_entries(host: &PeerNode) -> BTreeMap<IpAddr, Mac> {
    let text = run_checked(
        host.namespace()
            .command("ip")
            .args(["neigh", "show", "dev", INTERFACE]),
    );
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [ip, "lladdr", mac, ..] => Some((ip.parse().ok()?, mac.parse().ok()?)),
        _ => None,
    };
    text.lines().filter_map(parse).collect()
}

/// What the host sends to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Traffic {
    None,
    Udp,
    /// The first machine acknowledges the packets until this time.
    Tcp(u64),
}

/// Returns the model's MAC every [`STEP_MS`], for steps at the given times.
fn simulate(
    mut entry: LinuxEntry,
    macs: [Mac; 2],
    steps: &[(u64, Step)],
    traffic: Traffic,
    end_ms: u64,
) -> Vec<Option<Mac>> {
    let mut replies = [true, false];
    let mut timeline = Vec::new();
    for now in (0..end_ms).step_by(STEP_MS as usize).map(Millis) {
        for (_, (holders, sent)) in steps
            .iter()
            .filter(|(at, _)| at / STEP_MS == now.0 / STEP_MS)
        {
            replies = *holders;
            for &(frame, machine) in *sent {
                entry.on_frame(frame, macs[machine], now);
            }
        }
        if traffic != Traffic::None {
            entry.on_packet(now);
        }
        if matches!(traffic, Traffic::Tcp(end) if now.0 < end) && entry.mac() == Some(macs[0]) {
            entry.confirm(now);
        }
        if let Some(destination) = entry.poll(now) {
            for (mac, replies) in macs.into_iter().zip(replies) {
                if replies && [mac, Mac::BROADCAST].contains(&destination) {
                    entry.on_frame(LinuxFrame::Reply, mac, now);
                }
            }
        }
        timeline.push(entry.mac());
    }
    timeline
}

/// Adds a Linux host whose entries are reachable for about [`BASE_REACHABLE_MS`].
fn add_host(lab: &Lab) -> PeerNode {
    let host = lab.add_peer_node(3).unwrap();
    for family in ["ipv4", "ipv6"] {
        let key = format!("net/{family}/neigh/{INTERFACE}/base_reachable_time_ms");
        host.namespace()
            .sysctl(&key, &BASE_REACHABLE_MS.to_string())
            .unwrap();
    }
    host
}

/// Asserts that the model has the kernel's MACs in `samples`, with some reachable time.
#[track_caller]
fn assert_model_fits(
    ip: IpAddr,
    macs: [Mac; 2],
    steps: &[(u64, Step)],
    traffic: Traffic,
    samples: &[(u64, BTreeMap<IpAddr, Mac>)],
) {
    let seen: Vec<_> = samples
        .iter()
        .map(|(at, entries)| (*at, entries.get(&ip).copied()))
        .collect();
    let end_ms = samples.last().unwrap().0 + 2 * TOLERANCE_MS;
    let mut reachable_times = (BASE_REACHABLE_MS / 2..=BASE_REACHABLE_MS * 3 / 2).step_by(250);
    let fits = |reachable_ms| {
        let entry = LinuxEntry::new(ip.is_ipv6(), reachable_ms);
        let timeline = simulate(entry, macs, steps, traffic, end_ms);
        seen.iter().all(|&(at, mac)| {
            let [from, to] = [at.saturating_sub(TOLERANCE_MS), at + TOLERANCE_MS]
                .map(|ms| (ms / STEP_MS) as usize);
            timeline[from..=to].contains(&mac)
        })
    };
    assert!(
        reachable_times.any(fits),
        "{ip} after {steps:?} with {traffic:?}, with the machines {macs:?}: {seen:?}"
    );
}

#[test]
fn model_of_linux_has_the_macs_of_the_real_kernel() {
    let lab = Lab::builder().udns(0).start().unwrap();
    let pairs = STEPS
        .into_iter()
        .flat_map(|first| STEPS.map(|second| [first, second]));
    let histories: BTreeMap<IpAddr, [Step; 2]> = (1..)
        .zip(pairs)
        .flat_map(|(number, steps)| on_link(1, number).map(|ip| (ip, steps)))
        .collect();
    let addresses: Vec<_> = histories.keys().copied().collect();
    let machines = [1, 2].map(|number| Machine::start(&lab, number, &addresses));
    let host = add_host(&lab);
    // An answer would make a machine resolve the host, which is a frame that no history has.
    for machine in &machines {
        machine.set_hung(true);
    }
    machines[0].claim(&addresses);

    let start = Instant::now();
    let elapsed_ms = || start.elapsed().as_millis() as u64;
    let client = Client::queries(
        host.namespace(),
        &addresses,
        Duration::from_millis(PACKET_INTERVAL_MS),
    );
    eventually("the host to resolve all addresses", || {
        let entries = read_entries(&host);
        addresses
            .iter()
            .find(|ip| !entries.contains_key(ip))
            .map_or(Ok(()), Err)
    });

    let mut samples = Vec::new();
    let step_times = [(0, PAUSE), (1, LAST_PAUSE)].map(|(index, pause)| {
        for (number, machine) in machines.iter().enumerate() {
            let held_before = |steps: &[Step; 2]| {
                if index == 0 {
                    number == 0
                } else {
                    steps[0].0[number]
                }
            };
            let changing_to = |holds: bool| -> Vec<_> {
                let changing = histories.iter().filter(|(_, steps)| {
                    held_before(steps) != holds && steps[index].0[number] == holds
                });
                changing.map(|(ip, _)| *ip).collect()
            };
            machine.claim(&changing_to(true));
            machine.release(&changing_to(false));
        }
        let sent = histories.iter().flat_map(|(ip, steps)| {
            let frames = steps[index].1.iter();
            frames.map(|&(frame, machine)| build(frame, (*ip, machines[machine].mac()), &host))
        });
        lab.send(
            machines[0].namespace(),
            INTERFACE,
            &sent.collect::<Vec<_>>(),
            Duration::ZERO,
        )
        .unwrap();

        let (step_ms, end) = (elapsed_ms(), Instant::now() + pause);
        while Instant::now() < end {
            client.keep_sending_for(SAMPLE_TRAFFIC);
            samples.push((elapsed_ms(), read_entries(&host)));
        }
        step_ms
    });

    let macs = machines.each_ref().map(Machine::mac);
    for (ip, [first, second]) in histories {
        let steps = [(step_times[0], first), (step_times[1], second)];
        assert_model_fits(ip, macs, &steps, Traffic::Udp, &samples);
    }
}

/// One address goes on answering TCP without replying, one stops both, and one only asks for the host.
#[test]
fn model_of_linux_is_confirmed_by_tcp_and_probes_after_an_ns_like_the_real_kernel() {
    let lab = Lab::builder().udns(0).start().unwrap();
    let [busy, stalled, asking] = [1, 2, 3].map(|number| on_link(1, number));
    let used = [busy, stalled].concat();
    let machines = [1, 2].map(|number| Machine::start(&lab, number, &used));
    let host = add_host(&lab);
    for machine in &machines {
        // A request for the host is a frame that these histories do not have.
        let entries = [IpAddr::from(host.ipv4()), host.ipv6().into()].map(|ip| {
            format!(
                "neigh replace {ip} lladdr {} dev {INTERFACE}
",
                host.mac()
            )
        });
        machine.namespace().ip(&entries.concat()).unwrap();
    }
    machines[0].claim(&used);

    let start = Instant::now();
    let elapsed_ms = || start.elapsed().as_millis() as u64;
    let connect = |ip: &IpAddr| Client::connections(host.namespace(), *ip);
    let clients: Vec<_> = used.iter().map(connect).collect();
    // Without confirmations, the entries would be stale by then.
    clients[0].keep_sending_for(Duration::from_millis(2 * BASE_REACHABLE_MS));

    machines[1].claim(&used);
    machines[0].release(&used);
    machines[0].remove_remote(&stalled);
    let requests = asking.map(|ip| build(LinuxFrame::Request, (ip, machines[1].mac()), &host));
    let sender = machines[1].namespace();
    lab.send(sender, INTERFACE, &requests, Duration::ZERO)
        .unwrap();
    let (step_ms, end) = (elapsed_ms(), Instant::now() + LAST_PAUSE);
    let mut samples = Vec::new();
    while Instant::now() < end {
        clients[0].keep_sending_for(SAMPLE_TRAFFIC);
        samples.push((elapsed_ms(), read_entries(&host)));
    }

    let macs = machines.each_ref().map(Machine::mac);
    let request: Step = ([false, false], &[(LinuxFrame::Request, 1)]);
    for (addresses, step, traffic) in [
        (busy, STEPS[0], Traffic::Tcp(u64::MAX)),
        (stalled, STEPS[0], Traffic::Tcp(step_ms)),
        (asking, request, Traffic::None),
    ] {
        for ip in addresses {
            assert_model_fits(ip, macs, &[(step_ms, step)], traffic, &samples);
        }
    }
}
