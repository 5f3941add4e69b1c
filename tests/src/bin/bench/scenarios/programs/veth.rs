//! Measures frames per second across a veth pair, with and without the eBPF program attached.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use neighsteer_common::{
    abi::Direction, check::Validate, node_addresses::NodeAddresses, policy::Policy,
};
use neighsteer_datapath::{
    attach::{AttachOptions, attach},
    bpffs,
    detach::detach,
    hook::Hook,
    packet::PacketSocket,
    paths::Paths,
    pins::DEFAULT_BPFFS,
};
use neighsteer_tests::{
    frames::{BRIDGE_MAC, NODE_IP, NODE_IP6},
    kernel::Veth,
    performance::{Figure, variant},
};

use super::clock::thread_cpu_time;

/// CPU time budget per batch.
const CPU_TIME_PER_BATCH: Duration = Duration::from_millis(50);

/// Measures throughput for one type of frame, with the variants taking turns.
pub(super) fn measure(
    frame_name: &'static str,
    frame: &[u8],
    batches: u32,
) -> anyhow::Result<Vec<Figure>> {
    let veth = Veth::new()?;
    let socket = PacketSocket::open(&veth.sender)?;
    bpffs::ensure(Path::new(DEFAULT_BPFFS))?;
    let pin_dir = format!("{DEFAULT_BPFFS}/neighsteer-bench-{}", veth.sender);
    std::fs::create_dir_all(&pin_dir).with_context(|| format!("cannot create {pin_dir}"))?;
    let pin_dir = Path::new(&pin_dir);
    let mut variants = [
        (variant::NO_PROGRAM, None, Vec::new()),
        ("neighsteer, tc", Some(Hook::Tc), Vec::new()),
        ("neighsteer, XDP", Some(Hook::Xdp), Vec::new()),
    ];
    for _ in 0..batches {
        for (_, hook, samples) in &mut variants {
            if let Some(hook) = *hook {
                attach(&attach_options(&veth, hook, pin_dir))?;
                let subnets = [(NODE_IP.into(), 16), (NODE_IP6.into(), 64)];
                Paths::open(&veth.receiver, pin_dir)?
                    .track(&subnets, /* with_neighbours */ true)?;
            }
            samples.push(frames_per_second(&socket, frame)?);
            if hook.is_some() {
                detach(&veth.receiver, pin_dir)?;
            }
        }
    }
    std::fs::remove_dir_all(pin_dir)?;
    Ok(variants
        .into_iter()
        .map(|(variant, _, samples)| {
            Figure::new("veth", variant, frame_name, "frames a second", samples)
        })
        .collect())
}

fn attach_options(veth: &Veth, hook: Hook, pin_dir: &Path) -> AttachOptions {
    AttachOptions {
        interface: veth.receiver.clone(),
        hook,
        direction: Direction::Ingress,
        policy: Some(Policy {
            bridge_mac: BRIDGE_MAC.0,
            gateway_vlan: None,
            node_addresses: NodeAddresses::NONE,
        }),
        tag: None,
        validate: Validate::default(),
        bpffs: pin_dir.to_owned(),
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
        if elapsed >= CPU_TIME_PER_BATCH {
            return Ok(f64::from(sent) / elapsed.as_secs_f64());
        }
    }
}
