//! Opens pinned BPF links, determines which interface they are attached to, and waits for them to
//! detach.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use aya::programs::{
    SchedClassifier, TcAttachType,
    links::{FdLink, LinkError, LinkType, PinnedLink},
};
use nix::{errno::Errno, net::if_::if_indextoname};

use super::{error::errno_of, netlink, pins::Pins};

/// How long to wait for the kernel to detach a program. It usually takes milliseconds.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);
const DETACH_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An open pinned BPF link, with its type, program and interface.
pub(crate) struct OpenLink {
    pub(crate) link: FdLink,
    pub(crate) link_type: Option<LinkType>,
    pub(crate) program_id: u32,
    /// Index of the interface in the network namespace that it belongs to; `None` when the
    /// interface is gone.
    pub(crate) interface_index: Option<u32>,
    /// Whether the link is at tc ingress or egress.
    attach_type: TcAttachType,
}

/// Opens a pinned link, if there is one.
pub(crate) fn open(pin: &Path) -> Result<Option<OpenLink>, LinkError> {
    let link = match PinnedLink::from_pin(pin) {
        Ok(link) => FdLink::from(link),
        Err(error) if errno_of(&error) == Some(Errno::ENOENT) => return Ok(None),
        Err(error) => return Err(error),
    };
    let info = link.info()?;
    let AttachPoint {
        interface_index,
        attach_type,
    } = attach_point(info.id()).unwrap_or(AttachPoint {
        interface_index: None,
        attach_type: TcAttachType::Ingress,
    });
    Ok(Some(OpenLink {
        link_type: info.link_type().ok(),
        program_id: info.program_id(),
        interface_index,
        attach_type,
        link,
    }))
}

/// The ingress link, if it is pinned and can be opened.
pub(crate) fn open_ingress(pins: &Pins) -> Option<OpenLink> {
    open(&pins.link(TcAttachType::Ingress)).ok().flatten()
}

impl OpenLink {
    /// Whether the link is attached to the interface with `interface_index` in our network
    /// namespace. Without the permission to list TCX programs, only the index is compared.
    pub(crate) fn is_attached_to(&self, interface_index: u32) -> bool {
        self.interface_index == Some(interface_index)
            && self.runs_on(interface_index).unwrap_or(true)
    }

    /// Checks whether the link's program runs on an interface in our network namespace. Returns
    /// `None` if the query is not permitted.
    pub(crate) fn runs_on(&self, interface_index: u32) -> Option<bool> {
        runs_program(
            interface_index,
            self.link_type,
            self.attach_type,
            self.program_id,
        )
    }

    /// Closes an unpinned link and waits for its program to detach. The kernel does this
    /// asynchronously once the last reference is dropped.
    ///
    /// Returns `false` if the program still runs after `DETACH_TIMEOUT`: another process may hold
    /// the link. Without the permission to list TCX programs, returns `true` at once.
    pub(crate) fn wait_until_detached(self, interface_index: u32) -> bool {
        drop(self.link);
        let deadline = Instant::now() + DETACH_TIMEOUT;
        loop {
            // Check the deadline first, since on a slow machine the query result may be stale by
            // the time it returns.
            let timed_out = Instant::now() > deadline;
            let is_running = runs_program(
                interface_index,
                self.link_type,
                self.attach_type,
                self.program_id,
            );
            if is_running != Some(true) {
                return true;
            }
            if timed_out {
                return false;
            }
            thread::sleep(DETACH_POLL_INTERVAL);
        }
    }
}

/// Checks whether `program_id` is attached to an interface. Returns `None` if permission is denied.
/// Listing TCX programs requires `CAP_SYS_ADMIN`, which the agent does not otherwise need.
fn runs_program(
    interface_index: u32,
    link_type: Option<LinkType>,
    attach_type: TcAttachType,
    program_id: u32,
) -> Option<bool> {
    match link_type {
        Some(LinkType::Tcx) => {
            let Some(interface) = interface_name(interface_index) else {
                return Some(false);
            };
            match SchedClassifier::query_tcx(&interface, attach_type) {
                Ok((_, programs)) => {
                    Some(programs.iter().any(|program| program.id() == program_id))
                }
                Err(error) => match errno_of(&error) {
                    Some(Errno::EPERM | Errno::EACCES) => None,
                    _ => Some(false),
                },
            }
        }
        Some(LinkType::Xdp) => {
            let xdp = netlink::xdp(interface_index).ok().flatten();
            Some(xdp.is_some_and(|(_, programs)| programs.contains(&program_id)))
        }
        _ => Some(false),
    }
}

/// The name of the interface with `interface_index` in our network namespace.
pub(crate) fn interface_name(interface_index: u32) -> Option<String> {
    if_indextoname(interface_index).ok()?.into_string().ok()
}

/// Where a link is attached.
struct AttachPoint {
    /// `None` if the interface is gone.
    interface_index: Option<u32>,
    attach_type: TcAttachType,
}

/// The interface index and tc direction of a link that this process has open, from
/// `/proc/self/fdinfo`.
fn attach_point(link_id: u32) -> Option<AttachPoint> {
    for entry in fs::read_dir("/proc/self/fdinfo").ok()? {
        // Another thread may have closed the descriptor in the meantime.
        let Ok(fdinfo) = fs::read_to_string(entry.ok()?.path()) else {
            continue;
        };
        if field(&fdinfo, "link_id:") == Some(link_id) {
            let attach_type = if fdinfo.contains("egress") {
                TcAttachType::Egress
            } else {
                TcAttachType::Ingress
            };
            let interface_index = field(&fdinfo, "ifindex:").filter(|index| *index != 0);
            return Some(AttachPoint {
                interface_index,
                attach_type,
            });
        }
    }
    None
}

fn field(fdinfo: &str, name: &str) -> Option<u32> {
    let value = fdinfo.lines().find_map(|line| line.strip_prefix(name))?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fdinfo_fields_match_by_full_name() {
        let fdinfo =
            "pos:\t0\nlink_type:\ttcx\nlink_id:\t42\nifindex:\t7\nattach_type:\ttcx_ingress\n";
        assert_eq!(field(fdinfo, "link_id:"), Some(42));
        assert_eq!(field(fdinfo, "ifindex:"), Some(7));
        assert_eq!(field(fdinfo, "prog_id:"), None);
    }
}
