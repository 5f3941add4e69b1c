//! Defines the command-line arguments for `neighsteer bindings`.

use std::net::IpAddr;

use crate::cli::{
    args::{
        connection::{ConnectionArgs, StateArgs},
        values::list_item,
    },
    client::source::FromArgs,
};

/// The flags of `neighsteer bindings`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  neighsteer bindings
      exit code 1 if a follower's row is missing, stale or wrong for 4 s
  neighsteer bindings --watch
      one line per change, until Ctrl-C, such as
      2026-01-31T09:30:00.250Z breth0 172.18.0.1 02:42:ac:12:00:01 learnt; followers: 3, rows: 3 right
  neighsteer bindings --watch --output json | jq --unbuffered 'select(.event == \"moved\")'")]
pub(crate) struct BindingsArgs {
    /// Only this bridge [default: every bridge that gateway routers share]
    #[arg(long, value_name = "NAME")]
    pub(crate) bridge: Option<String>,
    /// An address that the agent does not mirror (`neighsteer agent --node-address`). Repeatable
    #[arg(
        long,
        env = "NEIGHSTEER_NODE_ADDRESS",
        value_delimiter = ',',
        value_parser = list_item::<IpAddr>,
        value_name = "IP"
    )]
    pub(crate) node_address: Vec<IpAddr>,
    /// Also list followers whose rows are all correct
    #[arg(long, conflicts_with = "watch")]
    pub(crate) all: bool,
    /// Print the state of each bridge, then one line for each change. Changes within 100 ms are one
    /// line
    #[arg(long, conflicts_with = "bundle")]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) from: FromArgs,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) state: StateArgs,
}
