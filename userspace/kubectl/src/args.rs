//! Command-line argument definitions and value parsers for the plugin.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use jiff::SignedDuration;
use neighsteer_common::ids::Mac;
use neighsteer_contract::neighbors::AddressOrMac;

const MAX_TIMEOUT: Duration = Duration::from_hours(24);

/// Queries the neighsteer agents of all nodes, and merges their answers
#[derive(clap::Parser)]
#[command(
    name = "kubectl-neighsteer",
    bin_name = "kubectl neighsteer",
    version,
    args_override_self = true,
    args = ignored_flags(),
    after_help = "\
Examples:
  kubectl neighsteer incidents
  kubectl neighsteer why -n shop web-0 172.18.0.9
  kubectl neighsteer pause --node worker-7
  kubectl neighsteer status --from case-1234.zip
  kubectl neighsteer check --from must-gather.local.1

Exit codes: 0 nothing was found, 1 something was found or a node did not
answer, 2 the command failed."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// The output format [default: text]
    #[arg(short, long, global = true, value_name = "FORMAT")]
    pub(crate) output: Option<Format>,
    /// Read the bundles in this folder or archive. `check` also reads must-gathers, sosreports
    /// and database files
    #[arg(long, global = true, value_name = "PATH")]
    pub(crate) from: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    pub(crate) access: ClusterAccess,
}

impl Args {
    /// Returns the pod namespace for `why`, if one was passed with `-n`.
    pub(crate) fn pod_namespace(&self) -> Option<&str> {
        self.selection.namespace.as_deref()
    }
}

/// Returns the global logging, cache and profiling flags from kubectl and oc. We accept and ignore
/// them because aliases and scripts pass them to every command.
fn ignored_flags() -> impl Iterator<Item = clap::Arg> {
    let with_value = "cache-dir kuberc log-backtrace-at log-dir log-file log-file-max-size \
         log-flush-frequency loglevel profile profile-output stderrthreshold vmodule";
    let switches = "add-dir-header alsologtostderr disable-compression logtostderr match-server-version \
         one-output skip-headers skip-log-headers warnings-as-errors";
    let flag = |name: &'static str| clap::Arg::new(name).long(name).global(true).hide(true);
    let switch = move |name| flag(name).num_args(0..=1).require_equals(true);
    let verbosity = flag("v").short('v').value_name("LEVEL").num_args(0..=1);
    with_value
        .split(' ')
        .map(flag)
        .chain(switches.split(' ').map(switch))
        .chain([verbosity.value_parser(clap::value_parser!(u32))])
}

/// The values of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Json,
    Yaml,
    /// Text with more columns, and with the names of all nodes
    Wide,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show each node's version, networks, state and problems
    Status {
        /// Wait until the rollout is complete and the agents themselves are healthy, for 5m or the
        /// given time. Incidents then do not change the exit code
        #[arg(long, value_name = "DURATION", value_parser = parse_wait)]
        #[arg(num_args = 0..=1, default_missing_value = "5m")]
        wait: Option<Duration>,
    },
    /// Show the open incidents, merged across nodes
    Incidents {
        /// Also show resolved incidents
        #[arg(long)]
        all: bool,
    },
    /// Show which MAC owns an address, and which nodes disagree
    #[command(alias = "neighbours")]
    Neighbors {
        /// An IP address, or a MAC to show its addresses
        #[arg(value_name = "ADDRESS|MAC", value_parser = parse_address_or_mac)]
        wanted: AddressOrMac,
    },
    /// Say why a pod cannot reach an address
    Why(Why),
    /// Say which nodes need steering, using the agents or a must-gather (--from)
    #[command(after_long_help = "\
Columns:
  STEP       what the node needs, such as nothing, heal or steer
  AT-ONCE    how many addresses can move together before routers miss a MAC
  RESUBMITS  Open vSwitch's flow lookups for one frame; the limit is 4096
  ROOM       how many more networks fit without steering")]
    Check,
    /// Check on each node that everything is in place for the agent
    Doctor,
    /// Check each node's bridges, and count flow lookups
    Audit(BridgeArgs),
    /// Show which gateway routers lack a MAC binding
    Bindings(BridgeArgs),
    /// Stop steering and healing on the selected nodes, until `resume` or a reboot
    Pause {
        /// Pause every node. Without this flag, --node or --node-selector is required
        #[arg(long)]
        all_nodes: bool,
    },
    /// Resume paused agents
    Resume {
        /// Resume every node, which is the default
        #[arg(long)]
        all_nodes: bool,
    },
    /// Save each node's support bundle in one folder
    Bundle {
        /// A folder that is empty or does not exist [default: neighsteer-bundle-TIME]
        #[arg(value_name = "FOLDER")]
        folder: Option<PathBuf>,
    },
    /// Show the plugin's version; `status` shows the agents' versions
    Version {
        /// Ignored; accepted for compatibility with kubectl
        #[arg(long = "client", hide = true)]
        _client: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct BridgeArgs {
    /// Check only this bridge
    #[arg(long, value_name = "NAME")]
    bridge: Option<String>,
}

impl BridgeArgs {
    /// Builds the `neighsteer` arguments to run `command` on the selected bridges.
    pub(crate) fn arguments(&self, command: &'static str) -> Vec<&str> {
        let bridge = self
            .bridge
            .iter()
            .flat_map(|name| ["--bridge", name.as_str()]);
        [command].into_iter().chain(bridge).collect()
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Why {
    /// The pod; its namespace defaults to -n, or else to the context's namespace
    #[arg(value_name = "[NAMESPACE/]POD", value_parser = parse_pod)]
    pub(crate) pod: String,
    /// The address that the pod cannot reach
    pub(crate) address: IpAddr,
    /// Do not send ARP requests or NS from any node
    #[arg(long)]
    pub(crate) passive: bool,
    /// How many other nodes check the address too
    #[arg(long, value_name = "NODES", default_value_t = 5)]
    pub(crate) others: usize,
}

/// Which agents are queried, and for how long.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Agents")]
pub(crate) struct Selection {
    /// The agents' namespace (with `why`, the pod's)
    #[arg(short, long, global = true, value_parser = parse_name)]
    pub(crate) namespace: Option<String>,
    /// The agents' namespace [default: ovn-kubernetes, openshift-ovn-kubernetes, the context's
    /// namespace, or neighsteer]
    #[arg(long, global = true, hide_short_help = true, value_name = "NAMESPACE", value_parser = parse_name)]
    pub(crate) agent_namespace: Option<String>,
    /// The labels of the agents' pods
    #[arg(
        short = 'l',
        long,
        global = true,
        hide_short_help = true,
        default_value = "k8s-app=neighsteer"
    )]
    pub(crate) selector: String,
    /// Query only these nodes. Repeatable
    #[arg(long = "node", global = true, value_name = "NAME", value_delimiter = ',', value_parser = parse_name)]
    pub(crate) nodes: Vec<String>,
    /// Query only nodes with these labels
    #[arg(long, global = true, value_name = "SELECTOR")]
    pub(crate) node_selector: Option<String>,
    /// How many nodes are queried at a time
    #[arg(long, global = true, hide_short_help = true, value_name = "NODES", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=512))]
    pub(crate) parallel: u16,
    /// The timeout for one node, such as 500ms, 20s or 2m [default: 15s for status, incidents and
    /// neighbours, otherwise 1m]
    #[arg(long, global = true, hide_short_help = true, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) request_timeout: Option<Duration>,
    /// The deadline for all nodes [default: --request-timeout times the number of batches, but at
    /// least four times --request-timeout; --parallel sets the batch size]
    #[arg(long, global = true, hide_short_help = true, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) timeout: Option<Duration>,
}

impl Selection {
    /// Checks that either `--all-nodes` or a node selection was given, but not both. A blank
    /// `--node-selector` is treated as absent.
    ///
    /// Pausing brings back the flooding of ARP and NDP to every network, so it must never be
    /// applied to every node by accident.
    pub(crate) fn validate_pause_scope(&self, all_nodes: bool) -> Result<(), &'static str> {
        // An empty selector (from an unset shell variable, say) would match every node.
        let has_selector = self
            .node_selector
            .as_ref()
            .is_some_and(|labels| !labels.trim().is_empty());
        let has_selection = has_selector || !self.nodes.is_empty();
        match (all_nodes, has_selection) {
            (false, false) => {
                Err("name the nodes to pause with --node or --node-selector, or pass --all-nodes")
            }
            (true, true) => Err("--all-nodes cannot be used with --node or --node-selector"),
            _ => Ok(()),
        }
    }
}

/// The flags of kubectl that choose a cluster and a user. The struct has no `Debug`, which would
/// print the token.
#[derive(clap::Args)]
#[command(next_help_heading = "Cluster, as in kubectl")]
pub(crate) struct ClusterAccess {
    /// The kubeconfig [default: as in kubectl]
    #[arg(long, global = true, value_name = "FILE", value_parser = OsStringValueParser::new().map(PathBuf::from))]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// The kubeconfig's cluster
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// The kubeconfig's user
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// The user to impersonate
    #[arg(
        long = "as",
        global = true,
        hide_short_help = true,
        value_name = "USER"
    )]
    pub(crate) as_user: Option<String>,
    /// A group to impersonate. Repeatable
    #[arg(long, global = true, hide_short_help = true, value_name = "GROUP")]
    pub(crate) as_group: Vec<String>,
    /// The UID to impersonate
    #[arg(long, global = true, hide_short_help = true, value_name = "UID")]
    pub(crate) as_uid: Option<String>,
    /// An extra field of the user to impersonate. Repeatable
    #[arg(long, global = true, hide_short_help = true, value_name = "KEY=VALUE")]
    pub(crate) as_user_extra: Vec<String>,
    /// The API server's URL
    #[arg(short, long, global = true, hide_short_help = true, value_name = "URL")]
    pub(crate) server: Option<String>,
    /// The name that the server's certificate must have
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,
    /// The server's CA certificate
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub(crate) certificate_authority: Option<String>,
    /// Do not verify the server's certificate
    #[arg(long, global = true, hide_short_help = true, value_name = "BOOL", action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true")]
    pub(crate) insecure_skip_tls_verify: bool,
    /// The bearer token
    #[arg(long, global = true, hide_short_help = true)]
    pub(crate) token: Option<String>,
    /// The user name for basic authentication
    #[arg(long, global = true, hide_short_help = true)]
    pub(crate) username: Option<String>,
    /// The password for basic authentication
    #[arg(long, global = true, hide_short_help = true)]
    pub(crate) password: Option<String>,
    /// The user's certificate
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub(crate) client_certificate: Option<String>,
    /// The key of the user's certificate
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub(crate) client_key: Option<String>,
}

impl ClusterAccess {
    /// Treats empty flag values as unset, like kubectl does. Unset variables in scripts produce
    /// such values.
    pub(crate) fn treat_empty_flags_as_unset(&mut self) {
        self.kubeconfig = self
            .kubeconfig
            .take()
            .filter(|path| !path.as_os_str().is_empty());
        for flag in [
            &mut self.context,
            &mut self.cluster,
            &mut self.user,
            &mut self.as_user,
            &mut self.as_uid,
            &mut self.server,
            &mut self.tls_server_name,
            &mut self.certificate_authority,
            &mut self.token,
            &mut self.username,
            &mut self.password,
            &mut self.client_certificate,
            &mut self.client_key,
        ] {
            if flag.as_deref() == Some("") {
                *flag = None;
            }
        }
    }
}

/// Returns `true` if `text` consists of up to 253 characters from `a-z0-9.-` and starts and ends
/// with a letter or digit.
///
/// This accepts all node, pod and namespace names, and anything it accepts is safe to use in a URL
/// or file name.
pub(crate) fn is_kubernetes_name(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.len() <= 253
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || ".-".contains(c))
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    if !is_kubernetes_name(text) {
        return Err("a Kubernetes name may only contain lower-case letters, digits, '-' and '.'");
    }
    Ok(text.to_owned())
}

fn parse_pod(text: &str) -> Result<String, &'static str> {
    for part in text.splitn(2, '/') {
        parse_name(part)?;
    }
    Ok(text.to_owned())
}

fn parse_address_or_mac(text: &str) -> Result<AddressOrMac, &'static str> {
    text.parse()
        .map(AddressOrMac::Address)
        .or_else(|_| text.parse::<Mac>().map(AddressOrMac::Mac))
        .map_err(|_| "this is neither an IP address nor a MAC address")
}

/// Parses a timeout. Zero means "no timeout" in kubectl, so it maps to the maximum.
fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    match parse_wait(text)? {
        Duration::ZERO => Ok(MAX_TIMEOUT),
        duration => Ok(duration),
    }
}

/// Parses a duration up to [`MAX_TIMEOUT`], treating a bare number as seconds.
fn parse_wait(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().map(Duration::from_secs).ok();
    let with_units = || Duration::try_from(text.parse::<SignedDuration>().ok()?).ok();
    match seconds.or_else(with_units) {
        Some(duration) if duration <= MAX_TIMEOUT => Ok(duration),
        _ => Err("expected a duration of at most 24h, such as 500ms, 20s or 1m30s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_accepts_kubectl_syntax_up_to_limit() {
        for (text, ms) in [
            ("500ms", 500),
            ("7", 7_000),
            ("1m30s", 90_000),
            ("0", 86_400_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)));
        }
        for text in ["", "-1s", "s", "1d", "25h", "18446744073709551615h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn short_help_fits_on_two_80x24_screens() {
        use clap::CommandFactory as _;
        let command = Args::command().term_width(80);
        let names = command.get_subcommands().map(clap::Command::get_name);
        // `-h` in place of a subcommand prints the top-level help.
        for name in names.chain(["-h"]) {
            let help = command.clone().try_get_matches_from(["", name, "-h"]);
            let help = help.unwrap_err().to_string();
            assert!(help.lines().count() <= 48, "{help}");
        }
    }

    #[test]
    fn pod_parser_rejects_paths_and_flags() {
        assert!(parse_pod("shop/web-0").is_ok() && parse_pod("web-0").is_ok());
        for text in ["", "a/", "/a", "a/b/c", "../a", "a/..", "--help", "a?b"] {
            assert!(parse_pod(text).is_err(), "{text}");
        }
    }
}
