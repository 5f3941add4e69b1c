//! The state file records what this node's agent changed outside its own flows, so that `cleanup` undoes
//! exactly that. It also keeps what has to survive a restart.
//!
//! No-flood flags and static FDB entries carry no cookie, so only this file distinguishes ours from
//! those that OVN-Kubernetes set.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    io::Write as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{ids::Mac, plain_file, topology::Incumbents};

/// The size limit of the state file, in bytes. A thousand ports take a few tens of KB.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// The version of the file's format. A later release may add fields, but must keep the shape and
/// meaning of existing ones: after a rollback, this release reads those it knows and writes the
/// others back unchanged.
const FORMAT: u32 = 2;

/// The content of `state.json`: our changes to each bridge, and the decisions that outlast a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Version of the file's format.
    pub format: u32,
    /// Changes by bridge name.
    pub bridges: BTreeMap<String, BridgeState>,
    /// Whether a user has paused steering and mirroring.
    pub paused: bool,
    /// The source of each bridge's group, by bridge name.
    pub sources: Incumbents,
    /// External ports at which an earlier release may have written `Static_MAC_Binding` rows without a mark.
    /// This release only empties the list, once those rows are replaced or deleted.
    pub static_ports: BTreeSet<Arc<str>>,
}

/// The port flags and FDB entries that the agent has changed on one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BridgeState {
    /// Names of ports whose no-flood flag was clear before we set it.
    pub no_flood_set: BTreeSet<String>,
    /// Names of ports whose no-flood flag was set before we cleared it.
    pub no_flood_cleared: BTreeSet<String>,
    /// The static FDB entries that we added, including those that replaced another program's.
    pub static_fdb: BTreeSet<FdbEntry>,
    /// Other programs' static FDB entries that ours replaced, because they led to another port.
    pub static_fdb_replaced: BTreeSet<FdbEntry>,
}

/// One static entry of a bridge's forwarding database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FdbEntry {
    /// The entry's MAC.
    pub mac: Mac,
    /// VLAN ID, 0 = none.
    pub vlan: u16,
    /// The name of the entry's port, as `fdb/add` takes it: the bridge's own name for LOCAL.
    pub port: String,
}

impl FdbEntry {
    /// Whether both entries have the same MAC and VLAN, so that only one of them can be installed.
    #[must_use]
    pub fn is_about(&self, other: &Self) -> bool {
        (self.mac, self.vlan) == (other.mac, other.vlan)
    }
}

/// A state file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {path}: {source}; is the state directory there and writable?", path = .path.display())]
pub struct StateError {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

/// A handle on `state.json` and its content in memory. Clones share both.
#[derive(Clone, Debug)]
pub struct StateFile(Arc<Mutex<Shared>>);

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    state: State,
    /// The state that the file holds. It lags behind `state` while writes fail.
    written: State,
    /// The file's JSON, including fields that only a later release knows.
    document: Value,
    damage: Option<String>,
}

impl StateFile {
    /// Reads `state.json` in `directory`. A missing file gives an empty state. So does a damaged
    /// one, which [`StateFile::damage`] then reports.
    ///
    /// # Errors
    /// If this user may not read the file.
    pub fn open(directory: &Path) -> Result<Self, StateError> {
        let path = directory.join("state.json");
        let (state, damage) = match plain_file::read(&path, MAX_FILE_BYTES)
            .and_then(|text| parse(&text))
        {
            Ok(state) => (Some(state), None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (None, None),
            Err(source) if source.kind() == io::ErrorKind::PermissionDenied => {
                return Err(StateError {
                    action: "read",
                    path,
                    source,
                });
            }
            Err(error) => {
                let path = path.display();
                let damage = format!(
                    "{path} is damaged ({error}): no-flood flags and static FDB entries that are on the \
                     bridges now count as another program's, so `pause` and `cleanup` leave them; an earlier `pause` is \
                     forgotten"
                );
                (None, Some(damage))
            }
        };
        let empty = State {
            format: FORMAT,
            ..State::default()
        };
        let (state, document) = state.unwrap_or((empty, Value::Null));
        Ok(Self(Arc::new(Mutex::new(Shared {
            path,
            written: state.clone(),
            state,
            document,
            damage,
        }))))
    }

    /// If the file was damaged when it was opened, a message with the error and its consequences.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        self.shared().damage.clone()
    }

    /// Renames a damaged file to `state.json.damaged`, and returns and clears
    /// [`StateFile::damage`]. The caller must hold the node's lock.
    pub fn put_aside(&self) -> Option<String> {
        let mut shared = self.shared();
        let damage = shared.damage.take()?;
        let aside = shared.path.with_extension("json.damaged");
        // `rename` cannot replace a directory with a file, or a file with a directory.
        let _not_there = fs::remove_file(&aside).or_else(|_| fs::remove_dir(&aside));
        if let Err(error) = fs::rename(&shared.path, &aside) {
            tracing::warn!(path = %shared.path.display(), %error, "cannot rename the damaged state file");
        }
        Some(damage)
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy of the whole state.
    #[must_use]
    pub fn state(&self) -> State {
        self.shared().state.clone()
    }

    /// Our recorded changes to one bridge; empty for an unknown bridge.
    #[must_use]
    pub fn bridge(&self, name: &str) -> BridgeState {
        let shared = self.shared();
        shared.state.bridges.get(name).cloned().unwrap_or_default()
    }

    /// Replaces the record of one bridge, but only if the file can be written.
    ///
    /// Call this *before* changing the bridge: a crash in between then leaves a record too many,
    /// never one too few.
    ///
    /// # Errors
    /// If the file cannot be written: then nothing is replaced.
    pub fn record(&self, name: &str, bridge: BridgeState) -> Result<(), StateError> {
        self.shared().record(|state| state.set_bridge(name, bridge))
    }

    /// Replaces the record of one bridge after the bridge was changed. A failed write is only
    /// logged: the file then lists changes that are already undone, which does no harm.
    pub fn settle(&self, name: &str, bridge: BridgeState) {
        let written = self.shared().change(|state| state.set_bridge(name, bridge));
        if let Err(error) = written {
            tracing::debug!(%error, "cannot update the state file; it still lists changes that are undone");
        }
    }

    /// Whether steering and mirroring are paused.
    #[must_use]
    pub fn paused(&self) -> bool {
        self.shared().state.paused
    }

    /// Sets the paused flag, and saves it for later runs.
    ///
    /// # Errors
    /// If the file cannot be written. The flag still applies to this run.
    pub fn set_paused(&self, paused: bool) -> Result<(), StateError> {
        self.shared().change(|state| state.paused = paused)
    }

    /// The source router that was last chosen for each bridge.
    #[must_use]
    pub fn sources(&self) -> Incumbents {
        self.shared().state.sources.clone()
    }

    /// Sets each bridge's source router, and saves them for later runs.
    ///
    /// # Errors
    /// If the file cannot be written. The sources still apply to this run.
    pub fn set_sources(&self, sources: Incumbents) -> Result<(), StateError> {
        self.shared().change(|state| state.sources = sources)
    }

    /// The external ports at which an earlier release may have written `Static_MAC_Binding` rows without our ownership
    /// mark.
    #[must_use]
    pub fn static_ports(&self) -> BTreeSet<Arc<str>> {
        self.shared().state.static_ports.clone()
    }

    /// Replaces [`StateFile::static_ports`].
    ///
    /// # Errors
    /// If the file cannot be written: then nothing is replaced.
    pub fn set_static_ports(&self, ports: BTreeSet<Arc<str>>) -> Result<(), StateError> {
        self.shared().record(|state| state.static_ports = ports)
    }
}

impl State {
    fn set_bridge(&mut self, name: &str, bridge: BridgeState) {
        if bridge == BridgeState::default() {
            self.bridges.remove(name);
        } else {
            self.bridges.insert(name.to_owned(), bridge);
        }
    }
}

fn parse(text: &[u8]) -> io::Result<(State, Value)> {
    let document: Value = serde_json::from_slice(text)?;
    let format = document.get("format").and_then(Value::as_u64);
    let format = format.ok_or_else(|| io::Error::other("it has no format number"))?;
    let mut state = match State::deserialize(&document) {
        Ok(state) if state.format >= FORMAT => state,
        Err(error) if format == u64::from(FORMAT) => return Err(error.into()),
        _ => {
            return Err(io::Error::other(format!(
                "it has format {format}, which this version cannot read"
            )));
        }
    };
    // A bridge that looks empty has only fields of a later release.
    state
        .bridges
        .retain(|_, bridge| *bridge != BridgeState::default());
    Ok((state, document))
}

/// Serialises `state`, and adds the fields of the `former` document that this release does not
/// know. Unknown fields of an FDB entry are dropped with the entry. Those of a bridge always stay:
/// they may record changes that only their release can undo.
fn with_unknown_fields(state: &State, former: &Value) -> serde_json::Result<Value> {
    fn copy_unknown(ours: &mut Value, former: &Value) {
        match (ours, former) {
            (Value::Object(ours), Value::Object(former)) => {
                for (key, value) in former {
                    ours.entry(key).or_insert_with(|| value.clone());
                }
            }
            (Value::Array(ours), Value::Array(former)) => {
                let entry = |value: &Value| FdbEntry::deserialize(value).ok();
                for ours in ours.iter_mut().filter(|value| value.is_object()) {
                    if let Some(former) = former
                        .iter()
                        .find(|candidate| entry(candidate) == entry(ours))
                    {
                        copy_unknown(ours, former);
                    }
                }
            }
            _ => {}
        }
    }

    let empty = serde_json::to_value(BridgeState::default())?;
    let mut document = serde_json::to_value(state)?;
    copy_unknown(&mut document, former);
    let former = former.get("bridges").and_then(Value::as_object);
    let bridges = document.get_mut("bridges").and_then(Value::as_object_mut);
    if let (Some(bridges), Some(former)) = (bridges, former) {
        for (name, former) in former {
            let bridge = bridges.entry(name).or_insert_with(|| empty.clone());
            for (key, ours) in bridge.as_object_mut().into_iter().flatten() {
                copy_unknown(ours, former.get(key).unwrap_or(&Value::Null));
            }
            copy_unknown(bridge, former);
        }
        bridges.retain(|_, bridge| *bridge != empty);
    }
    Ok(document)
}

impl Shared {
    /// Applies `change`, and writes the file if the state differs from it. The change stays in
    /// memory even if the write fails.
    fn change(&mut self, change: impl FnOnce(&mut State)) -> Result<(), StateError> {
        change(&mut self.state);
        if self.state != self.written {
            self.document = self.write()?;
            self.written = self.state.clone();
        }
        Ok(())
    }

    /// Like [`Shared::change`], but reverts the change if it cannot be written.
    fn record(&mut self, change: impl FnOnce(&mut State)) -> Result<(), StateError> {
        let before = self.state.clone();
        match self.change(change) {
            Err(error) if self.state != before => {
                self.state = before;
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Writes a temporary file and renames it, so that a crash leaves either the old or the new
    /// file. There is no fsync: it would block the agent's main thread, and the file's usual
    /// directory does not survive a reboot anyway.
    fn write(&self) -> Result<Value, StateError> {
        let temporary = self.path.with_extension("json.new");
        let write = || {
            // Never open an existing file: it could be a FIFO, which would block.
            let _not_there = fs::remove_file(&temporary);
            let mut file = fs::File::create_new(&temporary)?;
            let document = with_unknown_fields(&self.state, &self.document)?;
            file.write_all(&serde_json::to_vec_pretty(&document)?)?;
            fs::rename(&temporary, &self.path).map(|()| document)
        };
        write().map_err(|source| {
            // On a full file system, the partial file would take space that others need.
            let _not_there = fs::remove_file(&temporary);
            StateError {
                action: "write",
                path: self.path.clone(),
                source,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changed() -> BridgeState {
        BridgeState {
            no_flood_set: ["patch-a".to_owned()].into(),
            static_fdb: [FdbEntry {
                mac: Mac([2, 0, 0, 0, 0, 1]),
                vlan: 0,
                port: "br-ex".to_owned(),
            }]
            .into(),
            ..BridgeState::default()
        }
    }

    #[test]
    fn what_was_recorded_is_read_back_by_the_next_run() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        file.record("br-ex", changed()).unwrap();
        file.set_paused(true).unwrap();
        let sources = Incumbents::from([("br-up".into(), "GR_blue".into())]);
        file.set_sources(sources.clone()).unwrap();
        let ports = BTreeSet::from(["rtoe-GR_blue".into()]);
        file.set_static_ports(ports.clone()).unwrap();

        let reopened = StateFile::open(directory.path()).unwrap();
        assert_eq!(reopened.damage(), None);
        assert!(reopened.paused());
        assert_eq!(reopened.sources(), sources);
        assert_eq!(reopened.static_ports(), ports);
        assert_eq!(reopened.bridge("br-ex"), changed());
    }

    #[test]
    fn a_fifo_in_the_place_of_the_new_file_holds_nothing_up() {
        let directory = tempfile::tempdir().unwrap();
        let fifo = directory.path().join("state.json.new");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        file.record("br-ex", changed()).unwrap();
        let next = StateFile::open(directory.path()).unwrap();
        assert_eq!(next.bridge("br-ex"), changed());
    }

    #[test]
    fn a_bridge_with_nothing_to_undo_leaves_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        file.record("br-ex", changed()).unwrap();
        file.record("br-ex", BridgeState::default()).unwrap();
        let next = StateFile::open(directory.path()).unwrap();
        assert!(next.state().bridges.is_empty());
    }

    /// Opens a damaged file, renames it and checks that a new one works. Returns the warning.
    fn put_aside(directory: &Path) -> String {
        let path = directory.join("state.json");
        let kind = fs::symlink_metadata(&path).unwrap().file_type();
        // Opening the file does not rename it.
        let file = StateFile::open(directory).unwrap();
        let damage = file.damage().unwrap();
        assert!(path.exists());
        assert_eq!(file.put_aside().as_ref(), Some(&damage));
        assert_eq!(file.put_aside(), None, "once");
        let aside = fs::symlink_metadata(path.with_extension("json.damaged"));
        assert_eq!(aside.unwrap().file_type(), kind);
        assert!(damage.contains("count as another program's"), "{damage}");
        assert_eq!((file.bridge("br-ex"), file.paused()), Default::default());
        file.record("br-ex", changed()).unwrap();
        let next = StateFile::open(directory).unwrap();
        assert_eq!((next.damage(), next.bridge("br-ex")), (None, changed()));
        damage
    }

    #[test]
    fn a_damaged_file_is_renamed_and_the_consequences_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        for damaged in [
            &b""[..],
            b"{\"format\":2,\"bri",
            b"[1]",
            b"{\"format\":2,\"bridges\":1}",
            b"{\"format\":1}",
            b"{}",
            &[0, 255, 7],
        ] {
            fs::write(&path, damaged).unwrap();
            put_aside(directory.path());
            let aside = fs::read(path.with_extension("json.damaged")).unwrap();
            assert_eq!(aside, damaged);
        }
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        put_aside(directory.path());
        fs::remove_file(&path).unwrap();
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let damage = put_aside(directory.path());
        assert!(damage.contains("not a regular file"), "{damage}");
    }

    #[test]
    fn a_later_releases_file_is_read_and_its_fields_are_written_back() {
        for format in [FORMAT, 9] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("state.json");
            let entry = json!({"mac": "02:00:00:00:00:01", "vlan": 0, "port": "br-ex", "since": 7});
            let bridge = json!({"no_flood_set": ["patch-a"], "static_fdb": [entry], "queues": [1]});
            let later = json!({"format": format, "paused": true, "new": {"a": 1}, "bridges": {"br-ex": bridge}});
            fs::write(&path, later.to_string()).unwrap();
            let written = || serde_json::from_slice::<Value>(&fs::read(&path).unwrap()).unwrap();

            let file = StateFile::open(directory.path()).unwrap();
            assert_eq!((file.put_aside(), file.paused()), (None, true));
            assert_eq!(file.bridge("br-ex"), changed());
            file.set_paused(false).unwrap();
            assert_eq!(written()["paused"], false);
            assert_eq!(written()["bridges"]["br-ex"]["static_fdb"], json!([entry]));

            file.settle("br-ex", BridgeState::default());
            for kept in ["/format", "/new", "/bridges/br-ex/queues"] {
                assert_eq!(written().pointer(kept), later.pointer(kept), "{kept}");
            }
            let next = StateFile::open(directory.path()).unwrap();
            assert!(next.state().bridges.is_empty());
        }
    }

    #[test]
    fn a_later_format_whose_known_fields_have_another_shape_is_not_misread() {
        let directory = tempfile::tempdir().unwrap();
        let later = json!({"format": 9, "bridges": ["br-ex"]}).to_string();
        fs::write(directory.path().join("state.json"), later).unwrap();
        let damage = put_aside(directory.path());
        assert!(damage.contains("format 9"), "{damage}");
    }

    #[test]
    fn a_failed_write_discards_a_bridge_record_but_keeps_the_pause_in_memory() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        fs::create_dir(&state).unwrap();
        let file = StateFile::open(&state).unwrap();
        file.record("br-a", changed()).unwrap();
        fs::remove_dir_all(&state).unwrap();
        assert!(file.record("br-ex", changed()).is_err());
        assert_eq!(file.bridge("br-ex"), BridgeState::default());
        assert!(file.set_paused(true).is_err());
        assert!(file.paused());
        // Undoing a recorded change works without a write.
        file.record("br-a", changed()).unwrap();
        file.settle("br-a", BridgeState::default());
        assert_eq!(file.bridge("br-a"), BridgeState::default());

        fs::create_dir(&state).unwrap();
        file.record("br-ex", changed()).unwrap();
        let next = StateFile::open(&state).unwrap();
        assert!(next.paused());
        assert_eq!(next.state().bridges.keys().collect::<Vec<_>>(), ["br-ex"]);
    }
}
