//! The channel between the task that watches Node and `UplinkState` objects and its consumer. The
//! task writes objects and status to a `Publisher`, and the consumer reads them from a `NodeFeed`.
//!
//! `UplinkState` is an OVN-Kubernetes resource that describes one uplink on one node. The objects
//! of both kinds together form the inventory.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use neighsteer_ovn::model::nodes::{Inventory, Node, ObjectError, UplinkState, manifest::Kind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{sync::watch, task::JoinHandle};

#[cfg(test)]
mod tests;

/// How many skipped files and objects are listed individually in the warnings.
const MAX_WARNINGS: usize = 20;

/// Receives the latest Node and `UplinkState` objects and the sync status from the task watching
/// the API server or manifest files. Dropping the feed aborts the task.
#[derive(Debug)]
pub struct NodeFeed {
    inventory: watch::Receiver<Option<Arc<Inventory>>>,
    status: watch::Receiver<SourceStatus>,
    warnings: watch::Receiver<Vec<String>>,
    task: JoinHandle<()>,
}

/// The watcher task has exited, so there will be no more updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task that watches Node objects has ended")]
pub struct SourceEnded;

/// Whether the objects from the API server or manifest files are up to date, with the last error
/// and counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceStatus {
    /// A description of the source: the API server's URL or the manifests' path.
    pub source: String,
    /// Whether a complete inventory has been published at least once.
    pub synced: bool,
    /// The most recent error. This is not cleared on recovery; check [`KindStatus::current`] to see
    /// whether the objects are up to date.
    pub last_error: Option<String>,
    /// The status of the Node objects.
    pub nodes: KindStatus,
    /// The status of the `UplinkState` objects.
    pub uplink_states: KindStatus,
}

/// The sync status and counters for one object kind (Node or `UplinkState`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KindStatus {
    /// How many objects are known.
    pub known: usize,
    /// Whether the known objects are up to date.
    pub current: bool,
    /// The reason this kind is unavailable, if the server doesn't recognise it or denies access.
    pub absent: Option<String>,
    /// The number of list requests, including individual pages and failures. For files, the number
    /// of times the objects were reloaded after a change.
    pub lists: u64,
    /// How many watches were requested, including failed ones.
    pub watches: u64,
    /// How many times the server no longer had the requested resource version (410 Gone).
    pub expired: u64,
    /// How many times reading from the source failed.
    pub failures: u64,
    /// How many times an invalid or duplicate object was left out.
    pub bad_objects: u64,
}

impl NodeFeed {
    /// Returns the latest inventory, which always contains at least one node. Returns `None` until
    /// the Nodes have been listed and the `UplinkState` objects have been either listed or found to
    /// be unavailable.
    #[must_use]
    pub fn inventory(&self) -> Option<Arc<Inventory>> {
        self.inventory.borrow().clone()
    }

    /// Waits for an inventory that this method has not returned yet. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the watcher task has exited.
    pub async fn changed(&mut self) -> Result<Arc<Inventory>, SourceEnded> {
        loop {
            self.inventory.changed().await.map_err(|_| SourceEnded)?;
            if let Some(inventory) = self.inventory.borrow_and_update().clone() {
                return Ok(inventory);
            }
        }
    }

    /// Returns the sync status, last error and counters.
    #[must_use]
    pub fn status(&self) -> SourceStatus {
        self.status.borrow().clone()
    }

    /// Returns a warning for each skipped file or object. Long lists are truncated, with a final
    /// entry stating how many were omitted. Always empty for an API server.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().clone()
    }

    /// Waits until reading the nodes has failed at least once or the task has exited. The future
    /// does not borrow the feed.
    pub fn failed(&self) -> impl Future<Output = ()> + use<> {
        let mut status = self.status.clone();
        async move {
            // An error means that the task has exited, which also ends the wait.
            let _failed_or_exited = status.wait_for(|status| status.nodes.failures > 0).await;
        }
    }
}

impl Drop for NodeFeed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Creates a feed named `source`. `spawn` starts the task that publishes to it.
pub(super) fn spawn_feed(
    source: String,
    spawn: impl FnOnce(Publisher) -> JoinHandle<()>,
) -> NodeFeed {
    let (inventory, inventory_receiver) = watch::channel(None);
    let (status, status_receiver) = watch::channel(SourceStatus {
        source,
        ..SourceStatus::default()
    });
    let warnings = watch::Sender::default();
    let warnings_receiver = warnings.subscribe();
    let publisher = Publisher {
        inventory,
        status,
        warnings,
        partial: Mutex::default(),
    };
    NodeFeed {
        inventory: inventory_receiver,
        status: status_receiver,
        warnings: warnings_receiver,
        task: spawn(publisher),
    }
}

/// An update was rejected because it would leave no Nodes, and every cluster has at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no Node was found; keeping any previously known nodes")]
pub(super) struct NoNodes;

/// The writing end of a `NodeFeed`: publishes Node and `UplinkState` objects, the read status and
/// warnings.
#[derive(Debug)]
pub(super) struct Publisher {
    inventory: watch::Sender<Option<Arc<Inventory>>>,
    status: watch::Sender<SourceStatus>,
    warnings: watch::Sender<Vec<String>>,
    partial: Mutex<PartialInventory>,
}

/// The objects of one kind, or `None` until that kind has been listed.
type ObjectsByName<T> = Option<BTreeMap<Arc<str>, T>>;

/// The objects known so far. A kind is `None` until it has been listed completely.
#[derive(Debug, Default)]
pub(super) struct PartialInventory {
    nodes: ObjectsByName<Node>,
    uplinks: ObjectsByName<UplinkState>,
}

/// A Node or an `UplinkState`.
pub(super) trait Object: PartialEq + Send + Sized {
    const KIND: Kind;

    /// Parses an object in the API's JSON form, and returns it with its name.
    fn read(object: &Value) -> Result<(Arc<str>, Self), ObjectError>;

    /// Returns the partial inventory's objects of this kind.
    fn objects_mut(partial: &mut PartialInventory) -> &mut ObjectsByName<Self>;
}

impl Object for Node {
    const KIND: Kind = Kind::Node;

    fn read(object: &Value) -> Result<(Arc<str>, Self), ObjectError> {
        Self::from_json(object)
    }

    fn objects_mut(partial: &mut PartialInventory) -> &mut ObjectsByName<Self> {
        &mut partial.nodes
    }
}

impl Object for UplinkState {
    const KIND: Kind = Kind::UplinkState;

    fn read(object: &Value) -> Result<(Arc<str>, Self), ObjectError> {
        Self::from_json(object)
    }

    fn objects_mut(partial: &mut PartialInventory) -> &mut ObjectsByName<Self> {
        &mut partial.uplinks
    }
}

impl Publisher {
    /// Replaces all objects of a kind. Publishes the inventory if they differ, and both kinds have
    /// been listed.
    pub(super) fn replace<T: Object>(&self, objects: BTreeMap<Arc<str>, T>) -> Result<(), NoNodes> {
        self.edit_and_publish(|partial| partial.replace(objects))
    }

    /// Publishes all objects of both kinds.
    pub(super) fn replace_inventory(&self, objects: Inventory) -> Result<(), NoNodes> {
        self.edit_and_publish(|partial| {
            let nodes_changed = partial.replace(objects.nodes)?;
            let uplinks_changed = partial.replace(objects.uplinks)?;
            Ok(nodes_changed || uplinks_changed)
        })
    }

    /// Publishes an added or modified object, or a deletion if `object` is `None`. Does nothing
    /// until the kind has been listed.
    pub(super) fn set_object<T: Object>(
        &self,
        name: &Arc<str>,
        object: Option<T>,
    ) -> Result<(), NoNodes> {
        self.edit_and_publish(|partial| {
            let Some(known) = T::objects_mut(partial) else {
                return Ok(false);
            };
            if known.get(name) == object.as_ref() {
                return Ok(false);
            }
            match object {
                Some(object) => {
                    known.insert(Arc::clone(name), object);
                }
                // Refuse to delete the last Node.
                None if T::KIND == Kind::Node && known.len() == 1 => return Err(NoNodes),
                None => {
                    known.remove(name);
                }
            }
            Ok(true)
        })
    }

    /// Returns how many objects of a kind are known.
    pub(super) fn object_count<T: Object>(&self) -> usize {
        T::objects_mut(&mut self.lock_partial())
            .as_ref()
            .map_or(0, BTreeMap::len)
    }

    /// Returns whether a complete inventory has been published at least once.
    pub(super) fn is_synced(&self) -> bool {
        self.status.borrow().synced
    }

    /// Updates the status of one kind.
    pub(super) fn update_status(&self, kind: Kind, change: impl FnOnce(&mut KindStatus)) {
        self.status
            .send_modify(|status| change(status.kind_status_mut(kind)));
    }

    /// Like [`Publisher::mark_stale`], but also logs a warning if the failure is new.
    pub(super) fn report_failure(&self, kinds: &[Kind], error: String) {
        if self.mark_stale(kinds, error.clone()) {
            tracing::warn!(?kinds, error, "cannot watch objects");
        } else {
            tracing::debug!(?kinds, error, "cannot watch objects");
        }
    }

    /// Records a failure and marks `kinds` as stale, without logging. Returns `true` if the failure
    /// is new, meaning that one of the kinds was up to date or the error has changed.
    pub(super) fn mark_stale(&self, kinds: &[Kind], error: String) -> bool {
        let mut is_new = false;
        self.status.send_modify(|status| {
            for kind in kinds {
                let kind_status = status.kind_status_mut(*kind);
                is_new |= kind_status.current;
                kind_status.current = false;
                kind_status.failures += 1;
            }
            is_new |= status.last_error.as_ref() != Some(&error);
            status.last_error = Some(error);
        });
        is_new
    }

    /// Replaces the feed's warnings and logs any new entries in `skipped`. Entries in
    /// `bad_objects` have already been logged by [`Publisher::report_bad_object`].
    pub(super) fn set_warnings(&self, skipped: Vec<String>, bad_objects: Vec<String>) {
        for warning in skipped.iter().take(MAX_WARNINGS) {
            if !self.warnings.borrow().contains(warning) {
                tracing::warn!(warning, "skipping manifests");
            }
        }
        let mut warnings = [skipped, bad_objects].concat();
        let omitted = warnings.len().saturating_sub(MAX_WARNINGS);
        // A summary line is only worthwhile if it replaces at least two warnings.
        if omitted >= 2 {
            warnings.truncate(MAX_WARNINGS);
            warnings.push(format!("{omitted} more files or objects were skipped"));
        }
        self.warnings.send_replace(warnings);
    }

    /// Records and logs an invalid or duplicate object that was skipped.
    pub(super) fn report_bad_object(&self, kind: Kind, error: String) {
        self.update_status(kind, |status| status.bad_objects += 1);
        if self.status.borrow().last_error.as_ref() == Some(&error) {
            tracing::debug!(%kind, error, "skipping an object");
        } else {
            tracing::warn!(%kind, error, "skipping an object");
        }
        self.status
            .send_modify(|status| status.last_error = Some(error));
    }

    /// Marks a kind as up to date. If the kind is unavailable, `absent` holds the reason.
    pub(super) fn mark_current(&self, kind: Kind, absent: Option<String>) {
        let mut known = 0;
        let is_new = self.status.send_if_modified(|status| {
            let kind_status = status.kind_status_mut(kind);
            let differs = !kind_status.current || kind_status.absent != absent;
            known = kind_status.known;
            kind_status.current = true;
            kind_status.absent.clone_from(&absent);
            differs
        });
        if !is_new {
            return;
        }
        match absent {
            Some(why) => tracing::info!(%kind, why, "this kind of object is not available"),
            None => tracing::info!(%kind, known, "watching objects"),
        }
    }

    fn lock_partial(&self) -> MutexGuard<'_, PartialInventory> {
        // No change leaves the partial inventory half-updated, so poisoning can be ignored.
        self.partial.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies `change` to the partial inventory, and publishes it if `change` returns `true` and
    /// both kinds are listed.
    fn edit_and_publish(
        &self,
        change: impl FnOnce(&mut PartialInventory) -> Result<bool, NoNodes>,
    ) -> Result<(), NoNodes> {
        let mut partial = self.lock_partial();
        if !change(&mut partial)? {
            return Ok(());
        }
        let PartialInventory { nodes, uplinks } = &*partial;
        // This is `None` until both kinds have been listed.
        let both_kinds = nodes.clone().zip(uplinks.clone());
        self.status.send_modify(|status| {
            status.nodes.known = nodes.as_ref().map_or(0, BTreeMap::len);
            status.uplink_states.known = uplinks.as_ref().map_or(0, BTreeMap::len);
            status.synced |= both_kinds.is_some();
        });
        if let Some((nodes, uplinks)) = both_kinds {
            let inventory = Inventory { nodes, uplinks };
            self.inventory.send_replace(Some(Arc::new(inventory)));
        }
        Ok(())
    }
}

impl SourceStatus {
    const fn kind_status_mut(&mut self, kind: Kind) -> &mut KindStatus {
        match kind {
            Kind::Node => &mut self.nodes,
            Kind::UplinkState => &mut self.uplink_states,
        }
    }
}

impl PartialInventory {
    /// Replaces all objects of a kind, and returns whether they differ from the previous ones.
    fn replace<T: Object>(&mut self, objects: BTreeMap<Arc<str>, T>) -> Result<bool, NoNodes> {
        if T::KIND == Kind::Node && objects.is_empty() {
            return Err(NoNodes);
        }
        let known = T::objects_mut(self);
        let differs = known.as_ref() != Some(&objects);
        *known = Some(objects);
        Ok(differs)
    }
}
