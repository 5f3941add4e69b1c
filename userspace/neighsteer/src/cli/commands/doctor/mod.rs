//! Implements `neighsteer doctor`, which checks that the node has everything the agent needs and
//! suggests a fix for each problem.

mod bridges;
mod kernel;
mod lease;
mod mirror;
mod node_checks;
mod nodes;
mod northd;
mod report;
mod running_agent;
mod static_rows;
mod table_sizes;
#[cfg(test)]
mod tests;

use std::time::Duration;

use neighsteer_openflow::unixctl::UnixCtl;
use neighsteer_ovn::{
    model::{constants::SYSTEM_ID_KEY, rows::monitored::Database},
    steering::plan::Gates,
};

use self::{bridges::ExpectedSteering, report::Report};
use crate::{
    agent::{
        api::{
            agent_status::AgentStatus,
            problems::RESTORE_SYSTEM_ID,
            socket::{Command, ControlError, request_as},
        },
        config::{Config, Connection},
        dpu::host_agent::interfaces as observed_interfaces,
        errors::format_error_chain,
        mode::{HostConfig, NodeMode},
        model::Model,
    },
    cli::{
        args::agent::AgentSettings,
        client::live,
        commands::agent::dry_run,
        output::{Finding, print::Output},
    },
};

/// Delay before an error in the flows is checked again. ovnkube-node writes a new network's flows
/// shortly after its port appears.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The flags of `neighsteer doctor`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
This command checks the running agent's settings, or the configuration file if no agent is running. \
Flags override them. The exit code is 1 if a check finds an error.

Examples:
  neighsteer doctor
  neighsteer doctor --mode dpu
  neighsteer doctor --nodes kubernetes --kubeconfig /etc/neighsteer/kubeconfig
  neighsteer doctor --output json | jq '.[] | select(.verdict != \"ok\")'")]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    settings: AgentSettings,
}

/// Runs all checks, continuing past failures. Returns [`Finding::Found`] if any of them reported an
/// error.
pub(crate) async fn run(args: &DoctorArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let mut report = check_all(&args.settings).await?;
    if report.has_flow_errors() {
        tokio::time::sleep(SETTLE_TIME).await;
        report = check_all(&args.settings).await?;
    }
    report.print(output)?;
    Ok(Finding::found_if(report.has_errors()))
}

async fn check_all(settings: &AgentSettings) -> anyhow::Result<Report> {
    let connection = settings.connection.parse(crate::cli::databases::TIMEOUT)?;
    let mut report = Report::default();
    let config = check_flags(&mut report, settings);
    kernel::check(&mut report, &settings.bpffs.bpffs, settings.datapath);
    table_sizes::check_kernel(&mut report);
    let state_dir = &settings.state.state_dir;
    let status_reply = request_as(state_dir, Command::Status).await;
    if connection.host.mode == NodeMode::DpuHost {
        check_interfaces(&mut report, &connection.host);
    } else {
        let steering_gate = settings.gates().is_ok_and(Gates::steering);
        let expected = ExpectedSteering {
            steering: running_agent::expects_steering(&status_reply, state_dir, steering_gate),
            is_agent_running: !matches!(status_reply, Err(ControlError::Connect { .. })),
            install: settings.flows,
        };
        let status = status_reply.as_ref().ok();
        let model =
            check_ovs_and_ovn(&mut report, config.as_ref(), status, &connection, expected).await;
        let node_config = settings.node_config();
        let masquerade_subnets = nodes::check(&mut report, &node_config, model.as_ref()).await;
        if let Some(model) = &model {
            // Add the masquerade subnets that the node check found to the configured ones.
            let masquerade = node_config
                .settings
                .masquerade
                .with(masquerade_subnets.unwrap_or_default());
            static_rows::check(&mut report, settings, &connection, model, &masquerade).await;
        }
    }
    running_agent::check(&mut report, &status_reply, settings);
    Ok(report)
}

/// Validates the agent's settings, then reports the node mode and whether steering is enabled.
/// Returns the configuration if it is valid.
fn check_flags(report: &mut Report, settings: &AgentSettings) -> Option<Config> {
    let config = settings.config();
    match &config {
        Ok(config) => {
            let (gates, activity) = match (config.gates.steering(), config.heal) {
                (true, true) => ("on", "steers and mirrors, and heals"),
                (true, false) => ("on", "steers and mirrors, without healing"),
                (false, true) => ("off", "heals, without steering"),
                (false, false) => ("off", "observes"),
            };
            report.ok(
                "gates",
                format!("{gates}: with these settings the agent {activity}"),
            );
        }
        Err(error) => {
            let advice = "correct the flags, or the agent will refuse to start";
            report.error("flags", format!("{error:#}"), advice);
        }
    }
    match settings.connection.host.mode {
        NodeMode::Full => report.ok("mode", "full: the host is behind the bridge's own port"),
        NodeMode::Dpu => report.warn(
            "mode",
            "dpu: IPv4 and ARP only. OVN-Kubernetes' gateway on a DPU has no IPv6 address: the \
             agent installs no flows for NDP and mirrors no IPv6 bindings",
            "no action is needed unless followers must reach IPv6 neighbours",
        ),
        NodeMode::DpuHost => report.ok(
            "mode",
            "dpu-host: the agent only counts frames; it opens no database and installs no flow",
        ),
    }
    config.ok()
}

fn check_interfaces(report: &mut Report, host: &HostConfig) {
    let names = match observed_interfaces(host) {
        Ok(names) => names,
        Err(error) => {
            return report.error(
                "interface",
                format_error_chain(&*error),
                "use --host-interface",
            );
        }
    };
    for name in names {
        match nix::net::if_::if_nametoindex(&*name) {
            Ok(index) => report.ok("interface", format!("{name}, index {index}")),
            Err(_) => report.warn(
                "interface",
                format!("{name} does not exist yet"),
                "correct --host-interface if the name is wrong; otherwise the agent will attach \
                 to the interface when it appears",
            ),
        }
    }
}

/// Checks ovs-vswitchd and the databases, followed by ovn-northd, the bridges and the mirror. Stops
/// early and returns `None` if a database is unreachable.
async fn check_ovs_and_ovn(
    report: &mut Report,
    config: Option<&Config>,
    agent: Option<&AgentStatus>,
    connection: &Connection,
    expected: ExpectedSteering,
) -> Option<Model> {
    // Send a real request, since a hung daemon still accepts connections.
    let version_reply = match UnixCtl::for_vswitchd(&connection.ovs_run_directory) {
        Ok(control) => control.call("version", &[]).await,
        Err(error) => Err(error),
    };
    let advice = "start Open vSwitch, or correct --ovs-rundir";
    match version_reply {
        Ok(version) => report.ok("ovs-vswitchd", format!("answers: {}", version.trim())),
        Err(error) => report.unreachable("ovs-vswitchd", &error, advice),
    }
    let model = check_databases(report, connection).await?;
    northd::check(report, connection, &model).await;
    node_checks::check_controller(report, connection).await;
    bridges::check(report, &model, connection, config, agent, expected).await;
    table_sizes::check_bridges(report, connection, &model).await;
    if let Some(config) = config {
        mirror::check_release(report, &dry_run::planned_mirror_mode(config, &model));
        if config.gates.steering() {
            let mirror_mode = dry_run::planned_mirror_mode(config, &model);
            mirror::check(report, &mirror_mode, &model);
            if config.switch().has_lasting_flows() {
                lease::check(report, model.rows());
            }
        }
    }
    Some(model)
}

/// Reads the databases one at a time so that the report can identify which one failed.
async fn check_databases(report: &mut Report, connection: &Connection) -> Option<Model> {
    let mut model = None;
    for database in crate::cli::databases::DATABASES {
        let name = database.name();
        match live::model_up_to(database, connection).await {
            Ok(model_so_far) => {
                // Without the chassis name, OVN's databases cannot be asked for this node's rows.
                if let Err(error) = crate::cli::databases::external_id(&model_so_far, SYSTEM_ID_KEY)
                {
                    report.error(name, error.to_string(), RESTORE_SYSTEM_ID);
                    report_skipped_databases(report, database, "has no system-id");
                    return None;
                }
                report.ok(name, "answers");
                model = Some(model_so_far);
            }
            Err(error) => {
                report.unreachable(name, error.as_ref(), connection_advice(database));
                report_skipped_databases(report, database, "does not answer");
                return None;
            }
        }
    }
    model
}

const fn connection_advice(database: Database) -> &'static str {
    match database {
        Database::OpenVSwitch => "check that ovsdb-server is responding, or correct --ovs-db",
        Database::Northbound => {
            "check that this zone's northbound database is responding, or correct --ovn-nb"
        }
        Database::Southbound => {
            "check that this zone's southbound database is responding, or correct --ovn-sb"
        }
    }
}

/// Warns about the databases that come after `failed`, since they cannot be read without it.
fn report_skipped_databases(report: &mut Report, failed: Database, reason: &str) {
    let name = failed.name();
    for database in crate::cli::databases::DATABASES {
        if database > failed {
            let found = format!("not checked, because {name} {reason}");
            report.warn(database.name(), found, format!("repair {name} first"));
        }
    }
}
