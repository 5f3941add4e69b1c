//! The routers' rows for an address, as redirects need them.

use std::net::IpAddr;

use super::Mirror;
use crate::steering::redirect::Bindings;

impl Mirror {
    /// The MACs that the source and the followers have for a neighbour.
    #[must_use]
    pub fn bindings(&self, ip: IpAddr) -> Bindings {
        let source = self.table.source_binding(ip).map(|binding| binding.mac);
        // Nearly every row has the source's MAC, and needs no lookup.
        let others = self.table.rows_for(ip).filter(|(_, mac)| *mac != source);
        let others = others.filter(|(slot, _)| self.group.followers.contains_key(slot));
        Bindings {
            source,
            macs: others.filter_map(|(_, mac)| mac).chain(source).collect(),
            is_static: false,
        }
    }
}
