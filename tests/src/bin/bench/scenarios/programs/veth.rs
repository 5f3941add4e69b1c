//! Measures frames per second across a veth pair, with and without the eBPF program attached.

use std::{path::Path, time::Duration};

use neighsteer::datapath::{
    AttachOptions, DEFAULT_BPFFS, Direction, Hook, attach, detach, packet::PacketSocket,
};
use neighsteer_common::{NodeAddresses, Policy, Validate};
use neighsteer_tests::{
    frames::BRIDGE_MAC,
    kernel::Veth,
    performance::{Figure, variant},
};

use super::clock::thread_cpu_time;

/// CPU time budget per round.
const ROUND: Duration = Duration::from_millis(250);

/// Measures throughput for one type of frame, interleaving the variants within each round.
pub(super) fn measure(
    name: &'static str,
    frame: &[u8],
    rounds: u32,
) -> anyhow::Result<Vec<Figure>> {
    let pair = Veth::new()?;
    let socket = PacketSocket::open(&pair.sender)?;
    let pins = format!("{DEFAULT_BPFFS}/neighsteer-bench-{}", pair.sender);
    std::fs::create_dir_all(&pins)?;
    let pins = Path::new(&pins);
    let mut variants = [
        (variant::NO_PROGRAM, None, Vec::new()),
        ("neighsteer, tc", Some(Hook::Tc), Vec::new()),
        ("neighsteer, XDP", Some(Hook::Xdp), Vec::new()),
    ];
    for _ in 0..rounds {
        for (_, hook, samples) in &mut variants {
            if let Some(hook) = *hook {
                attach(&options(&pair, hook, pins))?;
            }
            samples.push(frames_per_second(&socket, frame)?);
            if hook.is_some() {
                detach(&pair.receiver, pins)?;
            }
        }
    }
    std::fs::remove_dir_all(pins)?;
    Ok(variants
        .into_iter()
        .map(|(variant, _, samples)| Figure::new("veth", variant, name, "frames a second", samples))
        .collect())
}

fn options(pair: &Veth, hook: Hook, pins: &Path) -> AttachOptions {
    AttachOptions {
        interface: pair.receiver.clone(),
        hook,
        direction: Direction::Ingress,
        policy: Some(Policy {
            bridge_mac: BRIDGE_MAC.0,
            gateway_vlan: None,
            node_addresses: NodeAddresses::NONE,
        }),
        tag: None,
        validate: Validate::default(),
        bpffs: pins.to_owned(),
        clsact: false,
    }
}

fn frames_per_second(socket: &PacketSocket, frame: &[u8]) -> anyhow::Result<f64> {
    let start = thread_cpu_time()?;
    let mut sent = 0_u32;
    loop {
        for _ in 0..100 {
            if socket.try_send(frame)? {
                sent += 1;
            }
        }
        // The receive path runs on this thread too, so its cost is included.
        let elapsed = thread_cpu_time()?.saturating_sub(start);
        if elapsed >= ROUND {
            return Ok(f64::from(sent) / elapsed.as_secs_f64());
        }
    }
}
