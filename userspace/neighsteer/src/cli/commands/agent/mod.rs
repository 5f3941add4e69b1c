//! Implements `neighsteer agent`, which runs the daemon or, with `--dry-run`, prints the changes it
//! would make.

pub(crate) mod dry_run;
mod handover;
mod process;
mod signals;

use std::path::Path;

use crate::cli::{
    args::{agent::AgentSettings, config_file::DEFAULT_FILE},
    output::{Finding, print::Output},
};

/// The flags of `neighsteer agent`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  neighsteer agent
      observe: attach to the uplink of every bridge that gateway routers share, and count
  neighsteer agent --heal
      also heal stale MACs, without writing any flows or rows
  neighsteer agent --steer
      also steer ARP and NDP to one gateway router, and mirror its bindings to the others
  neighsteer agent --steer --nodes kubernetes --node-bindings static
      also give every follower static bindings of the other nodes
  neighsteer agent --steer --dry-run
      print what the agent would write, and write nothing
  neighsteer agent --steer --mode dpu --host-representor pf0hpf
      steer and mirror on a DPU, whose port pf0hpf leads to the host")]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    settings: AgentSettings,
    /// Print what the agent would write, and write nothing
    ///
    /// With `counts`, database rows are counted and not listed
    #[arg(long, help_heading = None, value_name = "DETAIL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "rows")]
    dry_run: Option<dry_run::Detail>,
}

/// Runs the daemon or a dry run. `command` is the full CLI definition, used to reparse the flags on
/// SIGHUP.
pub(crate) async fn run(
    args: &AgentArgs,
    config_file: Option<&Path>,
    command: &clap::Command,
    output: &mut Output<'_>,
) -> anyhow::Result<Finding> {
    let config = args.settings.config()?;
    if let Some(detail) = args.dry_run {
        return dry_run::dry_run(&config, detail, output).await;
    }
    tracing::info!(
        version = %env!("CARGO_PKG_VERSION"),
        mode = %config.connection.host.mode,
        heal = config.heal,
        steer = config.gates.steering(),
        "starting neighsteer"
    );
    let config_file = config_file.unwrap_or(Path::new(DEFAULT_FILE));
    process::follow_file(config_file, &args.settings, command);
    process::run(config, args.settings.wait_for_lock, command).await?;
    Ok(Finding::Clean)
}
