//! Follows the map in which the eBPF program records each ARP and NDP frame. Reading changes nothing, so
//! any number of processes can do it.

use std::{fmt, fs, mem::offset_of, path::Path};

use aya::maps::{Array, MapData, MapInfo};
use neighsteer_common::abi::{
    SLOW_PACKETS,
    frames::{FRAME_COUNT, FRAME_SLOTS, FRAMES, FrameRecord, frame_slot},
};

use crate::{
    error::{DatapathError, cannot},
    events::{Event, take},
    pins::Pins,
    read,
};

const SLOTS: u64 = FRAME_SLOTS as u64;

/// Returns the ID of the map in which an interface's program records frames. That is `None` for an
/// earlier release's program, even if a rollback has left the map's pin.
#[must_use]
pub fn map_id(interface: &str, bpffs: &Path) -> Option<u32> {
    let pins = Pins::new(bpffs, interface);
    // Listing a program's maps needs CAP_SYS_ADMIN. Each attachment pins this map after the program.
    let pinned_at = |pin| fs::metadata(pin).ok()?.modified().ok();
    if pinned_at(pins.map(SLOW_PACKETS))? < pinned_at(pins.program())? {
        return None;
    }
    Some(MapInfo::from_pin(pins.map(FRAMES)).ok()?.id())
}

/// The frames that one reading has found.
#[derive(Debug, Default)]
pub struct Batch {
    /// Each frame with its number, oldest first.
    pub frames: Vec<(u64, Event)>,
    /// The number of frames that were overwritten before they could be read.
    pub missed: u64,
}

/// A position in the frames of one interface.
pub struct FrameReader {
    records: Array<MapData, [u8; size_of::<FrameRecord>()]>,
    count: Array<MapData, [u64; 2]>,
    /// The number of the last frame that was read or missed.
    position: u64,
    /// The count at the last reading. The program has long finished these records.
    finished: u64,
}

impl FrameReader {
    /// Starts at the oldest frame that the map still has, or with `skips_old` after the latest.
    ///
    /// # Errors
    /// If nothing is attached, or a map cannot be read.
    pub fn open(interface: &str, bpffs: &Path, skips_old: bool) -> Result<Self, DatapathError> {
        let mut reader = Self {
            records: read::open(interface, bpffs, FRAMES, Array::try_from)?,
            count: read::open(interface, bpffs, FRAME_COUNT, Array::try_from)?,
            position: 0,
            finished: 0,
        };
        let old_frames = if skips_old { 0 } else { SLOTS };
        reader.position = reader.latest()?.saturating_sub(old_frames);
        Ok(reader)
    }

    fn latest(&self) -> Result<u64, DatapathError> {
        let value = self.count.get(&0, /* flags */ 0);
        let [count, _lock] = value.map_err(cannot("read the number of frames"))?;
        Ok(count)
    }

    /// Reads the frames since the last call.
    ///
    /// # Errors
    /// If a map cannot be read.
    pub fn read(&mut self) -> Result<Batch, DatapathError> {
        let latest = self.latest()?;
        let mut batch = Batch::default();
        // In a flood, the oldest records would be overwritten just before each is read.
        if latest.saturating_sub(self.position) > SLOTS + SLOTS / 2 {
            batch.missed = latest - SLOTS / 2 - self.position;
            self.position += batch.missed;
        }
        for number in self.position + 1..=latest {
            let get = || {
                let record = self.records.get(&frame_slot(number), /* flags */ 0);
                record.map_err(cannot("read a frame"))
            };
            // The kernel copies a record without a lock. A change meanwhile shows in a second copy.
            let record = get()?;
            let found = take(&mut &record[..]).map_or(0, u64::from_ne_bytes);
            let is_whole = found == number && get()? == record;
            if !is_whole && found <= number && number > self.finished && number + SLOTS / 2 > latest
            {
                // The program is still writing this record.
                break;
            }
            let raw = record.get(offset_of!(FrameRecord, raw)..);
            match raw.filter(|_| is_whole).and_then(Event::decode) {
                Some(event) => batch.frames.push((number, event)),
                None => batch.missed += 1,
            }
            self.position = number;
        }
        self.finished = latest;
        Ok(batch)
    }
}

impl fmt::Debug for FrameReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameReader").finish_non_exhaustive()
    }
}
