//! Defines the command-line arguments and help text for `neighsteer cleanup`.

use neighsteer_ovn::model::prefix::Prefix;

use crate::cli::args::{
    connection::{ConnectionArgs, StateArgs},
    policy::BpffsArgs,
    values::list_item,
};

/// The flags of `neighsteer cleanup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Stop the agent first: it would restore everything.

This command removes
* flows with neighsteer's cookie and their meters, and the attached eBPF programs with their pins
* no-flood flags and static FDB entries that the state file records as set by the agent, unless ovnkube-node sets them too
* any no-flood flag that cuts a gateway router off from the floods of OVN-Kubernetes up to v1.3
* a pause
* northbound Static_MAC_Binding rows that neighsteer wrote. Other rows stay, and are listed with the commands that delete them
* scan limits: northbound Copp and Meter rows of routers that scan, which get their former policy back

Southbound MAC_Binding rows stay until OVN ages them out. If OVN-Kubernetes itself steers a bridge, \
its no-flood flags, FDB entries and static bindings stay, because OVN-Kubernetes needs them.

Examples:
  neighsteer cleanup --dry-run
  neighsteer cleanup
  neighsteer cleanup --keep-rows")]
pub(crate) struct CleanupArgs {
    /// Only print what would be removed. The agent may be running
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Keep the static bindings of node IPs. They never age. Before OVN 25.03 a row for a deleted
    /// router port stops northd
    #[arg(long)]
    pub(super) keep_rows: bool,
    /// A masquerade subnet besides those of the node's routes and OVN-Kubernetes' defaults, such as
    /// a former one. Its static bindings are not reported. Repeatable
    #[arg(
        long,
        env = "NEIGHSTEER_MASQUERADE_SUBNET",
        value_delimiter = ',',
        value_parser = list_item::<Prefix>,
        value_name = "CIDR"
    )]
    pub(super) masquerade_subnet: Vec<Prefix>,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
    #[command(flatten)]
    pub(super) state: StateArgs,
    #[command(flatten)]
    pub(super) bpffs: BpffsArgs,
}
