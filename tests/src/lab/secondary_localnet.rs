//! Derives the OVN switch and port names for a secondary localnet network.

/// A secondary localnet network, identified by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecondaryLocalnet {
    pub(crate) name: String,
}

impl SecondaryLocalnet {
    /// Returns the network's name.
    #[must_use]
    pub fn network(&self) -> String {
        format!("cluster_udn_{}", self.name)
    }

    pub(super) fn prefix(&self) -> String {
        self.network().replace(['-', '/'], ".") + "_"
    }

    pub(super) fn switch(&self) -> String {
        format!("{}ovn_localnet_switch", self.prefix())
    }

    /// Returns the localnet port.
    #[must_use]
    pub(crate) fn localnet_port(&self) -> String {
        format!("{}ovn_localnet_port", self.prefix())
    }

    /// Returns the patch port on the external bridge.
    #[must_use]
    pub fn patch_port(&self) -> String {
        format!("patch-{}-to-br-int", self.localnet_port())
    }

    pub(crate) fn pod_port(&self) -> String {
        format!("{}lab_pod", self.prefix())
    }
}
