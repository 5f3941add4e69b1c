//! Removes an attachment with its pins.

use std::path::Path;

use aya::programs::TcAttachType;
use nix::net::if_::if_nametoindex;

use super::{
    error::{DatapathError, cannot, cannot_list},
    links,
    netlink::filter,
    owners,
    pins::{Pins, TC_HOOKS},
    renamed,
};

/// Detaches our program from an interface, and removes its pins and counters. Returns whether anything was
/// there. The interface may be gone already. The attachment may be of another ABI version.
///
/// The clsact qdisc stays: others may use it.
///
/// # Errors
/// If the process lacks a permission, a pin or filter cannot be removed, or another process holds the link open, so
/// that the program stays attached. After a failed removal, the other parts are still removed; the first error is
/// returned.
pub fn detach(interface: &str, bpffs: &Path) -> Result<bool, DatapathError> {
    crate::requirements::check_capabilities()?;
    let interface_index = if_nametoindex(interface).ok();
    let filters = interface_index
        .into_iter()
        .flat_map(|index| TC_HOOKS.map(|way| detach_filter(interface, index, way)));
    let mut parts: Vec<_> = filters.collect();
    let mut links = Vec::new();
    let lock = renamed::lock(bpffs);
    match owners::of_interface(bpffs, interface, |_| true) {
        Ok(all) => {
            for pins in all {
                let open = |way| links::open(&pins.link(way)).ok().flatten();
                links.extend(TC_HOOKS.into_iter().filter_map(open));
                parts.push(pins.remove_all());
            }
        }
        Err(error) => parts.push(Err(cannot_list(bpffs)(error))),
    }
    drop(lock);
    if let Some(interface_index) = interface_index {
        for link in links {
            parts.push(if link.wait_until_gone(interface_index) {
                Ok(true)
            } else {
                Err(DatapathError::Held {
                    interface: interface.to_owned(),
                })
            });
        }
    }
    Pins::new(bpffs, interface).remove_empty_directories();
    let mut found = false;
    let mut failed = None;
    for part in parts {
        match part {
            Ok(was_there) => found |= was_there,
            Err(error) if failed.is_none() => failed = Some(error),
            Err(error) => {
                tracing::warn!(%error, "another part of the attachment could not be removed")
            }
        }
    }
    failed.map_or(Ok(found), Err)
}

fn detach_filter(
    interface: &str,
    interface_index: u32,
    way: TcAttachType,
) -> Result<bool, DatapathError> {
    let ours = filter::program_id(interface_index, way).map_err(cannot("list the tc filters"))?;
    if ours.is_some() {
        filter::remove(interface, way)
            .map_err(cannot(format!("remove the tc filter of {interface}")))?;
    }
    Ok(ours.is_some())
}
