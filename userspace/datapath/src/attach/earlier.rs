//! Finds the link or filter that an earlier process left on an interface.

use aya::programs::TcAttachType;

use crate::{
    error::{DatapathError, cannot},
    links::{self, Pinned},
    netlink::filter,
    pins::Pins,
};

/// What an earlier process left attached to an interface, for one direction.
pub(super) struct Earlier {
    pub(super) link: Option<Pinned>,
    pub(super) has_filter: bool,
}

impl Earlier {
    pub(super) fn find(
        interface_index: u32,
        pins: &Pins,
        others: &[Pins],
        way: TcAttachType,
    ) -> Result<Self, DatapathError> {
        let mut link = None;
        for path in [pins].into_iter().chain(others).map(|pins| pins.link(way)) {
            let opened = links::open(&path).map_err(cannot(format!("use {}", path.display())))?;
            let Some(found) = opened else { continue };
            if found.is_on(interface_index) {
                link.get_or_insert(found);
            } else if let Some(interface_index) = found.interface_index {
                return Err(DatapathError::AttachedElsewhere {
                    path,
                    interface_index,
                });
            }
            // Otherwise the interface of a former link is gone; its pin gives way to the new one.
        }
        let program =
            filter::program_id(interface_index, way).map_err(cannot("list the tc filters"))?;
        Ok(Self {
            link,
            has_filter: program.is_some(),
        })
    }
}
