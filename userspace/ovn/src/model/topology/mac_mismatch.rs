//! Reports a MAC mismatch between a bridge's local port and its gateway routers.

use super::BridgeGroup;

impl BridgeGroup {
    /// Returns a description and a suggested fix if the local port and the gateway routers use
    /// different MACs.
    #[must_use]
    pub fn mac_trouble(&self) -> Option<(String, String)> {
        let other = self.other_mac?;
        let routers = self.bridge_mac;
        let description = format!(
            "its own port has the MAC {other}, its gateway routers still have {routers}: external \
             hosts learn both for the node's address, but {other} reaches only the host, and \
             {routers} only the pods"
        );
        let advice = format!(
            "restart ovnkube-node, which gives the routers the bridge's address, or give the \
             bridge the MAC {routers} again by setting other_config:hwaddr"
        );
        Some((description, advice))
    }
}
