//! Configures and starts a lab.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use super::Lab;
use super::directory::{Datapath, Directory, State, this_process};
use super::error::{LabError, Result};
use super::flows::FlowSet;
use super::network::Network;
use super::programs::OvnVersion;
use super::release::Release;

/// The configuration of a lab that has not started yet.
#[derive(Debug, Clone)]
pub struct Builder {
    udns: u16,
    pods: BTreeSet<Network>,
    age_threshold: u32,
    ipv6: bool,
    flows: FlowSet,
    version: Option<OvnVersion>,
    datapath: Datapath,
    masquerade: bool,
    meter: bool,
    manager: bool,
    switch_user: Option<u32>,
    release: Release,
    vlan: Option<u16>,
    shuffle: bool,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            udns: 3,
            pods: BTreeSet::new(),
            age_threshold: 300,
            ipv6: true,
            flows: FlowSet::Legacy,
            version: None,
            datapath: Datapath::default(),
            masquerade: true,
            meter: true,
            manager: true,
            switch_user: None,
            release: Release::V1_4,
            vlan: None,
            shuffle: true,
        }
    }
}

impl Builder {
    /// Sets the number of primary UDNs, not counting the default network. Defaults to 3.
    #[must_use]
    pub fn udns(mut self, udns: u16) -> Self {
        self.udns = udns;
        self
    }

    /// Creates a pod on each of the given networks, where 0 is the default network. By default
    /// there are no pods.
    #[must_use]
    pub fn pods_on_networks(mut self, networks: impl IntoIterator<Item = u16>) -> Self {
        self.pods = networks.into_iter().map(Network).collect();
        self
    }

    /// Sets `mac_binding_age_threshold` on the routers, in seconds. Defaults to 300, matching
    /// upstream.
    #[must_use]
    pub fn age_threshold(mut self, seconds: u32) -> Self {
        self.age_threshold = seconds;
        self
    }

    /// Sets whether routers and pods have IPv6 addresses. Enabled by default.
    #[must_use]
    pub fn ipv6(mut self, ipv6: bool) -> Self {
        self.ipv6 = ipv6;
        self
    }

    /// Sets the initial flows on the external bridge. Defaults to [`FlowSet::Legacy`].
    #[must_use]
    pub fn flows(mut self, flows: FlowSet) -> Self {
        self.flows = flows;
        self
    }

    /// Selects the Open vSwitch and OVN versions. Defaults to `NEIGHSTEER_LAB_OVN`, or 25.03 if
    /// that is unset.
    #[must_use]
    pub fn version(mut self, version: OvnVersion) -> Self {
        self.version = Some(version);
        self
    }

    /// Sets whether to configure the masquerade subnets: a route and static bindings on each
    /// router, and addresses and permanent neighbour entries on the host. Enabled by default.
    #[must_use]
    pub fn masquerade(mut self, masquerade: bool) -> Self {
        self.masquerade = masquerade;
        self
    }

    /// Sets whether to apply the OVN-Kubernetes control-plane policy, a limit of 25 ARP packet-ins
    /// per second shared by all routers. Enabled by default.
    #[must_use]
    pub fn meter(mut self, meter: bool) -> Self {
        self.meter = meter;
        self
    }

    /// Sets whether to run the manager, which reinstalls the flows from the last [`Lab::set_flows`]
    /// call every 15 s, like `ovnkube-node`. Enabled by default. Disable it in tests that count
    /// writes or inspect flows that no agent restores.
    #[must_use]
    pub fn run_manager(mut self, manager: bool) -> Self {
        self.manager = manager;
        self
    }

    /// Selects which OVN-Kubernetes release the external bridge is modelled on. Defaults to
    /// [`Release::V1_4`].
    #[must_use]
    pub fn release(mut self, release: Release) -> Self {
        self.release = release;
        self
    }

    /// Sets the gateway VLAN (default: none). Frames are tagged on the uplink, and untagged at the
    /// external host.
    #[must_use]
    pub fn vlan(mut self, vlan: u16) -> Self {
        self.vlan = Some(vlan);
        self
    }

    /// Sets whether the flow that copies frames to every router lists their ports in random order,
    /// rather than by network ID. Enabled by default.
    #[must_use]
    pub fn shuffle(mut self, shuffle: bool) -> Self {
        self.shuffle = shuffle;
        self
    }

    /// Uses the kernel datapath, which needs the openvswitch module (default: userspace datapath).
    #[must_use]
    pub fn kernel_datapath(mut self) -> Self {
        self.datapath = Datapath::Kernel;
        self
    }

    /// Runs ovs-vswitchd and its database server as this user, who then owns their sockets
    /// (default: root).
    #[must_use]
    pub fn switch_user(mut self, user: u32) -> Self {
        self.switch_user = Some(user);
        self
    }

    /// Starts the lab and waits for OVN to install its configuration.
    ///
    /// # Errors
    /// If the caller is not root, a program is missing or a daemon fails to start. The partially
    /// started lab is cleaned up.
    pub fn start(self) -> Result<Lab> {
        if !nix::unistd::geteuid().is_root() {
            return Err(LabError::NotRoot);
        }
        let version = match self.version {
            Some(version) => version,
            None => OvnVersion::from_env()?,
        };
        let programs = version.programs()?;

        let (directory, state) = Directory::create(|id| State {
            id: id.to_owned(),
            owner: this_process(),
            udns: self.udns,
            pods: self.pods.iter().map(|network| network.0).collect(),
            ipv6: self.ipv6,
            age_threshold: self.age_threshold,
            ovn: version,
            datapath: self.datapath,
            masquerade: self.masquerade,
            switch_user: self.switch_user,
            release: self.release,
            vlan: self.vlan,
            // All labs share one seed, so that identically configured labs use the same order.
            shuffle: self
                .shuffle
                .then(|| crate::seed::from_env().unwrap_or_default()),
        })?;

        let mut lab = Lab {
            programs,
            state,
            node: directory.namespace("node"),
            external: directory.namespace("ext"),
            networks: (0..=self.udns).map(Network).collect(),
            directory,
            daemons: BTreeMap::new(),
            manager: None,
            databases: Mutex::new(BTreeMap::new()),
            secondaries: Vec::new(),
        };
        lab.bring_up(&self.pods, self.flows, self.meter)?;
        if self.manager {
            lab.start_manager()?;
        }
        Ok(lab)
    }
}
