//! Discovers the host's representors when running on a DPU. New interfaces are classified through
//! sysfs, and configured representors are tracked across renames.
//!
//! A representor is the interface on the DPU that stands for one of the host's network functions.
//! A group is the set of gateway routers on one external bridge.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
};

use neighsteer_datapath::netlink::LinkTable;
use neighsteer_ovn::model::{
    representor::{PortLookup, Representors},
    rows::Rows,
    topology::{Dpu, is_mapped},
};
use tokio::task::{JoinError, JoinSet};

use super::sysfs;
use crate::agent::{
    mode::{HostConfig, NodeMode},
    model::Model,
};

/// The DPU's view of its host: the representors and the host address.
#[derive(Debug)]
pub(crate) struct HostSide {
    sysfs: PathBuf,
    /// The input for building the topology.
    dpu: Dpu,
    links: LinkTable,
    /// The last known ifindex of each configured representor, by its configured name.
    indexes: BTreeMap<Arc<str>, u32>,
    /// Reads sysfs on a helper thread, because a read may wait for the kernel's RTNL lock.
    reader: JoinSet<Vec<(Arc<str>, PortLookup)>>,
    /// Interfaces that `reader` is working on. If one changes mid-read, it is removed from this set
    /// so that the stale result is discarded.
    being_read: BTreeSet<Arc<str>>,
    /// Interfaces queued for another read. Their previous results remain in use until it completes.
    to_reread: BTreeSet<Arc<str>>,
    /// Whether the groups cannot be rebuilt yet, because an interface has not been read.
    has_unread_interfaces: bool,
}

/// The differences between two tables of interfaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkChanges {
    /// The old and the new name of each renamed interface.
    pub(crate) renamed: Vec<(Arc<str>, Arc<str>)>,
    /// Every name that has appeared, has disappeared, or now belongs to another interface.
    pub(crate) names: BTreeSet<Arc<str>>,
}

impl LinkChanges {
    /// Compares two tables.
    #[must_use]
    pub(crate) fn between(before: &LinkTable, after: &LinkTable) -> Self {
        let mut changes = Self::default();
        let indexes: BTreeSet<&u32> = before.keys().chain(after.keys()).collect();
        for index in indexes {
            let name = |links: &LinkTable| links.get(index).map(|link| Arc::clone(&link.name));
            let from = name(before);
            let to = name(after);
            if from != to {
                changes.names.extend(from.iter().chain(&to).cloned());
                if let (Some(from), Some(to)) = (from, to) {
                    changes.renamed.push((from, to));
                }
            }
        }
        changes
    }
}

/// Recomputes the model's groups, with `host` on a DPU. Returns whether they have changed.
///
/// The groups are left unchanged while a sysfs read for a new interface is pending. Call this again
/// after [`HostSide::finish_sysfs_read`].
pub(crate) fn rebuild(model: &mut Model, host: Option<&mut HostSide>) -> bool {
    if let Some(host) = host {
        let has_unread_interfaces = host.start_sysfs_read(model.rows());
        if has_unread_interfaces {
            return false;
        }
        model.dpu = Some(host.dpu.clone());
    }
    model.rebuild()
}

/// Like [`rebuild`], but first waits for sysfs, and retries the interfaces that were unreadable.
///
/// # Errors
/// As [`HostSide::finish_sysfs_read`].
pub(crate) async fn read_and_rebuild(
    model: &mut Model,
    mut host: Option<&mut HostSide>,
) -> Result<bool, JoinError> {
    if let Some(host) = &mut host {
        host.read_all_interfaces(model.rows()).await?;
    }
    Ok(rebuild(model, host))
}

/// Returns the interfaces that could be an uplink or a host representor. Pod interfaces sit on
/// unmapped bridges and are excluded so that pod churn cannot delay a group rebuild.
fn external_interfaces(rows: &Rows) -> BTreeSet<Arc<str>> {
    rows.bridges
        .values()
        .filter(|bridge| is_mapped(rows, &bridge.name))
        .flat_map(|bridge| &bridge.ports)
        .filter_map(|port| rows.ports.get(port))
        .flat_map(|port| &port.interfaces)
        .filter_map(|interface| rows.interfaces.get(interface))
        .filter(|interface| !matches!(&*interface.kind, "patch" | "internal" | "geneve" | "vxlan"))
        .map(|interface| Arc::clone(&interface.name))
        .collect()
}

impl HostSide {
    /// Creates the initial state from the configured representors without reading sysfs. Returns
    /// `None` outside DPU mode.
    #[must_use]
    pub(crate) fn from_config(config: &HostConfig) -> Option<Self> {
        (config.mode == NodeMode::Dpu).then(|| Self {
            sysfs: config.sysfs.clone(),
            dpu: Dpu {
                representors: Representors::new(config.representors.clone()),
                address: None,
            },
            links: LinkTable::new(),
            indexes: BTreeMap::new(),
            reader: JoinSet::new(),
            being_read: BTreeSet::new(),
            to_reread: BTreeSet::new(),
            has_unread_interfaces: false,
        })
    }

    /// Starts reading sysfs for the unknown interfaces and those in `to_reread`, unless a read is
    /// under way. Returns whether any interface is unknown.
    fn start_sysfs_read(&mut self, rows: &Rows) -> bool {
        let mut names = external_interfaces(rows);
        let representors = &mut self.dpu.representors;
        representors.retain(|name| names.contains(name));
        self.has_unread_interfaces = names.iter().any(|name| !representors.is_cached(name));
        names.retain(|name| !representors.is_cached(name) || self.to_reread.contains(name));
        if !names.is_empty() && self.reader.is_empty() {
            self.to_reread.clear();
            self.being_read.clone_from(&names);
            let root = self.sysfs.clone();
            let read = move |name: Arc<str>| (Arc::clone(&name), sysfs::read(&root, &name));
            self.reader
                .spawn_blocking(|| names.into_iter().map(read).collect());
        }
        self.has_unread_interfaces
    }

    /// Whether the groups are out of date, because sysfs is being read for an unknown interface.
    #[must_use]
    pub(crate) const fn has_unread_interfaces(&self) -> bool {
        self.has_unread_interfaces
    }

    /// Waits for the pending sysfs read and stores the results. Never completes if there isn't one.
    /// Cancel-safe.
    ///
    /// # Errors
    /// If the helper thread has panicked.
    pub(crate) async fn finish_sysfs_read(&mut self) -> Result<(), JoinError> {
        let Some(readings) = self.reader.join_next().await else {
            return std::future::pending().await;
        };
        for (interface, reading) in readings? {
            if let Ok(Some(port)) = &reading {
                tracing::debug!(%interface, port = %port.name, "found a port of an embedded switch");
            }
            if self.being_read.remove(&interface) {
                self.dpu.representors.cache(&interface, reading);
            }
        }
        Ok(())
    }

    async fn read_all_interfaces(&mut self, rows: &Rows) -> Result<(), JoinError> {
        let include_plain_interfaces = false;
        self.queue_rereads(include_plain_interfaces);
        // Repeat until every interface is known and no read is in progress.
        while self.start_sysfs_read(rows) || !self.reader.is_empty() {
            self.finish_sysfs_read().await?;
        }
        Ok(())
    }

    /// Queues unreadable interfaces to be retried on the next rebuild. If `include_non_switch_interfaces` is set,
    /// also queues interfaces without switch attributes, since a driver may add them late. Returns
    /// `true` if anything was queued.
    pub(crate) fn queue_rereads(&mut self, include_non_switch_interfaces: bool) -> bool {
        let candidates = self.dpu.representors.readings().filter(|(_, reading)| {
            let is_plain = || **reading == Ok(None);
            reading.is_err() || (include_non_switch_interfaces && is_plain())
        });
        self.to_reread = candidates.map(|(name, _)| Arc::clone(name)).collect();
        !self.to_reread.is_empty()
    }

    /// Sets the host's address, which comes from its Node object. Returns whether it has changed.
    pub(crate) fn set_address(&mut self, address: Option<Ipv4Addr>) -> bool {
        let changed = self.dpu.address != address;
        if changed {
            let address = address.map(|ip| ip.to_string());
            tracing::info!(address, "read the host's address from its Node object");
        }
        self.dpu.address = address;
        changed
    }

    /// Replaces the link table and returns what changed. Cached sysfs results for the affected
    /// names are discarded.
    pub(crate) fn on_links_changed(&mut self, links: LinkTable) -> LinkChanges {
        let changes = LinkChanges::between(&self.links, &links);
        let representors = &mut self.dpu.representors;
        representors.retain(|name| !changes.names.contains(name));
        self.being_read.retain(|name| !changes.names.contains(name));
        self.links = links;
        self.resolve_configured_names();
        changes
    }

    /// Resolves each configured name to an interface. If the name no longer exists, falls back to
    /// the interface that last had it.
    fn resolve_configured_names(&mut self) {
        let representors = &mut self.dpu.representors;
        let configured: Vec<Arc<str>> = representors.configured().names().cloned().collect();
        for name in configured {
            let by_name = self.links.iter().find(|(_, link)| link.name == name);
            let by_last_index = self
                .indexes
                .get(&name)
                .and_then(|index| self.links.get_key_value(index));
            let Some((index, link)) = by_name.or(by_last_index) else {
                // The interface is gone. The next one with the configured name takes its place.
                self.indexes.remove(&name);
                // Mapping the name to itself undoes any earlier rename.
                representors.rename(&name, &name);
                continue;
            };
            if link.name != name {
                tracing::warn!(configured = %name, now = %link.name, "the host's representor was renamed");
            }
            representors.rename(&name, &link.name);
            self.indexes.insert(name, *index);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use neighsteer_datapath::netlink::Link;
    use neighsteer_ovn::fixtures::Node;

    use super::*;

    const UNREADABLE_ONLY: bool = false;
    const INCLUDE_PLAIN_INTERFACES: bool = true;
    const DEFAULT_NETWORK: bool = true;

    /// Builds a link table from `(ifindex, name)` pairs.
    fn table(links: &[(u32, &str)]) -> LinkTable {
        links
            .iter()
            .map(|(index, name)| {
                let link = Link {
                    name: (*name).into(),
                    mac: None,
                };
                (*index, link)
            })
            .collect()
    }

    fn host_with_representor(representor: &str) -> HostSide {
        HostSide::from_config(&HostConfig {
            mode: NodeMode::Dpu,
            representors: [representor.parse().unwrap()].into_iter().collect(),
            ..HostConfig::default()
        })
        .unwrap()
    }

    fn host_port(host: &HostSide, ports: &[&str]) -> Option<String> {
        host.dpu
            .representors
            .choose_host_port("br-ex", DEFAULT_NETWORK, ports)
            .ok()
            .map(str::to_owned)
    }

    #[test]
    fn host_side_exists_only_in_dpu_mode() {
        assert!(HostSide::from_config(&HostConfig::default()).is_none());
        let host = HostConfig {
            mode: NodeMode::DpuHost,
            ..HostConfig::default()
        };
        assert!(HostSide::from_config(&host).is_none());
    }

    /// Returns a `HostSide` that reads `sysfs`, and the rows of a bridge with `pf0hpf`.
    fn setup(sysfs: &Path) -> (HostSide, Rows) {
        let host = HostSide::from_config(&HostConfig {
            mode: NodeMode::Dpu,
            sysfs: sysfs.to_owned(),
            ..HostConfig::default()
        });
        let mut node = Node::default();
        node.add_bridge("br-ex", "pf0hpf", &[]);
        node.add_bridge_mapping("physnet", "br-ex");
        (host.unwrap(), node.rows())
    }

    #[tokio::test]
    async fn incomplete_sysfs_entry_is_retried() {
        let sysfs = tempfile::tempdir().unwrap();
        let port = sysfs.path().join("class/net/pf0hpf");
        std::fs::create_dir_all(&port).unwrap();
        std::fs::write(port.join("phys_switch_id"), "abc").unwrap();
        let (mut host, rows) = setup(sysfs.path());
        host.read_all_interfaces(&rows).await.unwrap();
        assert_eq!(host_port(&host, &["pf0hpf"]), None);
        assert!(host.queue_rereads(UNREADABLE_ONLY));
        std::fs::write(port.join("phys_port_name"), "pf0hpf").unwrap();
        host.read_all_interfaces(&rows).await.unwrap();
        assert!(!host.queue_rereads(UNREADABLE_ONLY));
        assert_eq!(host_port(&host, &["pf0hpf"]).as_deref(), Some("pf0hpf"));
    }

    #[tokio::test]
    async fn empty_sysfs_entry_is_retried_when_representor_is_missing() {
        let sysfs = tempfile::tempdir().unwrap();
        let port = sysfs.path().join("class/net/pf0hpf");
        std::fs::create_dir_all(&port).unwrap();
        let (mut host, rows) = setup(sysfs.path());
        host.read_all_interfaces(&rows).await.unwrap();
        std::fs::write(port.join("phys_switch_id"), "abc").unwrap();
        std::fs::write(port.join("phys_port_name"), "pf0hpf").unwrap();
        host.read_all_interfaces(&rows).await.unwrap();
        assert_eq!(
            host_port(&host, &["pf0hpf"]),
            None,
            "the earlier result is cached"
        );
        assert!(host.queue_rereads(INCLUDE_PLAIN_INTERFACES));
        assert!(
            !host.start_sysfs_read(&rows),
            "a reread must not block a rebuild"
        );
        host.finish_sysfs_read().await.unwrap();
        assert_eq!(host_port(&host, &["pf0hpf"]).as_deref(), Some("pf0hpf"));
    }

    #[tokio::test]
    async fn interface_recreated_mid_read_is_reread() {
        let sysfs = tempfile::tempdir().unwrap();
        let (mut host, rows) = setup(sysfs.path());
        assert!(host.start_sysfs_read(&rows));
        host.on_links_changed(table(&[(3, "pf0hpf")]));
        host.finish_sysfs_read().await.unwrap();
        assert!(host.start_sysfs_read(&rows));
        host.finish_sysfs_read().await.unwrap();
        assert!(!host.start_sysfs_read(&rows));
    }

    #[test]
    fn pod_interfaces_are_ignored() {
        let mut node = Node::default();
        node.add_bridge("br-ex", "p0", &[]);
        node.add_bridge_mapping("physnet", "br-ex");
        node.add_bridge("br-int", "pf0vf7", &[]);
        node.add_bridge("br-pods", "pf0vf8", &[]);
        assert_eq!(external_interfaces(&node.rows()), ["p0".into()].into());
    }

    #[test]
    fn renamed_new_and_removed_interfaces_are_distinguished() {
        let before = table(&[(1, "lo"), (2, "p0"), (3, "pf0hpf"), (4, "gone")]);
        let after = table(&[(1, "lo"), (2, "p0"), (3, "host0"), (5, "new"), (6, "gone")]);
        let changes = LinkChanges::between(&before, &after);
        assert_eq!(changes.renamed, [("pf0hpf".into(), "host0".into())]);
        let names = ["gone", "host0", "new", "pf0hpf"].map(Arc::from);
        assert_eq!(changes.names, names.into());
        let unchanged = LinkChanges::between(&after, &after);
        assert_eq!(unchanged, LinkChanges::default());
    }

    #[test]
    fn configured_representor_survives_rename_and_recreation() {
        let mut host = host_with_representor("rep0-0");
        let ports = ["p0", "rep0-0", "host0"];
        assert_eq!(
            host_port(&host, &ports).as_deref(),
            Some("rep0-0"),
            "before the interface exists"
        );
        host.on_links_changed(table(&[(2, "p0"), (3, "rep0-0")]));
        let renamed = host.on_links_changed(table(&[(2, "p0"), (3, "host0")]));
        assert_eq!(renamed.renamed.len(), 1);
        assert_eq!(host_port(&host, &ports).as_deref(), Some("host0"));
        host.on_links_changed(table(&[(2, "p0")]));
        assert_eq!(
            host_port(&host, &ports).as_deref(),
            Some("rep0-0"),
            "after the interface is deleted"
        );
        // Another interface that reuses the ifindex is not the representor.
        host.on_links_changed(table(&[(2, "p0"), (3, "host0")]));
        assert_eq!(host_port(&host, &ports).as_deref(), Some("rep0-0"));
        host.on_links_changed(table(&[(2, "p0"), (3, "host0"), (9, "rep0-0")]));
        host.on_links_changed(table(&[(2, "p0"), (9, "host1")]));
        assert_eq!(host_port(&host, &["p0", "host1"]).as_deref(), Some("host1"));
        host.on_links_changed(table(&[(2, "p0"), (9, "host1"), (12, "rep0-0")]));
        assert_eq!(
            host_port(&host, &["p0", "host1", "rep0-0"]).as_deref(),
            Some("rep0-0"),
            "the configured name takes precedence over the last ifindex"
        );
    }
}
