//! The incident of a node that answers at another MAC than its Node object has.

use super::{Cause, Diagnosis};
use crate::mirroring::statics::Failover;

impl From<Failover> for Diagnosis {
    fn from(
        Failover {
            bridge,
            ip,
            node,
            wire,
        }: Failover,
    ) -> Self {
        Self {
            cause: Cause::OldMac,
            bridge: Some(bridge),
            subject: ip.to_string(),
            what: format!("{ip} answers at {wire}, and not at {node}, which its Node object has"),
            effect: format!("its static rows have {wire} until {node} answers again or the object changes"),
            advice: "restart ovnkube-node on that node, which writes k8s.ovn.org/l3-gateway-config; if the node is down, another host has taken its address".to_owned(),
        }
    }
}
