//! Runs Open vSwitch with the kernel datapath in the calling thread's network namespace.

use std::fmt::Write as _;

use crate::dummy_switch::{DummySwitch, DummySwitchError};

/// An ovsdb-server and ovs-vswitchd pair. Both are killed on drop, but the datapath remains until
/// the namespace is destroyed.
#[derive(Debug)]
pub struct KernelSwitch(DummySwitch);

impl KernelSwitch {
    /// Starts both daemons, configured to parse two VLAN tags as they would under ovn-controller.
    ///
    /// `settings` are extra values for the Open_vSwitch table, such as
    /// `other_config:hw-offload=true`. They are passed here because ovs-vswitchd only reads some of
    /// them at startup.
    ///
    /// # Errors
    /// If a daemon does not start.
    pub fn start(settings: &[&str]) -> Result<Self, DummySwitchError> {
        let vlan_limit = ["other_config:vlan-limit=0"];
        let settings: Vec<&str> = vlan_limit.iter().chain(settings).copied().collect();
        DummySwitch::start_on_system(&settings).map(Self)
    }

    /// Returns a handle to the daemons.
    #[must_use]
    pub fn daemons(&self) -> &DummySwitch {
        &self.0
    }

    /// Returns a mutable handle for killing or restarting the daemons.
    pub fn daemons_mut(&mut self) -> &mut DummySwitch {
        &mut self.0
    }

    /// Adds a standalone (MAC-learning) bridge with the given MAC and attaches existing interfaces
    /// to it.
    ///
    /// # Errors
    /// If ovs-vsctl fails.
    pub fn add_bridge(
        &self,
        bridge: &str,
        mac: &str,
        interfaces: &[&str],
    ) -> Result<(), DummySwitchError> {
        let mut command = format!(
            "add-br {bridge} -- set bridge {bridge} datapath_type=system fail_mode=standalone \
             other_config:hwaddr=\"{mac}\""
        );
        for interface in interfaces {
            let _ = write!(command, " -- add-port {bridge} {interface}");
        }
        self.vsctl(&command)
    }

    /// Connects two bridges with one pair of patch ports for each pair of names in `pairs`.
    ///
    /// # Errors
    /// If ovs-vsctl fails.
    pub fn add_patches(
        &self,
        bridges: [&str; 2],
        pairs: &[(String, String)],
    ) -> Result<(), DummySwitchError> {
        let [first_bridge, second_bridge] = bridges;
        let mut command = String::new();
        for (first, second) in pairs {
            for (bridge, port, peer) in [
                (first_bridge, first, second),
                (second_bridge, second, first),
            ] {
                let _ = write!(
                    command,
                    " -- add-port {bridge} {port} \
                     -- set interface {port} type=patch options:peer={peer}"
                );
            }
        }
        self.vsctl(&command)
    }

    fn vsctl(&self, command: &str) -> Result<(), DummySwitchError> {
        let arguments: Vec<&str> = command.split_whitespace().collect();
        self.0.vsctl(&arguments).map(drop)
    }
}
