//! Attaches and pins the eBPF programs, and replaces earlier ones atomically. A failed attempt leaves nothing behind.

use std::{fmt, path::PathBuf};

use aya::programs::TcAttachType;
use neighsteer_common::{
    Policy, Validate,
    abi::{self, Direction, Settings},
};
use nix::net::if_::if_nametoindex;
use serde::{Deserialize, Serialize};

use super::{
    bpffs,
    error::{DatapathError, cannot, cannot_list},
    links::{self, Pinned},
    load, mac_changes,
    netlink::filter,
    other_versions,
    pins::Pins,
    renamed,
};

mod attempt;
mod tc;
mod xdp;

use attempt::Attempt;

/// The kernel hook at which the program sees an interface's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Hook {
    /// tc ingress, for Open vSwitch's kernel datapath; and tc egress, where frames are counted and no more.
    Tc,
    /// XDP, for userspace datapaths, which take frames before tc. What leaves is not seen.
    Xdp,
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tc => "tc",
            Self::Xdp => "XDP",
        })
    }
}

/// How the kernel runs the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// A TCX link (Linux 6.6 and newer).
    Tcx,
    /// A filter of the clsact qdisc.
    Clsact,
    /// XDP in the driver.
    XdpNative,
    /// XDP in the network stack.
    XdpGeneric,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcx => "tc (TCX)",
            Self::Clsact => "tc (clsact)",
            Self::XdpNative => "XDP (native)",
            Self::XdpGeneric => "XDP (generic)",
        })
    }
}

/// What to attach, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachOptions {
    /// The interface, in this network namespace.
    pub interface: String,
    /// The hook in its receive path.
    pub hook: Hook,
    /// The direction that the interface's received frames count for. Frames that a DPU's representor of the host
    /// receives are leaving the node.
    pub direction: Direction,
    /// The policy for decisions. Without one, the program counts kinds and decides nothing.
    pub policy: Option<Policy>,
    /// Sets `skb->mark` of ARP and NDP to this number plus the decision's (tc only).
    pub tag: Option<u32>,
    /// What the program does with frames that every receiver must discard.
    pub validate: Validate,
    /// Where bpffs is, or is to be mounted: [`crate::DEFAULT_BPFFS`].
    pub bpffs: PathBuf,
    /// Whether to use clsact even if the kernel has TCX.
    pub clsact: bool,
}

/// A limitation of a successful attachment, for the operator to know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case", tag = "warning")]
pub enum Warning {
    /// XDP does not see tags that were stripped before it.
    #[error(
        "rx-vlan-offload is on: XDP sees tagged frames without their tag, and judges them as \
         untagged; `ethtool -K {interface} rxvlan off` ends that"
    )]
    RxVlanOffload {
        /// The interface.
        interface: String,
    },
    /// The state of rx-vlan-offload could not be read.
    #[error("cannot read whether rx-vlan-offload is on: {reason}")]
    RxVlanOffloadUnknown {
        /// The error message.
        reason: String,
    },
    /// The program that ran at the other hook before could not be taken off.
    #[error(
        "another process holds the link of the program that ran on {interface} before: every frame \
         counts twice until that process ends (`bpftool link` names it)"
    )]
    FormerLinkHeld {
        /// The interface.
        interface: String,
    },
    /// The program could not be attached to tc egress.
    #[error("frames that leave are not counted: {reason}")]
    LeavingNotCounted {
        /// The error message.
        reason: String,
    },
    /// The driver refused native XDP, so the program runs as generic XDP.
    #[error(
        "native XDP was refused ({reason}): the program runs in the network stack, more slowly"
    )]
    GenericXdp {
        /// The driver's error message.
        reason: String,
    },
}

/// The result of a successful [`attach`].
#[derive(Clone, Debug, Serialize)]
pub struct Attached {
    /// The interface.
    pub interface: String,
    /// The interface's index.
    pub interface_index: u32,
    /// How the program runs.
    pub mode: Mode,
    /// The program's ID.
    pub program_id: u32,
    /// Whether the program replaced an earlier program of ours.
    pub replaced: bool,
    /// Whether the program continues the counters of an earlier program.
    pub counters_kept: bool,
    /// The attachment's limitations, for the operator to know.
    pub warnings: Vec<Warning>,
}

/// Attaches the embedded program to an interface.
///
/// An earlier attachment of ours is replaced atomically, whatever its ABI version. The counters go on, and no
/// frame is missed. When the hook changes, a few frames may count twice.
///
/// # Errors
/// Each error is one line that says what to do. A failed attempt adds nothing.
pub fn attach(options: &AttachOptions) -> Result<Attached, DatapathError> {
    attach_object(options, load::OBJECT)
}

/// Attaches the embedded program to a member of an Open vSwitch bond, so that all members report through one
/// [`MacChanges`](crate::MacChanges).
///
/// `bond` names all members, and is empty for an interface on its own. Later members use the first member's maps:
/// attach them after the first, and again whenever the first is re-attached.
///
/// # Errors
/// As [`attach`].
#[doc(hidden)]
pub fn attach_member(options: &AttachOptions, bond: &[String]) -> Result<Attached, DatapathError> {
    load_and_attach(options, load::OBJECT, bond)
}

/// Like [`attach`], with the program of the ELF file `object` in place of the embedded one.
///
/// # Errors
/// As [`attach`].
pub fn attach_object(options: &AttachOptions, object: &[u8]) -> Result<Attached, DatapathError> {
    load_and_attach(options, object, &[])
}

fn load_and_attach(
    options: &AttachOptions,
    object: &[u8],
    bond: &[String],
) -> Result<Attached, DatapathError> {
    let interface = &options.interface;
    let no_interface = |_| DatapathError::NoInterface {
        interface: interface.clone(),
    };
    let interface_index = if_nametoindex(interface.as_str()).map_err(no_interface)?;
    load::check_preconditions()?;
    bpffs::ensure(&options.bpffs)?;
    renamed::follow(&options.bpffs, interface)?;
    let pins = Pins::new(&options.bpffs, interface);
    let others = other_versions::find(&options.bpffs, interface);
    let others = others.map_err(cannot_list(&options.bpffs))?;
    let earlier = Earlier::find(interface_index, &pins, &others, TcAttachType::Ingress)?;
    let leaving = Earlier::find(interface_index, &pins, &others, TcAttachType::Egress)?;
    let mut kept = other_versions::reusable_maps(object, &pins, &others);
    kept.extend(mac_changes::reusable_maps(object, options, bond));
    let settings = Settings::new(
        options.direction,
        options.policy.as_ref(),
        options.tag,
        options.validate,
    );
    let mut ebpf = load::load(object, &settings, &kept)?;
    let mut maps = Vec::new();
    for (name, pin) in pins.maps() {
        match ebpf.take_map(name) {
            Some(map) => maps.push((map, pin)),
            None if Pins::is_optional(name) => {}
            None => return Err(DatapathError::Missing { name }),
        }
    }
    let replaced = earlier.link.is_some() || earlier.has_filter;
    let mut attempt = Attempt {
        options,
        interface_index,
        warnings: Vec::new(),
        pins: &pins,
        others,
        maps,
        replacing: (mac_changes::MAPS.into_iter())
            .map(|name| (ebpf.take_map(name), pins.map(name)))
            .collect(),
        made: Vec::new(),
    };
    let (mode, program_id) = match options.hook {
        Hook::Tc => attempt.tc(&mut ebpf, earlier, leaving)?,
        Hook::Xdp => attempt.xdp(&mut ebpf, earlier, leaving)?,
    };
    Ok(Attached {
        interface: interface.clone(),
        interface_index,
        mode,
        program_id,
        replaced,
        counters_kept: kept.iter().any(|(name, _)| *name == abi::COUNTERS),
        warnings: attempt.keep(),
    })
}

/// What an earlier process left attached to an interface, for one direction.
struct Earlier {
    link: Option<Pinned>,
    has_filter: bool,
}

impl Earlier {
    fn find(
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
