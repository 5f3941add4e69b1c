//! Uses sysfs to determine whether an interface is an embedded switch port.

use std::path::Path;

use neighsteer_common::plain_file;
use neighsteer_ovn::model::representor::{PortLookup, SwitchPort, is_interface_name};
use nix::errno::Errno;

#[cfg(test)]
mod tests;

/// The size limit of an attribute. Switch IDs (`MAX_PHYS_ITEM_ID_LEN`, as hex) and port names
/// (`IFNAMSIZ`) are shorter.
const MAX_ATTRIBUTE_BYTES: u64 = 128;

/// Reads an interface's `phys_switch_id` and `phys_port_name` under `root` (normally `/sys`).
/// Returns `Ok(None)` if the interface no longer exists or is not a switch port. Missing or
/// unsupported attributes are not treated as errors.
///
/// # Errors
/// If an attribute is unreadable or invalid, or `root` is not a sysfs.
pub(crate) fn read(root: &Path, interface: &str) -> PortLookup {
    if !is_interface_name(interface) {
        return Ok(None);
    }
    let interfaces = root.join("class/net");
    let attribute = |name| attribute(&interfaces.join(interface).join(name));
    let switch = attribute("phys_switch_id")?;
    let port = if switch.is_some() {
        attribute("phys_port_name")?
    } else {
        None
    };
    let found = SwitchPort::parse(interface, switch.as_deref(), port.as_deref())?;
    if found.is_none() && !interfaces.is_dir() {
        let root = root.display();
        return Err(format!(
            "{root} is not a sysfs: mount it there, or set --sysfs"
        ));
    }
    Ok(found)
}

/// Reads and trims an attribute. Returns `None` if it is missing or empty.
fn attribute(file: &Path) -> Result<Option<String>, String> {
    // These errors mean that the interface is gone, or that its driver has no such attribute.
    let absent_errors = [
        Errno::ENOENT,
        Errno::ENOTDIR,
        Errno::EOPNOTSUPP,
        Errno::ENODEV,
        Errno::EINVAL,
    ];
    let means_absent = |errno| absent_errors.contains(&Errno::from_raw(errno));
    let text = match plain_file::read_text(file, MAX_ATTRIBUTE_BYTES) {
        Ok(text) => text,
        Err(error) if error.raw_os_error().is_some_and(means_absent) => return Ok(None),
        Err(error) => return Err(format!("{} cannot be read: {error}", file.display())),
    };
    match text.trim() {
        "" => Ok(None),
        name if name.contains(char::is_control) => {
            Err(format!("{} does not contain a valid name", file.display()))
        }
        name => Ok(Some(name.to_owned())),
    }
}
