//! Leaves out of counting the uplinks whose tc block is shared, as a Linux bond's is with
//! `hw-offload`. Without TCX, a filter there would sit among the offloaded flows of all members.

use std::collections::BTreeSet;

use super::{Topology, UplinkPath, bridge_ports::BridgeView};
use crate::model::rows::Rows;

impl Topology {
    /// Marks each uplink that has one of these `interfaces` as not counted, while `hw-offload` is on.
    pub fn exclude_shared_blocks(&mut self, rows: &Rows, interfaces: &BTreeSet<String>) {
        if !self.hardware_offload {
            return;
        }
        for group in &mut self.groups {
            if !group
                .counted_interfaces()
                .any(|name| interfaces.contains(&**name))
            {
                continue;
            }
            let path = group.uplink_path.take().or_else(|| {
                let bridge = rows.bridges.values().find(|row| row.name == group.bridge)?;
                let view = BridgeView::new(rows, bridge);
                let (port, members) = view.port(view.non_ovn_port(group.uplink.ofport)?)?;
                Some(UplinkPath::from_port(port, members))
            });
            group.uplink_path = path.map(|path| UplinkPath {
                not_counted: Some(UplinkPath::SHARED_BLOCK.to_owned()),
                ..path
            });
        }
    }
}
