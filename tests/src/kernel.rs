//! Loads the eBPF programs into the running kernel for tests, and feeds them frames through either
//! `BPF_PROG_TEST_RUN` or a veth pair.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    process::Command,
    time::Duration,
};

use anyhow::{Context, ensure};
use aya::{
    Ebpf, TestRun as _, TestRunOptions,
    maps::{Array, PerCpuArray, PerCpuHashMap},
    programs::{Program, SchedClassifier, TcAttachType, Xdp, tc},
};
use neighsteer_common::{
    abi::{
        self, CheckCounts, CheckKey, CounterKey, CounterValue, Direction, ObservedVerdict, Settings,
    },
    check::Validate,
    policy::Policy,
    reachability,
    verdict::Verdict,
};
use neighsteer_datapath::{load::loader, packet::PacketSocket};

use crate::{frames::hex, lab::wait_until};

/// The production eBPF object.
pub const SHIPPED: &str = "neighsteer.bpf.o";
/// A test build whose programs encode the verdict in their return value.
pub const BENCH: &str = "neighsteer-bench.bpf.o";

/// Size of `struct __sk_buff`. The ranges below are field offsets within it.
const SK_BUFF_LEN: usize = 192;
const MARK: std::ops::Range<usize> = 8..12;
const INGRESS_INTERFACE: std::ops::Range<usize> = 36..40;

const ETHERNET_HEADER_LEN: usize = 14;
const IPV4_HEADER_LEN: usize = 20;
const IPV6_HEADER_LEN: usize = 40;

/// Returns whether `BPF_PROG_TEST_RUN` accepts a frame. It needs an Ethernet header, and a whole IP
/// header if the EtherType is IPv4 or IPv6.
#[must_use]
pub fn can_run(frame: &[u8]) -> bool {
    let ethertype = frame.get(12..14);
    let min_length = match ethertype {
        None => return false,
        Some([0x08, 0x00]) => ETHERNET_HEADER_LEN + IPV4_HEADER_LEN,
        Some([0x86, 0xdd]) => ETHERNET_HEADER_LEN + IPV6_HEADER_LEN,
        Some(_) => ETHERNET_HEADER_LEN,
    };
    frame.len() >= min_length
}

/// Returns the `struct __sk_buff` of a frame on the loopback interface, which the kernel uses for
/// test runs.
#[must_use]
pub fn tc_context(direction: Direction) -> [u8; SK_BUFF_LEN] {
    let mut context = [0; SK_BUFF_LEN];
    if direction == Direction::Ingress {
        context[INGRESS_INTERFACE].copy_from_slice(&1_u32.to_ne_bytes());
    }
    context
}

/// Returns the path of a committed eBPF object.
#[must_use]
pub fn object(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../ebpf/objects", name]
        .iter()
        .collect()
}

/// Returns why the programs cannot run on this machine, or `None` if they can.
#[must_use]
pub fn unsupported_reason() -> Option<String> {
    (!nix::unistd::geteuid().is_root()).then(|| "loading eBPF programs needs root".to_owned())
}

/// A configured eBPF object. Its programs are loaded on demand.
pub struct Programs(Ebpf);

impl Programs {
    /// Reads an object and creates its maps. If `mark_base` is given, the tc programs set
    /// `skb->mark` to that value plus the decision.
    ///
    /// # Errors
    /// If aya or the kernel rejects the object.
    pub fn open(
        name: &str,
        policy: Option<&Policy>,
        mark_base: Option<u32>,
    ) -> anyhow::Result<Self> {
        let validate = Validate::default();
        Self::open_with(
            name,
            &Settings::new(Direction::Ingress, policy, mark_base, validate),
        )
    }

    /// Reads an object with explicit settings, and creates its maps.
    ///
    /// # Errors
    /// If aya or the kernel rejects the object.
    pub fn open_with(name: &str, settings: &Settings) -> anyhow::Result<Self> {
        let path = object(name);
        let ebpf = loader(settings)
            .load_file(&path)
            .with_context(|| format!("cannot load {}", path.display()))?;
        Ok(Self(ebpf))
    }

    /// Reads an object without overriding its settings, as bpftool or tc would.
    ///
    /// # Errors
    /// If aya or the kernel rejects the object.
    pub fn open_unconfigured(name: &str) -> anyhow::Result<Self> {
        Ok(Self(Ebpf::load_file(object(name))?))
    }

    /// Makes the programs track whether sent packets get a response, as healing does. This covers
    /// the /16 and /64 subnets that contain the given node addresses.
    ///
    /// # Errors
    /// If the object lacks the `PATH_SCOPE` map.
    pub fn track_reachability(&mut self, ipv4: Ipv4Addr, ipv6: Ipv6Addr) -> anyhow::Result<()> {
        let subnet = |node: Ipv6Addr, host_bits: u32| reachability::Subnet {
            node: reachability::address(node.octets()),
            mask: reachability::address((u128::MAX << host_bits).to_be_bytes()),
        };
        let scope = reachability::Scope {
            // Any non-zero hash seed enables tracking.
            seed: 1,
            has_neighbours: 1,
            ipv4: subnet(ipv4.to_ipv6_mapped(), /* host_bits */ 16),
            ipv6: subnet(ipv6, /* host_bits */ 64),
        };
        let map = self
            .0
            .map_mut(reachability::PATH_SCOPE)
            .context("missing PATH_SCOPE map")?;
        Ok(Array::try_from(map)?.set(0, scope, /* flags */ 0)?)
    }

    /// Returns a program, loaded or not.
    ///
    /// # Errors
    /// If there is no such program.
    pub fn program(&self, name: &str) -> anyhow::Result<&Program> {
        self.0.program(name).with_context(|| no_program(name))
    }

    /// Loads a tc program.
    ///
    /// # Errors
    /// If there is no such program, or the verifier rejects it.
    pub fn load_tc(&mut self, name: &str) -> anyhow::Result<&mut SchedClassifier> {
        let program = self.0.program_mut(name).with_context(|| no_program(name))?;
        let program: &mut SchedClassifier = program.try_into()?;
        program
            .load()
            .with_context(|| format!("cannot load {name}"))?;
        Ok(program)
    }

    /// Loads an XDP program.
    ///
    /// # Errors
    /// If there is no such program, or the verifier rejects it.
    pub fn load_xdp(&mut self, name: &str) -> anyhow::Result<&mut Xdp> {
        let program = self.0.program_mut(name).with_context(|| no_program(name))?;
        let program: &mut Xdp = program.try_into()?;
        program
            .load()
            .with_context(|| format!("cannot load {name}"))?;
        Ok(program)
    }

    /// Runs a loaded tc program once and checks that the frame is unmodified.
    ///
    /// # Errors
    /// If the program is not loaded or the kernel rejects the frame (see [`can_run`]).
    pub fn run_tc(&self, name: &str, frame: &[u8]) -> anyhow::Result<RunResult> {
        let program = self.program(name)?;
        let program: &SchedClassifier = program.try_into()?;
        let mut frame_out = vec![0; frame.len()];
        let mut context_out = [0; SK_BUFF_LEN];
        let context_in = tc_context(Direction::Ingress);
        let result = program
            .test_run(TestRunOptions {
                data_in: Some(frame),
                data_out: Some(&mut frame_out),
                ctx_in: Some(&context_in),
                ctx_out: Some(&mut context_out),
                ..TestRunOptions::default()
            })
            .with_context(|| format!("cannot run {name} on a {}-byte frame", frame.len()))?;
        ensure!(
            frame_out == frame,
            "{name} changed the frame to {}",
            hex(&frame_out)
        );
        Ok(RunResult {
            returned: result.return_value,
            mark: context_out[MARK].try_into().map_or(0, u32::from_ne_bytes),
        })
    }

    /// Runs a loaded tc program `repeat` times on a frame.
    ///
    /// # Errors
    /// If the program is not loaded or the kernel rejects the frame (see [`can_run`]).
    pub fn repeat_tc(
        &self,
        name: &str,
        frame: &[u8],
        direction: Direction,
        repeat: u32,
    ) -> anyhow::Result<()> {
        let program = self.program(name)?;
        <&SchedClassifier>::try_from(program)?.test_run(TestRunOptions {
            data_in: Some(frame),
            ctx_in: Some(&tc_context(direction)),
            repeat,
            ..TestRunOptions::default()
        })?;
        Ok(())
    }

    /// The number of packets other than ARP and NDP that have taken the tc program's slow path.
    ///
    /// # Errors
    /// If there is no such map or it cannot be read.
    pub fn slow_packets(&self) -> anyhow::Result<u64> {
        let map = self
            .0
            .map("SLOW_PACKETS")
            .context("missing SLOW_PACKETS map")?;
        let counts = PerCpuArray::<_, [u64; 4]>::try_from(map)?.get(&0, /* flags */ 0)?;
        Ok(counts
            .iter()
            .map(|[arriving, leaving, ..]| arriving + leaving)
            .sum())
    }

    /// Runs a loaded XDP program once and checks that the frame is unmodified.
    ///
    /// # Errors
    /// If the program is not loaded or the kernel rejects the frame (see [`can_run`]).
    pub fn run_xdp(&self, name: &str, frame: &[u8]) -> anyhow::Result<RunResult> {
        let program = self.program(name)?;
        let program: &Xdp = program.try_into()?;
        let mut frame_out = vec![0; frame.len()];
        let result = program
            .test_run(TestRunOptions {
                data_in: Some(frame),
                data_out: Some(&mut frame_out),
                ..TestRunOptions::default()
            })
            .with_context(|| format!("cannot run {name} on a {}-byte frame", frame.len()))?;
        ensure!(
            frame_out == frame,
            "{name} changed the frame to {}",
            hex(&frame_out)
        );
        Ok(RunResult {
            returned: result.return_value,
            mark: 0,
        })
    }

    /// Reads `COUNTERS`, summing across CPUs and taking the most recent `last_seen_ns`.
    ///
    /// # Errors
    /// If there is no such map or it cannot be read.
    pub fn counters(&self) -> anyhow::Result<Vec<(CounterKey, CounterValue)>> {
        let map = self.0.map(abi::COUNTERS).context("missing COUNTERS map")?;
        let map = PerCpuHashMap::<_, CounterKey, CounterValue>::try_from(map)?;
        map.iter()
            .map(|entry| {
                let (key, values) = entry?;
                let sum = values
                    .iter()
                    .fold(CounterValue::default(), |sum, value| CounterValue {
                        packets: sum.packets + value.packets,
                        bytes: sum.bytes + value.bytes,
                        last_seen_ns: sum.last_seen_ns.max(value.last_seen_ns),
                    });
                Ok((key, sum))
            })
            .collect()
    }

    /// Reads `CHECKS`, summed over interfaces and CPUs.
    ///
    /// # Errors
    /// If there is no such map or it cannot be read.
    pub fn checks(&self) -> anyhow::Result<CheckCounts> {
        let map = self.0.map(abi::CHECKS).context("missing CHECKS map")?;
        let map = PerCpuHashMap::<_, CheckKey, CheckCounts>::try_from(map)?;
        let mut sum = CheckCounts::default();
        for entry in map.iter() {
            let (_, values) = entry?;
            for value in values.iter() {
                sum.add(value);
            }
        }
        Ok(sum)
    }

    /// Reads the verdict that a [`BENCH`] program recorded for the latest frame.
    fn last_observation(&self) -> anyhow::Result<ObservedVerdict> {
        let map = self.0.map("OBSERVED").context("missing OBSERVED map")?;
        Ok(Array::<_, ObservedVerdict>::try_from(map)?.get(&0, /* flags */ 0)?)
    }
}

/// The result of running a program on one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunResult {
    /// The program's return value.
    pub returned: u32,
    /// `skb->mark` after the run. Always 0 for XDP, which doesn't support marks.
    pub mark: u32,
}

impl RunResult {
    /// Decodes the verdict from a [`BENCH`] program's return value. Returns `None` if the value is
    /// invalid.
    #[must_use]
    pub fn verdict(self) -> Option<Verdict> {
        Verdict::unpack(self.returned)
    }
}

fn no_program(name: &str) -> String {
    format!("the object has no program {name}")
}

/// A veth pair without background traffic. It is deleted on drop.
#[derive(Debug)]
pub struct Veth {
    /// Name of the sending interface.
    pub sender: String,
    /// Name of the receiving interface, where programs are attached.
    pub receiver: String,
}

impl Veth {
    /// Creates the pair and brings both ends up.
    ///
    /// # Errors
    /// If `ip` fails.
    pub fn new() -> anyhow::Result<Self> {
        let id: String = std::iter::repeat_with(fastrand::alphanumeric)
            .take(6)
            .collect();
        let sender = format!("nst{id}");
        let receiver = format!("nsr{id}");
        ip(&format!(
            "link add {sender} mtu 9000 type veth peer name {receiver} mtu 9000"
        ))?;
        // Construct `Self` now so that `Drop` deletes the pair if a later step fails.
        let pair = Self { sender, receiver };
        // The sender comes up last, because the end that comes up first drops frames for a moment.
        for interface in [&pair.receiver, &pair.sender] {
            // Keep the kernel from sending Router Solicitations and MLD reports.
            let path = format!("/proc/sys/net/ipv6/conf/{interface}/disable_ipv6");
            if let Err(error) = std::fs::write(&path, "1")
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(error.into());
            }
            ip(&format!("link set {interface} up"))?;
        }
        Ok(pair)
    }
}

impl Drop for Veth {
    fn drop(&mut self) {
        // This deletes the peer too. `drop` cannot return an error.
        let _ = ip(&format!("link del {}", self.sender));
    }
}

/// A veth pair with `tc_observe` on the receiver. Frames take the kernel's normal receive path,
/// which strips the outer VLAN tag before tc.
pub struct ObservedVeth {
    socket: PacketSocket,
    programs: Programs,
    _pair: Veth,
}

impl ObservedVeth {
    /// Creates the pair and attaches the program.
    ///
    /// # Errors
    /// If an interface, a socket or the program cannot be created.
    pub fn new(policy: &Policy) -> anyhow::Result<Self> {
        let pair = Veth::new()?;
        let mut programs = Programs::open(BENCH, Some(policy), None)?;
        // Kernels without TCX need this qdisc. It may exist already.
        let _ = tc::qdisc_add_clsact(&pair.receiver);
        programs
            .load_tc("tc_observe")?
            .attach(&pair.receiver, TcAttachType::Ingress)?;
        Ok(Self {
            socket: PacketSocket::open(&pair.sender)?,
            programs,
            _pair: pair,
        })
    }

    /// Sends one frame, and returns the program's verdict and the length that it counted.
    ///
    /// # Errors
    /// If sending fails, the frame does not arrive in time, or an unrelated frame also arrives.
    pub fn verdict(&self, frame: &[u8]) -> anyhow::Result<(Verdict, u32)> {
        let frames_before = self.programs.last_observation()?.frames;
        self.socket.send(frame)?;
        let observation = wait_until(Duration::from_secs(5), "the frame to arrive", || {
            let observation = self
                .programs
                .last_observation()
                .map_err(|error| error.to_string())?;
            if observation.frames > frames_before {
                Ok(observation)
            } else {
                Err(format!("the frame count is still {}", observation.frames))
            }
        })?;
        ensure!(
            observation.frames == frames_before + 1,
            "received an unexpected extra frame: {observation:?}"
        );
        let verdict = Verdict::unpack(observation.verdict)
            .with_context(|| format!("{:#x} is not a valid verdict", observation.verdict))?;
        Ok((verdict, observation.length))
    }
}

fn ip(arguments: &str) -> anyhow::Result<()> {
    let output = Command::new("ip")
        .args(arguments.split(' '))
        .output()
        .context("cannot run ip")?;
    ensure!(
        output.status.success(),
        "`ip {arguments}` failed: {}",
        String::from_utf8_lossy(&output.stderr).trim_end()
    );
    Ok(())
}
