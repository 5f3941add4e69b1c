//! The agent's persistent state. It records the changes the agent made apart from its own flows, so
//! that `cleanup` can undo exactly those, along with settings that must survive a restart.
//!
//! No-flood flags and static FDB entries have no cookie, so this file is the only way to
//! distinguish ours from OVN-Kubernetes'.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    io::Write as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use neighsteer_common::{ids::Mac, plain_file};
use neighsteer_ovn::model::topology::Incumbents;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The size limit of the state file, in bytes. A thousand ports take a few tens of KB.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// File format version. Later releases may add fields but must not change the type or meaning of
/// existing ones. After a rollback, this release reads the fields it recognises and preserves the
/// rest.
const FORMAT: u32 = 2;

/// The contents of `state.json`: our changes to each bridge, and settings that persist across
/// restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Version of the file's format.
    pub(crate) format: u32,
    /// Changes by bridge name.
    pub(crate) bridges: BTreeMap<String, BridgeState>,
    /// Whether a user has paused steering and mirroring.
    pub(crate) paused: bool,
    /// The source router (the one that resolves neighbours for the others), by bridge name.
    pub(crate) sources: Incumbents,
    /// External ports for which an earlier release may have written `Static_MAC_Binding` rows
    /// without an ownership mark. This release never adds to the list; it clears it once those rows
    /// are replaced or deleted.
    pub(crate) static_ports: BTreeSet<Arc<str>>,
}

/// The port flags and FDB entries that the agent has changed on one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BridgeState {
    /// Names of ports whose no-flood flag was clear before we set it.
    pub(crate) no_flood_set: BTreeSet<String>,
    /// Names of ports whose no-flood flag was set before we cleared it.
    pub(crate) no_flood_cleared: BTreeSet<String>,
    /// The static FDB entries that we added, including those that replaced another program's.
    pub(crate) static_fdb: BTreeSet<FdbEntry>,
    /// Other programs' static FDB entries that we replaced because they pointed to a different
    /// port.
    pub(crate) static_fdb_replaced: BTreeSet<FdbEntry>,
}

/// One static entry of a bridge's forwarding database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FdbEntry {
    /// The entry's MAC.
    pub(crate) mac: Mac,
    /// VLAN ID, 0 = none.
    pub(crate) vlan: u16,
    /// The port name as passed to `fdb/add`. For LOCAL, this is the bridge name.
    pub(crate) port: String,
}

impl FdbEntry {
    /// Whether both entries have the same MAC and VLAN, so that only one of them can be installed.
    #[must_use]
    pub(crate) fn has_same_key(&self, other: &Self) -> bool {
        (self.mac, self.vlan) == (other.mac, other.vlan)
    }
}

/// A state file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {path}: {source}; check that the state directory exists and is writable", path = .path.display())]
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
    /// The state last written to disk. It lags behind `state` while writes are failing.
    written: State,
    /// The raw JSON, including unknown fields written by later releases.
    document: Value,
    /// The warning to report if the file was corrupt when it was opened.
    damage: Option<String>,
}

impl StateFile {
    /// Reads `state.json` from `directory`. If the file is missing or corrupt, starts with an empty
    /// state; [`StateFile::damage`] reports any corruption.
    ///
    /// # Errors
    /// If permission to read the file is denied.
    pub fn open(directory: &Path) -> Result<Self, StateError> {
        let path = directory.join("state.json");
        let loaded = plain_file::read(&path, MAX_FILE_BYTES).and_then(|text| parse(&text));
        let (parsed, damage) = match loaded {
            Ok(parsed) => (Some(parsed), None),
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
                    "{path} is damaged ({error}): existing no-flood flags and static FDB entries \
                     are now treated as another program's, so `pause` and `cleanup` will not \
                     remove them; any earlier `pause` no longer applies"
                );
                (None, Some(damage))
            }
        };
        let empty = State {
            format: FORMAT,
            ..State::default()
        };
        let (state, document) = parsed.unwrap_or((empty, Value::Null));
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
    pub(crate) fn back_up_if_damaged(&self) -> Option<String> {
        let mut shared = self.shared();
        let damage = shared.damage.take()?;
        let backup = shared.path.with_extension("json.damaged");
        // `rename` cannot replace a directory with a file, or a file with a directory.
        let _result = fs::remove_file(&backup).or_else(|_| fs::remove_dir(&backup));
        if let Err(error) = fs::rename(&shared.path, &backup) {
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
    pub(crate) fn bridge(&self, name: &str) -> BridgeState {
        let shared = self.shared();
        shared.state.bridges.get(name).cloned().unwrap_or_default()
    }

    /// Replaces a bridge's record, provided that it can be persisted.
    ///
    /// Call this *before* changing the bridge, so that a crash in between leaves a spurious record
    /// rather than an unrecorded change.
    ///
    /// # Errors
    /// If the file cannot be written, in which case the record is left unchanged.
    pub(crate) fn record(&self, name: &str, bridge: BridgeState) -> Result<(), StateError> {
        self.shared()
            .change_or_revert(|state| state.set_bridge(name, bridge))
    }

    /// Replaces a bridge's record after the bridge has been changed. Write failures are only
    /// logged, since it is harmless for the file to list changes that were already undone.
    pub(crate) fn record_applied(&self, name: &str, bridge: BridgeState) {
        let written = self.shared().change(|state| state.set_bridge(name, bridge));
        if let Err(error) = written {
            tracing::debug!(%error, "cannot update the state file; it still lists changes that were reverted");
        }
    }

    /// Whether steering and mirroring are paused.
    #[must_use]
    pub(crate) fn paused(&self) -> bool {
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
    pub(crate) fn sources(&self) -> Incumbents {
        self.shared().state.sources.clone()
    }

    /// Sets each bridge's source router, and saves them for later runs.
    ///
    /// # Errors
    /// If the file cannot be written. The sources still apply to this run.
    pub(crate) fn set_sources(&self, sources: Incumbents) -> Result<(), StateError> {
        self.shared().change(|state| state.sources = sources)
    }

    /// The external ports at which an earlier release may have written `Static_MAC_Binding` rows
    /// without our ownership mark.
    #[must_use]
    pub(crate) fn static_ports(&self) -> BTreeSet<Arc<str>> {
        self.shared().state.static_ports.clone()
    }

    /// Replaces [`StateFile::static_ports`].
    ///
    /// # Errors
    /// If the file cannot be written, in which case the ports are left unchanged.
    pub(crate) fn set_static_ports(&self, ports: BTreeSet<Arc<str>>) -> Result<(), StateError> {
        self.shared()
            .change_or_revert(|state| state.static_ports = ports)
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

/// Returns the state, and the raw JSON from which unknown fields are later carried over.
fn parse(text: &[u8]) -> io::Result<(State, Value)> {
    let document: Value = serde_json::from_slice(text)?;
    let format = document
        .get("format")
        .and_then(Value::as_u64)
        .ok_or_else(|| io::Error::other("it has no format number"))?;
    let mut state = match State::deserialize(&document) {
        Ok(state) if state.format >= FORMAT => state,
        Err(error) if format == u64::from(FORMAT) => return Err(error.into()),
        _ => {
            return Err(io::Error::other(format!(
                "it has format {format}, which this version cannot read"
            )));
        }
    };
    // An apparently empty bridge record contains only fields from a later release.
    state
        .bridges
        .retain(|_, bridge| *bridge != BridgeState::default());
    Ok((state, document))
}

/// Serialises `state`, carrying over unknown fields from the `previous` document. Unknown fields on
/// an FDB entry are removed along with the entry. Unknown fields on a bridge are always kept,
/// because they may record changes that only a later release can undo.
fn with_unknown_fields(state: &State, previous: &Value) -> serde_json::Result<Value> {
    fn copy_unknown(ours: &mut Value, previous: &Value) {
        match (ours, previous) {
            (Value::Object(ours), Value::Object(previous)) => {
                for (key, value) in previous {
                    ours.entry(key).or_insert_with(|| value.clone());
                }
            }
            // The only objects in arrays are FDB entries. Pair them up by their known fields.
            (Value::Array(ours), Value::Array(previous)) => {
                let entry = |value: &Value| FdbEntry::deserialize(value).ok();
                for ours in ours.iter_mut().filter(|value| value.is_object()) {
                    if let Some(previous) = previous
                        .iter()
                        .find(|candidate| entry(candidate) == entry(ours))
                    {
                        copy_unknown(ours, previous);
                    }
                }
            }
            _ => {}
        }
    }

    let empty = serde_json::to_value(BridgeState::default())?;
    let mut document = serde_json::to_value(state)?;
    copy_unknown(&mut document, previous);

    let previous_bridges = previous.get("bridges").and_then(Value::as_object);
    let bridges = document.get_mut("bridges").and_then(Value::as_object_mut);
    if let (Some(bridges), Some(previous_bridges)) = (bridges, previous_bridges) {
        for (name, previous) in previous_bridges {
            let bridge = bridges.entry(name).or_insert_with(|| empty.clone());
            for (key, ours) in bridge.as_object_mut().into_iter().flatten() {
                copy_unknown(ours, previous.get(key).unwrap_or(&Value::Null));
            }
            copy_unknown(bridge, previous);
        }
        bridges.retain(|_, bridge| *bridge != empty);
    }
    Ok(document)
}

impl Shared {
    /// Applies `change`, and rewrites the file if that is now out of date. The change stays in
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
    fn change_or_revert(&mut self, change: impl FnOnce(&mut State)) -> Result<(), StateError> {
        let before = self.state.clone();
        match self.change(change) {
            Err(error) if self.state != before => {
                self.state = before;
                Err(error)
            }
            // If `change` altered nothing, a failed write was only the retry of an earlier one.
            _ => Ok(()),
        }
    }

    /// Writes a temporary file and renames it, so that a crash leaves either the old or the new
    /// file. There is no fsync: it would block the agent's main thread, and the file's usual
    /// directory does not survive a reboot anyway.
    fn write(&self) -> Result<Value, StateError> {
        let temporary = self.path.with_extension("json.new");
        self.write_and_rename(&temporary).map_err(|source| {
            // Don't let a partial file waste space on a full file system.
            let _result = fs::remove_file(&temporary);
            StateError {
                action: "write",
                path: self.path.clone(),
                source,
            }
        })
    }

    fn write_and_rename(&self, temporary: &Path) -> io::Result<Value> {
        // Never open an existing file: it could be a FIFO, which would block.
        let _result = fs::remove_file(temporary);
        let mut file = fs::File::create_new(temporary)?;
        let document = with_unknown_fields(&self.state, &self.document)?;
        file.write_all(&serde_json::to_vec_pretty(&document)?)?;
        fs::rename(temporary, &self.path)?;
        Ok(document)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn sample_record() -> BridgeState {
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
    fn state_persists_across_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        file.record("br-ex", sample_record()).unwrap();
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
        assert_eq!(reopened.bridge("br-ex"), sample_record());
    }

    #[test]
    fn fifo_at_temporary_path_does_not_block_writes() {
        let directory = tempfile::tempdir().unwrap();
        let fifo = directory.path().join("state.json.new");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        file.record("br-ex", sample_record()).unwrap();
        let next = StateFile::open(directory.path()).unwrap();
        assert_eq!(next.bridge("br-ex"), sample_record());
    }

    #[test]
    fn empty_bridge_record_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::open(directory.path()).unwrap();
        file.record("br-ex", sample_record()).unwrap();
        file.record("br-ex", BridgeState::default()).unwrap();
        let next = StateFile::open(directory.path()).unwrap();
        assert!(next.state().bridges.is_empty());
    }

    /// Opens a damaged file, renames it and checks that a new one works. Returns the warning.
    fn assert_recovers(directory: &Path) -> String {
        let path = directory.join("state.json");
        let kind = fs::symlink_metadata(&path).unwrap().file_type();
        // Opening the file does not rename it.
        let file = StateFile::open(directory).unwrap();
        let damage = file.damage().unwrap();
        assert!(path.exists());
        assert_eq!(file.back_up_if_damaged().as_ref(), Some(&damage));
        assert_eq!(
            file.back_up_if_damaged(),
            None,
            "damage is only reported once"
        );
        let backup = fs::symlink_metadata(path.with_extension("json.damaged"));
        assert_eq!(backup.unwrap().file_type(), kind);
        assert!(damage.contains("treated as another program's"), "{damage}");
        assert_eq!((file.bridge("br-ex"), file.paused()), Default::default());
        file.record("br-ex", sample_record()).unwrap();
        let next = StateFile::open(directory).unwrap();
        assert_eq!(
            (next.damage(), next.bridge("br-ex")),
            (None, sample_record())
        );
        damage
    }

    #[test]
    fn damaged_file_is_renamed_and_reported() {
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
            assert_recovers(directory.path());
            let backup = fs::read(path.with_extension("json.damaged")).unwrap();
            assert_eq!(backup, damaged);
        }
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert_recovers(directory.path());
        fs::remove_file(&path).unwrap();
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let damage = assert_recovers(directory.path());
        assert!(damage.contains("not a regular file"), "{damage}");
    }

    #[test]
    fn unknown_fields_from_newer_release_are_preserved() {
        let later_format = 9;
        for format in [FORMAT, later_format] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("state.json");
            let entry = json!({"mac": "02:00:00:00:00:01", "vlan": 0, "port": "br-ex", "since": 7});
            let bridge = json!({"no_flood_set": ["patch-a"], "static_fdb": [entry], "queues": [1]});
            let newer_document = json!({"format": format, "paused": true, "new": {"a": 1}, "bridges": {"br-ex": bridge}});
            fs::write(&path, newer_document.to_string()).unwrap();
            let written = || serde_json::from_slice::<Value>(&fs::read(&path).unwrap()).unwrap();

            let file = StateFile::open(directory.path()).unwrap();
            assert_eq!((file.back_up_if_damaged(), file.paused()), (None, true));
            assert_eq!(file.bridge("br-ex"), sample_record());
            file.set_paused(false).unwrap();
            assert_eq!(written()["paused"], false);
            assert_eq!(written()["bridges"]["br-ex"]["static_fdb"], json!([entry]));

            file.record_applied("br-ex", BridgeState::default());
            for field in ["/format", "/new", "/bridges/br-ex/queues"] {
                assert_eq!(
                    written().pointer(field),
                    newer_document.pointer(field),
                    "{field}"
                );
            }
            let next = StateFile::open(directory.path()).unwrap();
            assert!(next.state().bridges.is_empty());
        }
    }

    #[test]
    fn incompatible_newer_format_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let newer_document = json!({"format": 9, "bridges": ["br-ex"]}).to_string();
        fs::write(directory.path().join("state.json"), newer_document).unwrap();
        let damage = assert_recovers(directory.path());
        assert!(damage.contains("format 9"), "{damage}");
    }

    #[test]
    fn failed_write_reverts_bridge_record_but_keeps_pause() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        fs::create_dir(&state).unwrap();
        let file = StateFile::open(&state).unwrap();
        file.record("br-a", sample_record()).unwrap();
        fs::remove_dir_all(&state).unwrap();
        assert!(file.record("br-ex", sample_record()).is_err());
        assert_eq!(file.bridge("br-ex"), BridgeState::default());
        assert!(file.set_paused(true).is_err());
        assert!(file.paused());
        // Undoing a recorded change works without a write.
        file.record("br-a", sample_record()).unwrap();
        file.record_applied("br-a", BridgeState::default());
        assert_eq!(file.bridge("br-a"), BridgeState::default());

        fs::create_dir(&state).unwrap();
        file.record("br-ex", sample_record()).unwrap();
        let next = StateFile::open(&state).unwrap();
        assert!(next.paused());
        assert_eq!(next.state().bridges.keys().collect::<Vec<_>>(), ["br-ex"]);
    }
}
