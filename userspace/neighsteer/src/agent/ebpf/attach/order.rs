//! Watches whether other tc programs hide an uplink's packets, and says when to attach ours ahead of them.

use std::{
    collections::BTreeMap,
    mem,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use neighsteer_common::{abi::Direction, backoff::Backoff};
use neighsteer_datapath::{
    attach::{Attached, Warning},
    hook::Mode,
    other_programs::{self, PacketCounters},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::agent::ebpf::visibility::{Tracker, Visibility};

/// Short enough for a doubt to arise before an incident about unanswered packets, which takes 3 s.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses between moves, in case another program takes the first place again.
const MOVE_BACKOFF: Backoff = Backoff {
    first: Duration::from_secs(15),
    longest: Duration::from_secs(300),
};
/// How often ours moves ahead of programs that are not known to hide anything.
const MAX_PRECAUTIONS: u32 = 3;
/// Moves are forgotten after this long without one.
const MOVE_MEMORY: Duration = Duration::from_secs(3_600);

/// The program on one uplink.
#[derive(Clone, Debug)]
struct Uplink {
    counters: Arc<PacketCounters>,
    program_id: u32,
    mode: Mode,
    trackers: Vec<(Direction, Tracker)>,
}

type Uplinks = BTreeMap<String, Uplink>;

impl Uplink {
    fn visibility(&self) -> Visibility {
        let states = self.trackers.iter().filter_map(|(hook, tracker)| {
            // Unseen requests make no answer look missing, so a doubt about them needs no caution.
            let matters = *hook == Direction::Ingress || tracker.visibility != Visibility::Doubtful;
            matters.then_some(&tracker.visibility)
        });
        states.max().cloned().unwrap_or_default()
    }

    /// Explains unseen packets at `hook`, or returns `None` if no tc program is their cause.
    fn why_hidden(
        &self,
        interface: &str,
        bpffs: &Path,
        hook: Direction,
        has_moved_in_vain: bool,
    ) -> Option<String> {
        // What an XDP program drops would not have come to the node anyway.
        let is_xdp_cause =
            || has_moved_in_vain && hook == Direction::Ingress && self.counters.has_xdp_program();
        let cause = match other_programs::ahead(interface, bpffs, self.mode, hook) {
            Some(programs) if programs.is_empty() => return None,
            Some(programs) => {
                let names: Vec<_> = programs.iter().map(ToString::to_string).collect();
                format!("it runs after {}", names.join(", "))
            }
            None if is_xdp_cause() => return None,
            None => format!(
                "with bpftool 7.3 or later, `bpftool net show dev {interface}` lists the programs \
                 there"
            ),
        };
        Some(format!(
            "packets at the {hook} of {interface} do not reach the eBPF program: {cause}"
        ))
    }
}

#[derive(Debug)]
pub(super) struct ProgramOrder {
    bpffs: PathBuf,
    uplinks: Uplinks,
    next_read_at: Instant,
    read: JoinSet<Uplinks>,
    /// The number of recent moves on each interface, and the earliest time for the next.
    moves: BTreeMap<String, (u32, Instant)>,
}

impl ProgramOrder {
    pub(super) fn new(bpffs: PathBuf) -> Self {
        Self {
            bpffs,
            uplinks: Uplinks::new(),
            next_read_at: Instant::now(),
            read: JoinSet::new(),
            moves: BTreeMap::new(),
        }
    }

    /// Watches the tc program that has just been attached to an uplink.
    pub(super) fn watch(&mut self, attached: &Attached) {
        let interface = &attached.interface;
        let earlier = self.uplinks.remove(interface);
        let counters = match PacketCounters::open(interface, attached.interface_index, &self.bpffs)
        {
            Ok(counters) => Arc::new(counters),
            Err(error) => {
                tracing::warn!(%interface, %error, "cannot watch whether other programs hide packets");
                return;
            }
        };
        let new_trackers = || {
            [Direction::Ingress, Direction::Egress]
                .map(|it| (it, Tracker::default()))
                .into()
        };
        let mut trackers = earlier.map_or_else(new_trackers, |uplink| uplink.trackers);
        let lacks_egress = |warning: &Warning| matches!(warning, Warning::LeavingNotCounted { .. });
        if attached.warnings.iter().any(lacks_egress) {
            trackers.truncate(1);
        }
        for (_, tracker) in &mut trackers {
            tracker.restart();
        }
        // Another program may take the first place again at once. The first reading comes after that.
        self.next_read_at = Instant::now() + READ_INTERVAL;
        let uplink = Uplink {
            counters,
            program_id: attached.program_id,
            mode: attached.mode,
            trackers,
        };
        self.uplinks.insert(interface.clone(), uplink);
    }

    /// Follows the renaming of an interface.
    pub(super) fn rename(&mut self, from: &str, to: &str) {
        let uplink = self.uplinks.remove(from);
        self.uplinks.extend(uplink.map(|it| (to.to_owned(), it)));
    }

    /// Stops watching the interfaces for which `is_watched` is false.
    pub(super) fn retain(&mut self, is_watched: impl Fn(&str) -> bool) {
        self.uplinks.retain(|interface, _| is_watched(interface));
        self.moves.retain(|_, (_, due)| due.elapsed() < MOVE_MEMORY);
    }

    pub(super) fn visibility(&self, interface: &str) -> Visibility {
        let uplink = self.uplinks.get(interface);
        uplink.map(Uplink::visibility).unwrap_or_default()
    }

    /// Returns whether to attach the program anew in the first place, and counts that move. `is_behind`
    /// is set if another program is known to run earlier.
    pub(super) fn take_move(&mut self, interface: &str, is_behind: bool) -> bool {
        let now = Instant::now();
        let (moves, due) = self.moves.get(interface).copied().unwrap_or((0, now));
        let is_hidden = matches!(self.visibility(interface), Visibility::Hidden(_));
        let is_due = due <= now && (is_hidden || (is_behind && moves < MAX_PRECAUTIONS));
        if is_due {
            let due = now + MOVE_BACKOFF.wait(moves + 1, /* jitter */ 0.0);
            self.moves.insert(interface.to_owned(), (moves + 1, due));
        }
        is_due
    }

    /// Waits until the visibility of an uplink has changed. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        loop {
            if self.read.is_empty() {
                if self.uplinks.is_empty() {
                    return std::future::pending().await;
                }
                sleep_until(self.next_read_at).await;
                self.next_read_at = Instant::now() + READ_INTERVAL;
                let (uplinks, bpffs) = (self.uplinks.clone(), self.bpffs.clone());
                self.read.spawn_blocking(move || read(uplinks, &bpffs));
            }
            let has_changed = match self.read.join_next().await {
                Some(Ok(uplinks)) => self.apply(uplinks),
                Some(Err(error)) => {
                    tracing::error!(%error, "the reading of packet counts ended unexpectedly");
                    false
                }
                None => false,
            };
            if has_changed {
                return;
            }
        }
    }

    /// Returns whether a visibility has changed.
    fn apply(&mut self, uplinks: Uplinks) -> bool {
        let mut has_changed = false;
        for (interface, new) in uplinks {
            let current = self.uplinks.get_mut(&interface);
            let Some(current) = current.filter(|it| it.program_id == new.program_id) else {
                continue;
            };
            let after = new.visibility();
            let before = mem::replace(current, new).visibility();
            has_changed |= before != after;
            match (before, after) {
                (Visibility::Hidden(_), Visibility::Hidden(_)) => {}
                (_, Visibility::Hidden(reason)) => {
                    tracing::warn!(%interface, %reason, "the eBPF program misses packets")
                }
                (Visibility::Hidden(_), _) => {
                    tracing::info!(%interface, "the eBPF program sees the packets again")
                }
                _ => {}
            }
        }
        has_changed
    }
}

/// Applies a reading to each uplink. This call blocks.
fn read(mut uplinks: Uplinks, bpffs: &Path) -> Uplinks {
    for (interface, uplink) in &mut uplinks {
        // The next survey finds that the interface is gone.
        let Ok(counts) = uplink.counters.read() else {
            continue;
        };
        let mut trackers = mem::take(&mut uplink.trackers);
        for ((hook, tracker), counts) in trackers.iter_mut().zip(counts) {
            tracker.update(counts, |has_moved_in_vain| {
                uplink.why_hidden(interface, bpffs, *hook, has_moved_in_vain)
            });
        }
        uplink.trackers = trackers;
    }
    uplinks
}
