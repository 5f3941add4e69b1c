//! Command-line flags for locating the databases, ovs-vswitchd and the agent's state directory.

use std::{path::PathBuf, time::Duration};

use anyhow::bail;
use neighsteer_ovsdb::{remote::Remote, tls::TlsFiles};

use super::host::HostArgs;
use crate::agent::config::{Connection, with_alternative_sockets};

/// A list parsed from a single flag value. The alias hides the `Vec` from clap, which would
/// otherwise make the flag repeatable.
type List<T> = Vec<T>;

/// The flags for connecting to the three databases and to ovs-vswitchd.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Connections")]
pub(crate) struct ConnectionArgs {
    /// The Open_vSwitch database: `unix:<path>`, `tcp:<host>:<port>` or `ssl:<host>:<port>`.
    /// Separate cluster members with commas
    #[arg(
        long,
        value_name = "REMOTE",
        default_value = "unix:/var/run/openvswitch/db.sock",
        value_parser = Remote::parse_list,
        env = "NEIGHSTEER_OVS_DB"
    )]
    ovs_db: List<Remote>,
    /// OVN's northbound database. A socket in /var/run/ovn is also looked for in --ovs-rundir and
    /// /var/run/ovn-ic
    #[arg(
        long,
        value_name = "REMOTE",
        default_value = "unix:/var/run/ovn/ovnnb_db.sock",
        value_parser = Remote::parse_list,
        env = "NEIGHSTEER_OVN_NB"
    )]
    ovn_nb: List<Remote>,
    /// OVN's southbound database [default: external_ids:ovn-remote of the Open_vSwitch table]
    #[arg(long, value_name = "REMOTE", value_parser = Remote::parse_list, env = "NEIGHSTEER_OVN_SB")]
    ovn_sb: Option<List<Remote>>,
    /// The run directory of ovs-vswitchd, with its control socket and `<bridge>.mgmt`
    #[arg(
        long,
        value_name = "DIRECTORY",
        default_value = "/var/run/openvswitch",
        env = "NEIGHSTEER_OVS_RUNDIR"
    )]
    pub(crate) ovs_rundir: PathBuf,
    /// The private key for `ssl:` remotes, as an unencrypted PEM file
    #[arg(long, value_name = "FILE", env = "NEIGHSTEER_PRIVATE_KEY")]
    private_key: Option<PathBuf>,
    /// The certificate for `ssl:` remotes in PEM format, followed by its intermediate certificates
    #[arg(long, value_name = "FILE", env = "NEIGHSTEER_CERTIFICATE")]
    certificate: Option<PathBuf>,
    /// The CA certificates for `ssl:` remotes in PEM format
    #[arg(long, value_name = "FILE", env = "NEIGHSTEER_CA_CERT")]
    ca_cert: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) host: HostArgs,
}

impl ConnectionArgs {
    /// Validates the flags and builds the connection settings. `startup_timeout` is how long to
    /// wait for each database at startup.
    pub(crate) fn parse(&self, startup_timeout: Duration) -> anyhow::Result<Connection> {
        let tls = match (&self.private_key, &self.certificate, &self.ca_cert) {
            (Some(private_key), Some(certificate), Some(ca_cert)) => Some(TlsFiles {
                private_key: private_key.clone(),
                certificate: certificate.clone(),
                ca_cert: ca_cert.clone(),
            }),
            (None, None, None) => None,
            _ => bail!("use --private-key, --certificate and --ca-cert together"),
        };
        let southbound = self.ovn_sb.iter().flatten();
        let mut remotes = self.ovs_db.iter().chain(&self.ovn_nb).chain(southbound);
        let lacks_tls_files = |remote: &&Remote| remote.is_tls() && tls.is_none();
        if let Some(remote) = remotes.find(lacks_tls_files) {
            bail!("{remote} needs --private-key, --certificate and --ca-cert");
        }
        Ok(Connection {
            ovs: self.ovs_db.clone(),
            northbound: with_alternative_sockets(self.ovn_nb.clone(), &self.ovs_rundir),
            southbound: self.ovn_sb.clone(),
            ovs_run_directory: self.ovs_rundir.clone(),
            tls,
            host: self.host.config()?,
            startup_timeout,
        })
    }
}

/// The flag `--state-dir`, by which commands also find the running agent.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StateArgs {
    /// The agent's directory for its state file, lock and control socket
    #[arg(
        long,
        value_name = "DIRECTORY",
        default_value = "/run/neighsteer",
        env = "NEIGHSTEER_STATE_DIR"
    )]
    pub(crate) state_dir: PathBuf,
}
