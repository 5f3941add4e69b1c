//! Error types for loading, attaching and querying the eBPF programs. All messages fit on one line.

use std::{
    error::Error,
    fmt::{self, Display},
    io, iter,
    path::{Path, PathBuf},
};

use neighsteer_common::abi;
use nix::errno::Errno;

const BPF_MAP_TYPE_HASH: u32 = 1;
const BPF_MAP_TYPE_PERCPU_HASH: u32 = 5;

pub(crate) type BoxedError = Box<dyn Error + Send + Sync>;

/// The type and sizes of a BPF map, which must match for a program to reuse the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MapShape {
    /// `BPF_MAP_TYPE_*`.
    pub(crate) map_type: u32,
    /// Size of a key, in bytes.
    pub(crate) key_size: u32,
    /// Size of a value, in bytes.
    pub(crate) value_size: u32,
    /// The maximum number of entries.
    pub(crate) max_entries: u32,
}

impl Display for MapShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.map_type {
            BPF_MAP_TYPE_HASH => f.write_str("hash")?,
            BPF_MAP_TYPE_PERCPU_HASH => f.write_str("per-CPU hash")?,
            other => write!(f, "map type {other}")?,
        }
        write!(
            f,
            " with {}-byte keys, {}-byte values and {} entries",
            self.key_size, self.value_size, self.max_entries
        )
    }
}

/// An error attaching or detaching the eBPF program, or reading its maps. A failed attach is rolled
/// back.
#[derive(Debug, thiserror::Error)]
pub enum DatapathError {
    /// No such interface.
    #[error("there is no interface {interface} in this network namespace")]
    NoInterface {
        /// The name of the missing interface.
        interface: String,
    },
    /// The process lacks permission to use BPF.
    #[error(
        "loading and attaching BPF programs needs root, or the capabilities CAP_BPF, CAP_PERFMON \
         and CAP_NET_ADMIN"
    )]
    Permission,
    /// The probe for BTF failed, which it also does if `bpf()` is forbidden.
    #[error(
        "cannot load BTF: the kernel needs CONFIG_BPF_SYSCALL and CONFIG_DEBUG_INFO_BTF, and a \
         container's seccomp profile must allow the system call bpf"
    )]
    NoBtf,
    /// The object and this binary were built from different sources.
    #[error(
        "the eBPF object was not built for ABI version {}: rebuild it with `cargo xtask build-ebpf`",
        abi::VERSION
    )]
    ObjectAbi,
    /// The object lacks a program or map.
    #[error("the eBPF object has no {name}: rebuild it with `cargo xtask build-ebpf`")]
    Missing {
        /// The name of the missing program or map.
        name: &'static str,
    },
    /// A pinned map is incompatible with the program.
    #[error("{} is a {pinned}, not a {wanted}: detach the interface first", path.display())]
    CountersShape {
        /// The pin.
        path: PathBuf,
        /// The shape of the pinned map.
        pinned: MapShape,
        /// The shape that the program needs.
        wanted: MapShape,
    },
    /// The BPF link in an interface's pin directory is attached to a different interface.
    #[error(
        "{} is attached to another interface (index {interface_index}): detach it first, or specify \
         another bpffs",
        path.display()
    )]
    AttachedElsewhere {
        /// The pin.
        path: PathBuf,
        /// The index of the link's interface, in that interface's network namespace.
        interface_index: u32,
    },
    /// Another XDP program is attached.
    #[error("another XDP program is attached to {interface}: detach it, or attach to tc instead")]
    XdpBusy {
        /// The interface.
        interface: String,
    },
    /// The kernel does not support BPF links for XDP, so the attachment could not be pinned and was
    /// rolled back.
    #[error("the kernel does not support BPF links for XDP: Linux 5.18 or newer is required")]
    NoLinks,
    /// Nothing is attached.
    #[error("nothing is attached to {interface}: {} is missing", path.display())]
    NotAttached {
        /// The interface.
        interface: String,
        /// The pin that is missing.
        path: PathBuf,
    },
    /// The pins were removed, but the program is still running.
    #[error("the program is still attached to {interface}: another process holds its link open")]
    Held {
        /// The interface.
        interface: String,
    },
    /// Any other failure, such as a failed system call or an unparseable eBPF object.
    #[error("cannot {action}: {source}")]
    Refused {
        /// The action that failed, phrased to follow "cannot".
        action: String,
        /// The underlying error.
        source: Box<dyn Error + Send + Sync>,
    },
}

/// Converts an error into "cannot `action`", or into [`DatapathError::Permission`] for `EPERM` and
/// `EACCES`.
pub(crate) fn cannot<E: Into<BoxedError>>(action: impl Display) -> impl FnOnce(E) -> DatapathError {
    move |source| {
        let source = source.into();
        match errno_of(&*source) {
            Some(Errno::EPERM | Errno::EACCES) => DatapathError::Permission,
            _ => DatapathError::Refused {
                action: action.to_string(),
                source,
            },
        }
    }
}

/// Why no filter is added to an interface whose ingress qdisc has a shared block.
#[derive(Debug, thiserror::Error)]
#[error("its tc block is shared with other interfaces, so the program needs TCX")]
pub(crate) struct SharedBlock;

impl DatapathError {
    /// Whether the program was not attached because the interface has a shared tc block.
    #[must_use]
    pub fn is_shared_block(&self) -> bool {
        matches!(self, Self::Refused { source, .. } if source.is::<SharedBlock>())
    }
}

/// Converts an error into "cannot list the pins in `bpffs`".
pub(crate) fn cannot_list(bpffs: &Path) -> impl FnOnce(io::Error) -> DatapathError {
    cannot(format!("list the pins in {}", bpffs.display()))
}

/// The first errno in an error's chain of causes, if there is one.
pub(crate) fn errno_of(error: &(dyn Error + 'static)) -> Option<Errno> {
    iter::successors(Some(error), |&error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .find_map(io::Error::raw_os_error)
        .map(Errno::from_raw)
}
