//! Loads the embedded eBPF programs, attaches them to an interface, and reads their counters and
//! events.
//!
//! Objects that must outlive the process are pinned in `<bpffs>/neighsteer/v<ABI>/<interface>/`:
//!
//! | Pin | Content |
//! | --- | --- |
//! | `counters` | Per-CPU frame counters, which survive a re-attach |
//! | `checks` | The number of frames that failed each check, which survives a re-attach |
//! | `neighbours` | Counters for each sender, which survive a re-attach |
//! | `events` | ARP and NDP events that the agent has not read yet |
//! | `frames`, `frame_count` | The latest ARP and NDP frames, and how many there have been |
//! | `slow_packets` | The number of packets on the slow path, which shows that packets reach the program |
//! | `requests` | The addresses for which this node has sent ARP requests or neighbour solicitations |
//! | `attempts`, `expected`, `silent` | This node's TCP SYNs and echo requests without a reply |
//! | `answered` | The ports and hosts that have replied to a SYN or an echo request |
//! | `mac_changes` | Unread frames whose sender is new or has changed its MAC |
//! | `mac_losses` | The number of such frames that did not fit into `mac_changes` |
//! | `last_macs` | Each address's last reported MAC, and whether it was announced. A re-attach clears it |
//! | `paths`, `path_scope`, `path_reports`, `probed` | Unanswered traffic and probe replies, used to detect stale MACs. A re-attach clears them |
//! | `sent_frames` | The number of ARP and NDP frames that have recently left. A re-attach clears it |
//! | `program` | The attached program |
//! | `link` | The TCX or XDP link. The program stays attached while this file exists |
//!
//! On a server with many CPUs, `neighbours` and `requests` are larger, and their names end with
//! `-large`.
//!
//! The members of a bond share the maps from `mac_changes` to `sent_frames`.
//!
//! Apart from those maps, attaching takes over pins from older and newer ABI versions. The existing
//! link is switched to the new program, and maps with an unchanged definition keep their contents.
//! Any version that changes the meaning of a key or value must therefore also change the map
//! definition or pin name.
//!
//! If an interface is renamed, the next attach moves its pins to a directory with the new name. If
//! two interfaces have swapped names, one directory is temporarily called `%aside-<interface>`.
//!
//! TCX is unavailable before Linux 6.6, so on older kernels the program is attached as a clsact
//! filter and no link is pinned.
#![forbid(unsafe_code)]

pub mod attach;
pub mod attempts;
pub mod bpffs;
pub mod detach;
pub mod error;
pub mod events;
pub mod frames;
pub mod hook;
mod links;
pub mod load;
#[cfg(feature = "log")]
pub mod log;
mod lru;
pub mod mac_changes;
pub mod neighbor_socket;
pub mod netlink;
pub mod other_programs;
pub mod other_versions;
mod owners;
pub mod packet;
pub mod paths;
pub mod pins;
pub mod read;
pub mod refusal;
pub mod renamed;
mod requirements;
