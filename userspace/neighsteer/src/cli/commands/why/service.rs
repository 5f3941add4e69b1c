//! Checks whether a load balancer answers ARP or NDP for a Service's address in the node's subnet.
//! Pods do not depend on that, because OVN translates the address, but external clients do.

use neighsteer_diagnosis::why::{Check, OnWire, Part};
use neighsteer_ovn::model::gateway::{Gateway, Role};

use super::examiner::Examiner;

/// Probes the address in question. Returns no checks if no other host could answer for it.
pub(super) async fn checks(examiner: &Examiner<'_>) -> anyhow::Result<Vec<Check>> {
    let Examiner {
        query,
        group,
        data_source,
        ..
    } = *examiner;
    let address = query.address;
    // The routers of every node list the address among their NAT addresses, so leave those out.
    let gateway = &Gateway::for_group(group).with_host_addresses(examiner.gateway.host_addresses());
    if query.passive || data_source.bundle().is_some() || gateway.role(address) != Role::Neighbor {
        return Ok(Vec::new());
    }

    let examiner = Examiner {
        gateway,
        ..*examiner
    };
    let result = examiner.probe_if_allowed(address, None).await?;
    let mut checks = vec![if result.wire == OnWire::Probed(Vec::new()) {
        Part::Wire.unknown(
            format!(
                "no other host answers for {address}: clients in this subnet reach the Service \
                 only if this node answers for it"
            ),
            "run this command on a second node; if no host answers there either, check the load \
             balancer, such as MetalLB's speakers and its L2Advertisement",
        )
    } else {
        result.wire.check(group, gateway, address)
    }];
    checks.extend(result.unasked_hosts);
    Ok(checks)
}
