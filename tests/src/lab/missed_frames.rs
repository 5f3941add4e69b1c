//! Keeps an announcement from chosen routers, and reads what the host has learnt from it.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::{
    Lab,
    command::run,
    daemon::Daemon,
    error::Result,
    network::{BRIDGE, Network},
};

const COOKIE: &str = "cookie=0x6d697373";
const MULTICAST: &str = "dl_dst=01:00:00:00:00:00/01:00:00:00:00:00";

impl Lab {
    /// Runs `work` while these networks' routers get no broadcast or multicast from the external
    /// bridge. OVN's meter and the resubmit limit have that effect too, but on routers that differ
    /// from run to run.
    ///
    /// # Errors
    /// If a port is missing, or Open vSwitch rejects a flow.
    pub(crate) fn while_routers_miss_broadcasts<T>(
        &self,
        networks: impl IntoIterator<Item = Network>,
        work: impl FnOnce() -> T,
    ) -> Result<T> {
        for network in networks {
            let port = self.ofport(&format!("patch-br-int-to-{}", network.localnet_port()))?;
            let flow = format!("{COOKIE},priority=1000,in_port={port},{MULTICAST},actions=drop");
            self.ofctl_on("br-int", &["add-flow"], &[&flow])?;
        }
        self.wait_for_revalidation()?;
        let result = work();
        self.ofctl_on("br-int", &["del-flows"], &[&format!("{COOKIE}/-1")])?;
        self.wait_for_revalidation()?;
        Ok(result)
    }

    /// Waits for two rounds, because the first may have begun before the flows changed.
    fn wait_for_revalidation(&self) -> Result<()> {
        (0..2).try_for_each(|_| {
            self.appctl(Daemon::Vswitchd, &["revalidator/wait"])
                .map(drop)
        })
    }

    /// Returns the MAC in the host's neighbour entry for `ip` on the external bridge.
    ///
    /// # Errors
    /// If `ip neigh` fails.
    pub(crate) fn host_neighbour(&self, ip: IpAddr) -> Result<Option<Mac>> {
        let mut command = self.node.command("ip");
        let entry = run(command.args(["neigh", "show", &ip.to_string(), "dev", BRIDGE]))?;
        let mut words = entry
            .split_whitespace()
            .skip_while(|word| *word != "lladdr");
        Ok(words.nth(1).and_then(|mac| mac.parse().ok()))
    }
}
