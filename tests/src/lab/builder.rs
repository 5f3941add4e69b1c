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
            release: Release::Master,
            vlan: None,
            shuffle: true,
        }
    }
}

impl Builder {
    /// Sets the number of primary UDNs besides the default network (default 3).
    #[must_use]
    pub fn udns(mut self, udns: u16) -> Self {
        self.udns = udns;
        self
    }

    /// Sets the networks that get a pod; 0 is the default network (default: none).
    #[must_use]
    pub fn pods(mut self, networks: impl IntoIterator<Item = u16>) -> Self {
        self.pods = networks.into_iter().map(Network).collect();
        self
    }

    /// Sets `mac_binding_age_threshold` of the routers in seconds (default 300, as upstream).
    #[must_use]
    pub fn age_threshold(mut self, seconds: u32) -> Self {
        self.age_threshold = seconds;
        self
    }

    /// Sets whether routers and pods have IPv6 addresses (default yes).
    #[must_use]
    pub fn ipv6(mut self, ipv6: bool) -> Self {
        self.ipv6 = ipv6;
        self
    }

    /// Sets the flows on the external bridge to begin with (default [`FlowSet::Legacy`]).
    #[must_use]
    pub fn flows(mut self, flows: FlowSet) -> Self {
        self.flows = flows;
        self
    }

    /// Sets the versions of Open vSwitch and OVN (default: what `NEIGHSTEER_LAB_OVN` names, or else
    /// 25.03).
    #[must_use]
    pub fn version(mut self, version: OvnVersion) -> Self {
        self.version = Some(version);
        self
    }

    /// Sets whether routers have the masquerade route with its static bindings, and the host its masquerade addresses and
    /// permanent entries (default yes).
    #[must_use]
    pub fn masquerade(mut self, masquerade: bool) -> Self {
        self.masquerade = masquerade;
        self
    }

    /// Sets whether the routers share OVN-Kubernetes' control-plane policy: 25 ARP packet-ins a second (default yes).
    #[must_use]
    pub fn meter(mut self, meter: bool) -> Self {
        self.meter = meter;
        self
    }

    /// Sets whether the bridge's flows are replaced every 15 s by those of the last [`Lab::set_flows`] (default yes).
    #[must_use]
    pub fn manager(mut self, manager: bool) -> Self {
        self.manager = manager;
        self
    }

    /// Sets the release of OVN-Kubernetes whose external bridge the lab has (default v1.4).
    #[must_use]
    pub fn release(mut self, release: Release) -> Self {
        self.release = release;
        self
    }

    /// Sets the gateway VLAN (default: none). Frames are tagged on the uplink, and untagged at the external host.
    #[must_use]
    pub fn vlan(mut self, vlan: u16) -> Self {
        self.vlan = Some(vlan);
        self
    }

    /// Sets whether the fan-out has its ports in a random order, and not by the networks' IDs (default yes).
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

    /// Runs ovs-vswitchd and its database server as this user, who then owns their sockets (default: root).
    #[must_use]
    pub fn switch_user(mut self, user: u32) -> Self {
        self.switch_user = Some(user);
        self
    }

    /// Brings the lab up; returns once OVN has installed everything.
    ///
    /// # Errors
    /// If not root, or a program is missing, or a daemon does not come up. Nothing stays behind.
    pub fn start(self) -> Result<Lab> {
        if !nix::unistd::geteuid().is_root() {
            return Err(LabError::NotRoot);
        }
        let version = match self.version {
            Some(version) => version,
            None => OvnVersion::of_environment()?,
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
            // One seed for all labs, so that twin labs have the same order.
            shuffle: self
                .shuffle
                .then(|| crate::seed::given().unwrap_or_default()),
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
