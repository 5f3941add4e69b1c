//! Detaches the eBPF program from an interface and cleans up its pins.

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

/// Detaches our program and removes its pins and counters. Returns `true` if there was anything to
/// remove. Works for any ABI version, even if the interface no longer exists.
///
/// The clsact qdisc is left in place, since other programs may be using it.
///
/// # Errors
/// If permission is denied, a pin or filter cannot be removed, or another process keeps the program
/// attached by holding its link open. Cleanup continues after a failure, and the first error is
/// returned.
pub fn detach(interface: &str, bpffs: &Path) -> Result<bool, DatapathError> {
    crate::requirements::check_capabilities()?;
    let interface_index = if_nametoindex(interface).ok();
    // One result for each cleanup step: whether it removed anything.
    let mut results = Vec::new();
    if let Some(index) = interface_index {
        for attach_type in TC_HOOKS {
            results.push(detach_filter(interface, index, attach_type));
        }
    }

    // Open the links before unpinning them, so that we can wait for them to detach.
    let mut links = Vec::new();
    let any_abi_version = |_: &str| true;
    let lock = renamed::lock(bpffs);
    match owners::pins_of_interface(bpffs, interface, any_abi_version) {
        Ok(directories) => {
            for pins in directories {
                let open = |attach_type| links::open(&pins.link(attach_type)).ok().flatten();
                links.extend(TC_HOOKS.into_iter().filter_map(open));
                results.push(pins.remove_all());
            }
        }
        Err(error) => results.push(Err(cannot_list(bpffs)(error))),
    }
    drop(lock);

    if let Some(interface_index) = interface_index {
        for link in links {
            results.push(if link.wait_until_detached(interface_index) {
                Ok(true)
            } else {
                Err(DatapathError::Held {
                    interface: interface.to_owned(),
                })
            });
        }
    }
    Pins::new(bpffs, interface).remove_empty_directories();
    combine_results(results)
}

/// Returns the first error and logs the others. If there are none, returns whether any cleanup step
/// removed something.
fn combine_results(results: Vec<Result<bool, DatapathError>>) -> Result<bool, DatapathError> {
    let mut removed_any = false;
    let mut first_error = None;
    for result in results {
        match result {
            Ok(was_removed) => removed_any |= was_removed,
            Err(error) if first_error.is_none() => first_error = Some(error),
            Err(error) => {
                tracing::warn!(%error, "another cleanup step also failed while detaching")
            }
        }
    }
    match first_error {
        Some(error) => Err(error),
        None => Ok(removed_any),
    }
}

fn detach_filter(
    interface: &str,
    interface_index: u32,
    attach_type: TcAttachType,
) -> Result<bool, DatapathError> {
    let program_id =
        filter::program_id(interface_index, attach_type).map_err(cannot("list the tc filters"))?;
    if program_id.is_some() {
        filter::remove(interface, attach_type)
            .map_err(cannot(format!("remove the tc filter of {interface}")))?;
    }
    Ok(program_id.is_some())
}
