//! Implements `neighsteer attach`, `detach` and `stats`, which manage the eBPF program directly and
//! don't require OVN.

use std::{io, path::Path, time::Duration};

use neighsteer_common::{abi::Direction, check::Validate, verdict::Decision};
use neighsteer_datapath::{
    attach::AttachOptions,
    error::DatapathError,
    hook::Hook,
    read::{self, Attachment, Checks, Counter, State},
};
use serde::Serialize;

use crate::{
    agent::dpu::sysfs,
    cli::{
        args::{
            host::RepresentorArgs,
            policy::{self, BpffsArgs, PolicyArgs},
        },
        output::{Finding, print::Output},
    },
};

/// Footnote for the counters table. The eBPF program sees frames before the kernel passes them to a
/// VLAN interface or the bridge.
const DECISION_NOTE: &str = "note: the decision column shows what the steering flows would do. Frames for the host's own VLAN \
     interfaces are counted too, although they bypass the bridge";

/// The flags of `neighsteer attach`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
For an interface in another network namespace, use nsenter. `ip netns exec` mounts a temporary \
/sys, so the pinned eBPF objects would be lost when the command exits.
On a DPU's representor, frames from the host are counted as egress.

Examples:
  neighsteer attach ens3
      count ARP and NDP by kind
  neighsteer attach ens3 --bridge-mac 02:42:ac:12:00:03 --vlan 100
      also count them by what the steering flows would do with them
  neighsteer attach ens3 --validate drop
      drop invalid NDP
  nsenter --net=/run/netns/blue neighsteer attach eth0")]
pub(crate) struct AttachArgs {
    /// The interface, such as the bridge's uplink
    interface: String,
    /// Where the eBPF program runs. Use xdp with OVS's userspace datapath, which receives frames
    /// before tc
    #[arg(long, value_enum, default_value = "tc")]
    hook: Hook,
    #[command(flatten)]
    policy: PolicyArgs,
    /// Set skb->mark on ARP and NDP frames to MARK plus the classifier's decision code (tc only)
    #[arg(long, value_name = "MARK", value_parser = policy::parse_tag)]
    tag: Option<u32>,
    /// What happens to invalid NDP, which every receiver must discard (RFC 4861, RFC 6980)
    #[arg(long, value_name = "ACTION", default_value_t, value_parser = policy::validate())]
    validate: Validate,
    #[command(flatten)]
    representors: RepresentorArgs,
    #[command(flatten)]
    bpffs: BpffsArgs,
    /// Use the clsact qdisc even if the kernel supports TCX
    #[arg(long, hide = true)]
    clsact: bool,
}

impl AttachArgs {
    /// Returns the direction to record for received frames. Frames received on a representor are
    /// leaving the host, so they are egress.
    fn direction(&self) -> Direction {
        let is_configured = self
            .representors
            .host_representor
            .iter()
            .any(|port| *port.name == *self.interface);
        let port = sysfs::read(&self.representors.sysfs, &self.interface)
            .ok()
            .flatten();
        let is_representor = is_configured || port.is_some_and(|port| port.name.is_representor());
        // A policy (`--bridge-mac`) is only given for an uplink, so it overrides the detection.
        if is_representor && self.policy.policy().is_none() {
            Direction::Egress
        } else {
            Direction::Ingress
        }
    }
}

/// The flags of `neighsteer detach`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  neighsteer detach ens3")]
pub(crate) struct DetachArgs {
    /// The interface, which may have been deleted already
    interface: String,
    #[command(flatten)]
    bpffs: BpffsArgs,
}

/// The flags of `neighsteer stats`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Interfaces are looked up in the network namespace of this command.

Examples:
  neighsteer stats
  neighsteer stats ens3 --output json")]
pub struct StatsArgs {
    /// Only this interface [default: every interface that has pins]
    pub interface: Option<String>,
    /// Where the eBPF programs and maps are pinned
    #[command(flatten)]
    pub bpffs: BpffsArgs,
}

/// Attaches the eBPF program and logs any warnings.
pub(crate) fn attach(args: &AttachArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    anyhow::ensure!(
        args.tag.is_none() || args.hook == Hook::Tc,
        "--tag needs --hook tc: only a tc program can mark frames"
    );
    let attached = neighsteer_datapath::attach::attach(&AttachOptions {
        interface: args.interface.clone(),
        hook: args.hook,
        direction: args.direction(),
        policy: args.policy.policy(),
        tag: args.tag,
        validate: args.validate,
        bpffs: args.bpffs.bpffs.clone(),
        clsact: args.clsact,
    })?;
    for warning in &attached.warnings {
        tracing::warn!(interface = %attached.interface, "{warning}");
    }
    output.report(&attached, |output| {
        let replacement_note = match (attached.replaced, attached.counters_kept) {
            (true, true) => "; replaced an earlier program and kept its counters",
            (true, false) => "; replaced an earlier program",
            (false, true) => "; kept the counters of an earlier program",
            (false, false) => "",
        };
        let name = &attached.interface;
        let mode = attached.mode;
        let id = attached.program_id;
        writeln!(
            output,
            "attached to {name}: {mode}, program {id}{replacement_note}"
        )
    })?;
    Ok(Finding::Clean)
}

/// Detaches the eBPF program from an interface.
pub(crate) fn detach(args: &DetachArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let interface = &args.interface;
    let detached = neighsteer_datapath::detach::detach(interface, &args.bpffs.bpffs)?;
    let report = serde_json::json!({ "interface": interface, "detached": detached });
    output.report(&report, |output| {
        if detached {
            writeln!(output, "detached from {interface}")
        } else {
            writeln!(output, "nothing was attached to {interface}")
        }
    })?;
    Ok(Finding::Clean)
}

/// The attachment state and counters for one interface.
#[derive(Serialize)]
struct Stats {
    #[serde(flatten)]
    attachment: Attachment,
    counters: Vec<Counter>,
    checks: Checks,
}

/// Prints the counters: a table, or a JSON array with an object for each interface.
///
/// # Errors
/// Fails if nothing is attached to the requested interface, the output cannot be written, or an
/// interface's counters cannot be read. In the last case, the other interfaces are still printed.
pub fn run_stats(args: &StatsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let bpffs = &args.bpffs.bpffs;
    let mut attachments = read::attachments(bpffs)?;
    for (interface, pins) in other_version_pins(bpffs)? {
        tracing::warn!(
            %interface,
            %pins,
            "another version of neighsteer attached this program; the next `attach` or agent takes it over"
        );
    }
    if let Some(interface) = &args.interface {
        attachments.retain(|attachment| attachment.interface == *interface);
        anyhow::ensure!(
            !attachments.is_empty(),
            "nothing is attached to {interface}"
        );
    }

    let mut readable = Vec::new();
    let mut first_error = None;
    for attachment in attachments {
        match read_stats(attachment, bpffs) {
            Ok(stats) => readable.push(stats),
            Err(error) if first_error.is_none() => first_error = Some(error),
            Err(error) => {
                tracing::warn!(error = %crate::agent::errors::format_error_chain(&error), "cannot read the counters of another interface")
            }
        }
    }
    output.report(&readable, |output| {
        if readable.is_empty() && first_error.is_none() {
            writeln!(
                output,
                "nothing is attached to any interface; `neighsteer attach INTERFACE` attaches \
                 the eBPF program, and so does an agent unless it has --datapath none"
            )?;
        }
        for stats in &readable {
            print_stats(stats, read::now_ns(), output)?;
        }
        Ok(())
    })?;
    output.writer.flush()?;
    match first_error {
        Some(error) => Err(error.into()),
        None => Ok(Finding::Clean),
    }
}

fn read_stats(attachment: Attachment, bpffs: &Path) -> Result<Stats, DatapathError> {
    Ok(Stats {
        counters: read::counters(&attachment.interface, bpffs)?,
        checks: read::checks(&attachment.interface, bpffs)?,
        attachment,
    })
}

/// Returns `(interface, pin path)` for each eBPF program attached by another version of neighsteer.
/// This version cannot read their maps.
pub(crate) fn other_version_pins(bpffs: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for interface in neighsteer_datapath::other_versions::interfaces_of_every_version(bpffs)? {
        if let Some(pins) = neighsteer_datapath::other_versions::other_version(bpffs, &interface)? {
            found.push((interface, pins.display().to_string()));
        }
    }
    Ok(found)
}

fn print_stats(stats: &Stats, now_ns: u64, output: &mut Output<'_>) -> io::Result<()> {
    let attachment = &stats.attachment;
    let interface = &attachment.interface;
    if let Some(mode) = attachment.mode
        && matches!(attachment.state, State::Attached)
    {
        writeln!(output, "{interface}: {mode}")?;
    } else if let Some(renamed) = &attachment.renamed {
        writeln!(
            output,
            "{interface}: the interface was renamed to {renamed}; `neighsteer detach {renamed}` \
             detaches the program"
        )?;
    } else {
        writeln!(
            output,
            "{interface}: not attached in this network namespace; `neighsteer detach \
             {interface}` removes the pins"
        )?;
    }
    if stats.counters.is_empty() {
        writeln!(output, "no ARP or NDP frame has been counted yet")?;
    } else {
        let rows = stats.counters.iter().map(|counter| {
            [
                counter.direction.to_string(),
                counter.kind.to_string(),
                // Steering decisions only apply to frames received on an uplink.
                match counter.decision {
                    Decision::Undecided => "-".to_owned(),
                    decision => decision.to_string(),
                },
                counter.packets.to_string(),
                counter.bytes.to_string(),
                format_age_ns(now_ns.saturating_sub(counter.last_seen_ns)),
            ]
        });
        let header = "direction|kind|decision|packets|bytes|last seen";
        let numeric_columns = 3..6;
        output.table(header, rows, numeric_columns)?;
        if stats
            .counters
            .iter()
            .any(|counter| counter.decision != Decision::Undecided)
        {
            writeln!(output, "{DECISION_NOTE}")?;
        }
    }

    let Checks { failed, dropped } = &stats.checks;
    if failed.is_empty() {
        return Ok(());
    }
    let rows = failed.iter().map(|counter| {
        let verdict = if counter.invalid {
            "invalid"
        } else {
            "suspicious"
        };
        let check = counter.check.to_string();
        [check, verdict.to_owned(), counter.packets.to_string()]
    });
    let numeric_columns = [2];
    output.table("failed check|verdict|packets", rows, numeric_columns)?;
    writeln!(output, "invalid frames dropped: {dropped}")
}

/// Formats the time between two instants in ms as `5 s ago`, `3 min ago` and so on.
pub(crate) fn format_age_ms(now_ms: i64, then_ms: i64) -> String {
    let ms = u64::try_from(now_ms.saturating_sub(then_ms)).unwrap_or(0);
    format_age_ns(ms.saturating_mul(1_000_000))
}

/// Formats an age in nanoseconds, using the largest unit that yields a value of at least two.
fn format_age_ns(age_ns: u64) -> String {
    let seconds = Duration::from_nanos(age_ns).as_secs();
    match seconds {
        0..120 => format!("{seconds} s ago"),
        120..7200 => format!("{} min ago", seconds / 60),
        7200..172_800 => format!("{} h ago", seconds / 3600),
        _ => format!("{} d ago", seconds / 86400),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use clap::Parser;
    use neighsteer_common::{
        check::{Check, Validate},
        node_addresses::NodeAddresses,
        policy::Policy,
        verdict::{Decision, Kind},
    };
    use neighsteer_datapath::{hook::Mode, read::CheckCounter};

    use super::*;
    use crate::cli::output::{
        Format,
        tests::{printed, printed_as},
    };

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        attach: AttachArgs,
    }

    fn parse(arguments: &[&str]) -> Result<AttachArgs, clap::Error> {
        let arguments = ["attach", "eth0"].iter().chain(arguments);
        Command::try_parse_from(arguments).map(|command| command.attach)
    }

    #[test]
    fn policy_requires_unicast_mac_and_valid_vlan() {
        let policy = |arguments| parse(arguments).unwrap().policy.policy();
        assert_eq!(policy(&[]), None);
        let bridge_mac = [2, 0, 0, 0, 0, 1];
        assert_eq!(
            policy(&["--bridge-mac", "02:00:00:00:00:01", "--vlan", "5"]),
            Some(Policy {
                bridge_mac,
                gateway_vlan: Some(5),
                node_addresses: NodeAddresses::NONE,
            })
        );
        for bad_args in [
            &["--bridge-mac", "01:00:00:00:00:01"][..],
            &["--bridge-mac", "00:00:00:00:00:00"],
            &["--bridge-mac", "eth0"],
            &["--bridge-mac", "02:00:00:00:00:01", "--vlan", "0"],
            &["--bridge-mac", "02:00:00:00:00:01", "--vlan", "4095"],
            &["--vlan", "5"],
        ] {
            assert!(parse(bad_args).is_err(), "{bad_args:?}");
        }
    }

    #[test]
    fn own_addresses_are_truncated_to_capacity() {
        let arguments = parse(&[
            "--bridge-mac=02:00:00:00:00:01",
            "--own-address=fe80::1",
            "--own-address=172.18.0.3",
            "--own-address=fd00::3",
            "--own-address=fd00::3",
            "--own-address=172.18.0.4",
            "--own-address=fd00::4",
            "--own-address=fd00::5",
        ]);
        let policy = arguments.unwrap().policy.policy().unwrap();
        let expected = NodeAddresses::new(
            Ipv4Addr::new(172, 18, 0, 3),
            ["fd00::3", "fd00::4"].map(|address| address.parse().unwrap()),
        );
        assert_eq!(policy.node_addresses, expected);
        assert!(
            parse(&["--own-address=172.18.0.3"]).is_err(),
            "needs --bridge-mac"
        );
    }

    #[test]
    fn invalid_frames_are_counted_by_default() {
        let validate = |arguments: &[&str]| parse(arguments).unwrap().validate;
        assert_eq!(validate(&[]), Validate::Count);
        for wanted in Validate::ALL {
            assert_eq!(validate(&["--validate", wanted.name()]), wanted);
        }
        assert!(parse(&["--validate", "all"]).is_err());
    }

    #[test]
    fn representor_traffic_is_egress() {
        let root = tempfile::tempdir().unwrap();
        let port = root.path().join("class/net/eth0");
        std::fs::create_dir_all(&port).unwrap();
        std::fs::write(port.join("phys_switch_id"), "aabb").unwrap();
        for (name, direction) in [("p0", Direction::Ingress), ("pf0", Direction::Egress)] {
            std::fs::write(port.join("phys_port_name"), name).unwrap();
            let arguments = parse(&["--sysfs", root.path().to_str().unwrap()]).unwrap();
            assert_eq!(arguments.direction(), direction, "{name}");
        }
        assert_eq!(
            parse(&["--host-representor=eth0"]).unwrap().direction(),
            Direction::Egress
        );
    }

    #[test]
    fn tag_accepts_decimal_and_hex() {
        assert_eq!(parse(&["--tag", "0x5200"]).unwrap().tag, Some(0x5200));
        assert_eq!(parse(&["--tag", "82"]).unwrap().tag, Some(82));
        assert!(parse(&["--tag", "0x"]).is_err());
    }

    #[test]
    fn tag_with_xdp_is_rejected_before_attaching() {
        let arguments = parse(&["--hook", "xdp", "--tag", "1"]).unwrap();
        // `Ok` keeps the helper from unwrapping the expected error.
        let run_attach = |output: &mut Output<'_>| Ok::<_, ()>(attach(&arguments, output));
        let (result, _) = printed_as(Format::Text, run_attach);
        let error = result.unwrap_err();
        assert!(error.to_string().contains("--hook tc"), "{error}");
    }

    #[test]
    fn stats_table_shows_counters_and_ages() {
        let stats = Stats {
            attachment: Attachment {
                interface: "eth0".to_owned(),
                state: State::Attached,
                mode: Some(Mode::Tcx),
                program_id: Some(7),
                renamed: None,
            },
            counters: vec![Counter {
                interface_index: 2,
                direction: Direction::Ingress,
                kind: Kind::ArpReply,
                decision: Decision::SteerArp,
                packets: 12,
                bytes: 720,
                last_seen_ns: 1_000_000_000,
            }],
            checks: Checks {
                failed: vec![CheckCounter {
                    interface_index: 2,
                    direction: Direction::Ingress,
                    check: Check::HopLimit,
                    invalid: true,
                    packets: 5,
                }],
                dropped: 4,
            },
        };
        let now_ns = 4_500_000_000;
        let text = printed(|output| print_stats(&stats, now_ns, output));
        let lines: Vec<_> = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        assert_eq!(
            lines,
            [
                "eth0: tc (TCX)",
                "direction kind decision packets bytes last seen",
                "ingress arp-reply steer-arp 12 720 3 s ago",
                DECISION_NOTE,
                "failed check verdict packets",
                "hop-limit-not-255 invalid 5",
                "invalid frames dropped: 4",
            ]
        );
    }

    #[test]
    fn ages_have_a_readable_unit() {
        for (seconds, text) in [
            (0, "0 s ago"),
            (119, "119 s ago"),
            (120, "2 min ago"),
            (7200, "2 h ago"),
            (172_800, "2 d ago"),
        ] {
            assert_eq!(format_age_ns(seconds * 1_000_000_000), text);
        }
    }
}
