//! Tests `neighsteer events --all` against a capture of the same interface, and the hints of plain `events`.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader},
    net::Ipv4Addr,
    process::{Child, ChildStderr, Stdio},
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::neighbor_socket::NeighborSocket;
use neighsteer_tests::{
    frames::{
        arp_announcement, arp_reply, broadcast_arp_request, hex, neighbor_advertisement,
        neighbor_solicitation,
    },
    lab::{BRIDGE_MAC, NODE_IPV4, NODE_IPV6},
    rig::{Rig, eventually},
};
use nix::{
    net::if_::if_nametoindex,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tempfile::NamedTempFile;

const SENDER: Mac = Mac([0x52, 0x54, 0, 0x77, 0, 1]);

/// A running `neighsteer events --all`.
struct Reader {
    child: Child,
    output: NamedTempFile,
    _messages: BufReader<ChildStderr>,
}

impl Reader {
    fn start(rig: &Rig, arguments: &[&str]) -> Self {
        let output = NamedTempFile::new().unwrap();
        let mut command =
            rig.query(&[&["events", "--all", "--output", "json"], arguments].concat());
        command.arg("--bpffs").arg(rig.bpffs());
        command
            .stdout(output.reopen().unwrap())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut messages = BufReader::new(child.stderr.take().unwrap());
        let mut first = String::new();
        messages.read_line(&mut first).unwrap();
        assert!(first.starts_with("following "), "{first}");
        Self {
            child,
            output,
            _messages: messages,
        }
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
    }

    fn stop(mut self) -> Vec<Value> {
        self.signal(Signal::SIGINT);
        assert!(self.child.wait().unwrap().success());
        let text = fs::read_to_string(self.output.path()).unwrap();
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
}

/// Frames with every decision but `steer-ns` and `steer-ra`, each from another address.
fn mixed_frames(count: u16) -> Vec<Vec<u8>> {
    let frame = |index: u16| {
        let ipv4 = Ipv4Addr::from_bits(0xac12_4000 + u32::from(index));
        let ipv6 = [0xfd00, 0x18, 0, 0, 0, 0, 0x40, index].into();
        match index % 6 {
            0 => broadcast_arp_request(SENDER, ipv4, NODE_IPV4),
            1 => arp_reply(SENDER, ipv4, BRIDGE_MAC, NODE_IPV4),
            2 => arp_reply(
                SENDER,
                ipv4,
                Mac([2, 0, 0, 0, 0, 9]),
                [172, 18, 0, 9].into(),
            ),
            3 => arp_announcement(SENDER, ipv4),
            4 => neighbor_solicitation(SENDER, ipv6, NODE_IPV6),
            _ => neighbor_advertisement(SENDER, ipv6, BRIDGE_MAC, NODE_IPV6),
        }
    };
    (0..count).map(frame).collect()
}

/// Sends frames to the uplink, and returns what a packet socket has captured of them there.
fn send_and_capture(rig: &Rig, frames: &[Vec<u8>]) -> Vec<String> {
    let open = || {
        (
            NeighborSocket::open().unwrap(),
            if_nametoindex(&*rig.lab.uplink()).unwrap(),
        )
    };
    let (socket, uplink) = rig.lab.node_netns().enter(open).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            rig.lab
                .send_from_outside(frames, Duration::from_millis(5))
                .unwrap()
        });
        let mut captured = Vec::new();
        while captured.len() < frames.len() {
            let frame = socket
                .next_frame(Instant::now() + Duration::from_secs(30))
                .unwrap()
                .unwrap();
            if frame.interface_index == uplink as usize && frame.bytes[6..12] == SENDER.0 {
                captured.push(hex(&frame.bytes));
            }
        }
        captured
    })
}

/// The frames by direction, kind and decision, as the counters have them.
fn counters(rig: &Rig) -> BTreeMap<String, u64> {
    let stats = rig.stats().unwrap();
    let counters = stats[0]["counters"].as_array().unwrap().iter();
    counters
        .map(|it| (counter_key(it), it["packets"].as_u64().unwrap()))
        .collect()
}

fn counter_key(value: &Value) -> String {
    ["direction", "kind", "decision"]
        .map(|field| value[field].to_string())
        .join(" ")
}

fn attach(rig: &Rig, flags: &[&str]) {
    let output = rig.datapath(&[&["attach", &rig.lab.uplink()], flags].concat());
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn two_readers_get_the_captured_frames_and_the_counted_decisions() {
    let rig = Rig::with_udns(1);
    let (uplink, mac) = (rig.lab.uplink(), BRIDGE_MAC.to_string());
    for flags in [
        &["--bridge-mac", &mac][..],
        &["--bridge-mac", &mac, "--hook", "xdp"],
        &["--host-representor", &uplink],
    ] {
        attach(&rig, flags);
        let readers = [(); 2].map(|()| Reader::start(&rig, &[&SENDER.to_string()]));
        let captured = send_and_capture(&rig, &mixed_frames(1_000));
        // The packet socket gets a frame just before tc does.
        eventually("the last frame to be recorded", || {
            let text = fs::read_to_string(readers[0].output.path()).unwrap();
            text.contains(captured.last().unwrap())
                .then_some(())
                .ok_or("not yet")
        });
        for reader in readers {
            let mut events = reader.stop();
            events.retain(|event| event["sender_mac"] == SENDER.to_string());
            let frames: Vec<_> = events
                .iter()
                .map(|it| it["frame"].as_str().unwrap())
                .collect();
            assert_eq!(frames, captured, "{flags:?}");
        }
        // The node sends frames of its own at any time.
        eventually("the kept frames to equal the counters", || {
            let mut decisions = BTreeMap::new();
            let output = rig.datapath(&["events", "--all", "--recent", "--output", "json"]);
            for line in output.stdout.lines() {
                let event = serde_json::from_str(&line.unwrap()).unwrap();
                *decisions.entry(counter_key(&event)).or_default() += 1;
            }
            let counters = counters(&rig);
            (decisions == counters)
                .then_some(())
                .ok_or(format!("{decisions:?} {counters:?}"))
        });
        assert!(rig.datapath(&["detach", &uplink]).status.success());
    }
}

#[test]
fn stopped_reader_says_how_many_frames_it_has_missed() {
    let rig = Rig::with_udns(1);
    attach(&rig, &[]);
    let reader = Reader::start(&rig, &[]);
    reader.signal(Signal::SIGSTOP);
    let frame = arp_reply(
        SENDER,
        [172, 18, 0, 8].into(),
        Mac([2, 0, 0, 0, 0, 9]),
        NODE_IPV4,
    );
    rig.lab
        .send_from_outside(&vec![frame; 10_000], Duration::ZERO)
        .unwrap();
    reader.signal(Signal::SIGCONT);
    let events = reader.stop();
    let missed: u64 = events.iter().map(|it| it["lost"].as_u64().unwrap()).sum();
    let accounted = missed + events.len() as u64;
    assert!(missed > 0, "{} events", events.len());
    assert!(
        (10_000..=counters(&rig).values().sum()).contains(&accounted),
        "{accounted}"
    );
}

#[test]
fn plain_events_names_the_flag_without_an_agent_and_marks_what_it_replays() {
    let rig = Rig::with_udns(1);
    let message = String::from_utf8(rig.query(&["events"]).output().unwrap().stderr).unwrap();
    assert!(message.contains("`neighsteer events --all`"), "{message}");

    let _agent = rig.steering_agent();
    rig.wait_until_status("the program to be attached", |status| {
        status["datapath"][0]["mode"].is_string()
    });
    rig.lab
        .send_from_outside(&mixed_frames(1), Duration::ZERO)
        .unwrap();
    eventually("the first frame to be replayed", || {
        let text =
            String::from_utf8(rig.query(&["events", "--recent"]).output().unwrap().stdout).unwrap();
        let is_marked =
            |line: &str| line.contains("tell 172.18.64.0") && line.contains("[replayed, ");
        text.lines().any(is_marked).then_some(()).ok_or(text)
    });
}

#[test]
fn file_is_replaced_only_once_frames_can_be_read() {
    let rig = Rig::with_udns(1);
    let file = NamedTempFile::new().unwrap();
    fs::write(file.path(), "kept").unwrap();
    let write_to = |path| rig.datapath(&["events", "--all", "--recent", "--write", path]);
    let path = file.path().to_str().unwrap();
    assert!(!write_to(path).status.success());
    assert_eq!(fs::read(path).unwrap(), b"kept");

    attach(&rig, &["--bridge-mac", &BRIDGE_MAC.to_string()]);
    rig.lab
        .send_from_outside(&mixed_frames(2), Duration::ZERO)
        .unwrap();
    assert!(write_to(path).status.success());
    for pcapng in [fs::read(path).unwrap(), write_to("-").stdout] {
        assert!(pcapng.starts_with(b"\n\r\r\n"));
        assert!(String::from_utf8_lossy(&pcapng).contains("; steer-arp"));
    }
}
