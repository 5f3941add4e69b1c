//! The eBPF datapath: loads the embedded object, attaches it to an interface, and reads what it
//! counted.
//!
//! Everything that must outlive the process is pinned in `<bpffs>/neighsteer/v<ABI>/<interface>/`:
//!
//! | pin | what |
//! | --- | --- |
//! | `counters` | the per-CPU counters, kept over every re-attach |
//! | `checks` | how many frames failed which check, kept likewise |
//! | `neighbours` | who has sent how much, kept likewise |
//! | `events` | ARP/NDP events that the agent has not read yet |
//! | `requests` | the addresses that this node has sent ARP requests or NS for |
//! | `attempts`, `expected`, `silent` | this node's TCP SYNs and echo requests that have no answer |
//! | `answered` | the ports and hosts that have answered one |
//! | `mac_changes` | frames whose sender is new or has another MAC, and which the agent has not read yet |
//! | `mac_losses` | how many such frames found that ring buffer full |
//! | `last_macs` | each address's last reported MAC, and whether it was announced; empty after every re-attach |
//! | `program` | the program that is attached |
//! | `link` | the TCX or XDP link: the program stays attached while this file exists |
//!
//! The members of a bond share `mac_changes`, `mac_losses` and `last_macs`. These three are not taken over from
//! another ABI version.
//!
//! The next attachment takes over the pins of another ABI version, older or newer. Its link gets our program,
//! and a map with the same shape goes on counting. So a version that changes the meaning of a key or a number
//! must change the map's shape or pin.
//!
//! A renamed interface keeps its pins: the next attachment moves them to a directory with the new name. If
//! interfaces have swapped names, one directory is called `%aside-<interface>` in the meantime.
//!
//! Kernels before 6.6 have no TCX: there the program is a filter of the interface's clsact qdisc
//! and there is no link to pin.
#![forbid(unsafe_code)]

pub mod attach;
mod attempts;
pub mod bpffs;
mod detach;
pub mod error;
mod events;
mod hook;
mod links;
pub mod load;
#[cfg(feature = "log")]
pub mod log;
mod mac_changes;
pub mod neighbor_socket;
pub mod netlink;
mod other_versions;
mod owners;
pub mod packet;
pub mod pins;
pub mod read;
mod refusal;
mod renamed;
mod requirements;

pub use attach::{AttachOptions, Attached, Warning, attach};
#[doc(hidden)]
pub use attempts::{Destination, destinations};
pub use detach::detach;
pub use error::DatapathError;
pub use events::{Event, events};
pub use hook::{Hook, Mode};
#[doc(hidden)]
pub use mac_changes::{MacChange, MacChangeMaps, MacChanges};
pub use neighsteer_common::abi::Direction;
pub use pins::DEFAULT_BPFFS;
pub use read::{
    Attachment, CheckCounter, Checks, Counter, Sender, State, attachments, checks, counters,
    senders,
};
pub use renamed::rename;
