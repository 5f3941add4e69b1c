//! The problem that a bridge's own port has another MAC than its gateway routers.

use super::BridgeGroup;

impl BridgeGroup {
    /// If the bridge's own port has another MAC than the gateway routers: a description of that problem, and its fix.
    #[must_use]
    pub fn mac_trouble(&self) -> Option<(String, String)> {
        let other = self.other_mac?;
        let routers = self.bridge_mac;
        let found = format!(
            "its own port has the MAC {other}, its gateway routers still have {routers}: hosts \
             outside learn both for the node's address, but {other} reaches only the host, and \
             {routers} only the pods"
        );
        let advice = format!(
            "restart ovnkube-node, which gives the routers the bridge's address, or give the \
             bridge {routers} back by other_config:hwaddr"
        );
        Some((found, advice))
    }
}
