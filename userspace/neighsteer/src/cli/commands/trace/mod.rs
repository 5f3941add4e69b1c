//! Implements `neighsteer trace`, which runs a frame through both the classifier and
//! `ofproto/trace` and reports any disagreement.

mod frame;
mod report;
#[cfg(test)]
mod tests;

use anyhow::Context as _;
use neighsteer_common::{classify::classify, frame::Bytes};
use neighsteer_diagnosis::audit::{
    DatapathPorts, Fields, Observed, TracedFrame, disagreements, is_steered,
};
use neighsteer_openflow::{ids::Port, switch::Switch, unixctl::UnixCtlSession};
use neighsteer_ovn::model::topology::BridgeGroup;

use self::{frame::FrameArgs, report::Report};
use super::audit::select_groups;
use crate::{
    agent::{
        api::{
            agent_status::AgentStatus,
            socket::{Command, request_as},
        },
        monitor::resubmits::{observe, trace_deliveries},
    },
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        capture::read::hex,
        client::live,
        output::{Finding, print::Output},
    },
};

/// The flags of `neighsteer trace`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  neighsteer trace --arp-reply --from 172.18.0.1/02:42:ac:12:00:01
  neighsteer trace --na --from fd00::1/02:42:ac:12:00:01 --to ff02::1 --output json
  neighsteer trace --pcap node.pcapng --each --in-port eth0
  echo 0242ac120003 0242ac120001 0806 0001 0800 0604 0002 | neighsteer trace")]
pub(crate) struct TraceArgs {
    #[command(flatten)]
    frame: FrameArgs,
    /// The bridge [default: the only one that gateway routers share, else the default network's]
    #[arg(long, value_name = "NAME")]
    bridge: Option<String>,
    /// The ingress port of the frame: a name or a number [default: the uplink]
    #[arg(long, value_name = "PORT")]
    in_port: Option<String>,
    /// Show the flows of the other bridges, too
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Whether a frame has a VLAN tag, ignoring priority tags (VLAN 0).
fn is_tagged(frame: &[u8]) -> bool {
    const TPID_802_1Q: u16 = 0x8100;
    const TPID_802_1AD: u16 = 0x88a8;
    const VLAN_ID_MASK: u16 = 0x0fff;

    // The tag follows the two MAC addresses.
    let Some(&[tpid_high, tpid_low, tci_high, tci_low]) = frame.get(12..16) else {
        return false;
    };
    let tpid = u16::from_be_bytes([tpid_high, tpid_low]);
    let vlan_id = u16::from_be_bytes([tci_high, tci_low]) & VLAN_ID_MASK;
    matches!(tpid, TPID_802_1Q | TPID_802_1AD) && vlan_id != 0
}

/// Runs `ofproto/trace` on each frame. Returns [`Finding::Found`] if any trace contradicts the
/// classifier.
pub(crate) async fn run(args: &TraceArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let connection = args.connection.parse(crate::cli::databases::TIMEOUT)?;
    // Validate the input before contacting any daemon.
    let frames = args.frame.read()?;
    let model = live::model(&connection).await?;
    let groups = select_groups(model.topology(), args.bridge.as_deref())?;
    let default_group = || groups.iter().find(|group| group.is_default_bridge());
    let group = match groups.as_slice() {
        [group] => group,
        _ => default_group().context("gateway routers share several bridges: use --bridge")?,
    };
    let frames = match frames {
        Some(frames) => frames,
        None => vec![args.frame.build_frame(group)?],
    };

    let switch = Switch::new(&connection.ovs_run_directory);
    let mut control = live::control(&connection).await?;
    // Read the bridge's installed flows and its ports.
    let observed = observe(group, model.rows(), &switch, &mut control).await?;
    let in_port = match &args.in_port {
        None => Port::Number(group.uplink.ofport),
        Some(text) => observed.names.port(text).with_context(|| {
            format!("--in-port {text}: bridge {} has no such port", group.bridge)
        })?,
    };
    let datapath = DatapathPorts::parse(&control.call("dpif/show", &[]).await?);

    // The classifier says what steering would do, which nobody expects of an observed bridge.
    let status = request_as::<AgentStatus>(&args.state.state_dir, Command::Status).await;
    let is_observed =
        !is_steered(&observed) && status.is_ok_and(|it| it.leaves_alone(&group.bridge));

    let mut has_disagreements = false;
    for (position, frame) in frames.iter().enumerate() {
        let mut report = trace(group, &observed, in_port, frame, &datapath, &mut control).await?;
        if is_observed {
            report.disagreements.clear();
        }
        if !report.disagreements.is_empty() {
            has_disagreements = true;
        }
        output.record(&report, |output| {
            if position > 0 {
                writeln!(output)?;
            }
            report.print(args.all, output)?;
            if is_observed {
                writeln!(output, "the agent does not steer this bridge, so the classifier's decision is only what steering would do")?;
            }
            Ok(())
        })?;
    }
    Ok(Finding::found_if(has_disagreements))
}

async fn trace(
    group: &BridgeGroup,
    observed: &Observed,
    in_port: Port,
    frame: &[u8],
    datapath: &DatapathPorts,
    control: &mut UnixCtlSession,
) -> anyhow::Result<Report> {
    let verdict = classify(&Bytes::from(frame), Some(&group.policy()));
    let fields = Fields::from_frame(frame);
    let names = &observed.names;
    // Run `ofproto/trace`, and find the routers that receive the frame.
    let (translation, deliveries) =
        trace_deliveries(group, names, in_port, &fields, datapath, control).await?;
    let traced_frame = TracedFrame {
        group,
        in_port,
        decision: verdict.decision,
        is_tagged: is_tagged(frame),
        is_steered: is_steered(observed),
    };
    Ok(Report {
        bridge: group.bridge.clone(),
        in_port: names.name(in_port),
        untraced_parts: fields.unparsed_parts.to_vec(),
        frame: hex(frame),
        classifier: verdict.into(),
        disagreements: disagreements(traced_frame, &translation, &deliveries),
        translation,
        seen_by: deliveries,
    })
}
