//! Finds the link or filter that an earlier process left on an interface.

use aya::programs::TcAttachType;

use crate::{
    error::{DatapathError, cannot},
    links::{self, OpenLink},
    netlink::filter,
    pins::Pins,
};

/// An attachment left behind by a previous process, for one direction.
pub(super) struct EarlierAttachment {
    pub(super) link: Option<OpenLink>,
    pub(super) has_filter: bool,
}

impl EarlierAttachment {
    pub(super) fn find(
        interface_index: u32,
        pins: &Pins,
        other_version_pins: &[Pins],
        attach_type: TcAttachType,
    ) -> Result<Self, DatapathError> {
        let mut link = None;
        for path in [pins]
            .into_iter()
            .chain(other_version_pins)
            .map(|pins| pins.link(attach_type))
        {
            let opened = links::open(&path).map_err(cannot(format!("use {}", path.display())))?;
            let Some(found) = opened else { continue };
            if found.is_attached_to(interface_index) {
                link.get_or_insert(found);
            } else if let Some(interface_index) = found.interface_index {
                return Err(DatapathError::AttachedElsewhere {
                    path,
                    interface_index,
                });
            }
            // Otherwise the link's interface was deleted, and the new link will replace the pin.
        }
        let program = filter::program_id(interface_index, attach_type)
            .map_err(cannot("list the tc filters"))?;
        Ok(Self {
            link,
            has_filter: program.is_some(),
        })
    }
}
