//! The host on its DPU: reads sysfs for new interfaces, and follows configured ones when they are renamed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
};

use tokio::task::{JoinError, JoinSet};

use super::sysfs;
use crate::{
    agent::{
        mode::{HostConfig, NodeMode},
        model::Model,
    },
    datapath::netlink::LinkTable,
    representor::{Reading, Representors},
    rows::Rows,
    topology::{Dpu, is_mapped},
};

/// The host's half of a DPU.
#[derive(Debug)]
pub struct HostSide {
    sysfs: PathBuf,
    /// What the topology is built with.
    dpu: Dpu,
    links: LinkTable,
    /// The index that a named interface had when it was last seen.
    indexes: BTreeMap<Arc<str>, u32>,
    /// Reads sysfs on a helper thread: the kernel takes its lock of all interfaces (RTNL) for that.
    reader: JoinSet<Vec<(Arc<str>, Reading)>>,
    /// The interfaces that it reads, without those that have changed meanwhile.
    awaited: BTreeSet<Arc<str>>,
    /// Known interfaces that it is to read again. Their former readings hold until then.
    again: BTreeSet<Arc<str>>,
    /// Whether the groups wait for a reading.
    has_unknown: bool,
}

/// The differences between two tables of interfaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkChanges {
    /// Former and present names of those that were renamed.
    pub renamed: Vec<(Arc<str>, Arc<str>)>,
    /// Every name that is new, gone, or now that of another interface.
    pub names: BTreeSet<Arc<str>>,
}

impl LinkChanges {
    /// Compares two tables.
    #[must_use]
    pub fn between(before: &LinkTable, after: &LinkTable) -> Self {
        let mut changes = Self::default();
        let indexes: BTreeSet<&u32> = before.keys().chain(after.keys()).collect();
        for index in indexes {
            let name = |links: &LinkTable| links.get(index).map(|link| Arc::clone(&link.name));
            let (from, to) = (name(before), name(after));
            if from != to {
                changes.names.extend(from.iter().chain(&to).cloned());
                changes.renamed.extend(from.zip(to));
            }
        }
        changes
    }
}

/// Computes the groups again, on a DPU with its host. Returns whether they have changed.
///
/// It keeps the groups while a helper thread reads sysfs for a new interface: call it again after [`HostSide::read`].
pub fn rebuild(model: &mut Model, host: Option<&mut HostSide>) -> bool {
    if let Some(host) = host {
        if host.read_unknown(model.rows()) {
            return false;
        }
        model.dpu = Some(host.dpu.clone());
    }
    model.rebuild()
}

/// The same, but it waits for sysfs, and reads again what was unreadable.
///
/// # Errors
/// As [`HostSide::read`].
pub async fn read_and_rebuild(
    model: &mut Model,
    mut host: Option<&mut HostSide>,
) -> Result<bool, JoinError> {
    if let Some(host) = &mut host {
        host.learn(model.rows()).await?;
    }
    Ok(rebuild(model, host))
}

/// The interfaces that may be an uplink or lead to the host. Those of pods are on bridges without a mapping: however
/// many come and go, no group waits for them.
fn external_interfaces(rows: &Rows) -> BTreeSet<Arc<str>> {
    (rows.bridges.values())
        .filter(|bridge| is_mapped(rows, &bridge.name))
        .flat_map(|bridge| &bridge.ports)
        .filter_map(|port| rows.ports.get(port))
        .flat_map(|port| &port.interfaces)
        .filter_map(|interface| rows.interfaces.get(interface))
        .filter(|it| !matches!(&*it.kind, "patch" | "internal" | "geneve" | "vxlan"))
        .map(|it| Arc::clone(&it.name))
        .collect()
}

impl HostSide {
    /// The host's half, if this is a DPU.
    #[must_use]
    pub fn of(config: &HostConfig) -> Option<Self> {
        (config.mode == NodeMode::Dpu).then(|| Self {
            sysfs: config.sysfs.clone(),
            dpu: Dpu {
                representors: Representors::new(config.representors.clone()),
                address: None,
            },
            links: LinkTable::new(),
            indexes: BTreeMap::new(),
            reader: JoinSet::new(),
            awaited: BTreeSet::new(),
            again: BTreeSet::new(),
            has_unknown: false,
        })
    }

    /// Starts to read sysfs for unknown interfaces and for those of `again`: two short files each. Returns whether
    /// any is unknown.
    fn read_unknown(&mut self, rows: &Rows) -> bool {
        let mut names = external_interfaces(rows);
        let representors = &mut self.dpu.representors;
        representors.retain(|name| names.contains(name));
        self.has_unknown = names.iter().any(|name| !representors.knows(name));
        names.retain(|name| !representors.knows(name) || self.again.contains(name));
        if !names.is_empty() && self.reader.is_empty() {
            self.again.clear();
            self.awaited.clone_from(&names);
            let root = self.sysfs.clone();
            let read = move |name: Arc<str>| (Arc::clone(&name), sysfs::read(&root, &name));
            self.reader
                .spawn_blocking(|| names.into_iter().map(read).collect());
        }
        self.has_unknown
    }

    /// Whether the groups are out of date, because sysfs is being read for an unknown interface.
    #[must_use]
    pub const fn has_unknown(&self) -> bool {
        self.has_unknown
    }

    /// Waits until sysfs has been read: forever if it is not being read. Cancel-safe.
    ///
    /// # Errors
    /// If the helper thread has panicked.
    pub async fn read(&mut self) -> Result<(), JoinError> {
        let Some(readings) = self.reader.join_next().await else {
            return std::future::pending().await;
        };
        for (interface, reading) in readings? {
            if let Ok(Some(port)) = &reading {
                tracing::debug!(%interface, port = %port.name, "port of an embedded switch");
            }
            if self.awaited.remove(&interface) {
                self.dpu.representors.learn(&interface, reading);
            }
        }
        Ok(())
    }

    async fn learn(&mut self, rows: &Rows) -> Result<(), JoinError> {
        self.read_again(false);
        while self.read_unknown(rows) || !self.reader.is_empty() {
            self.read().await?;
        }
        Ok(())
    }

    /// Has the next rebuild read again what was unreadable. Returns whether there is any. `plain` adds each interface
    /// without attributes of a switch: its driver may still add them.
    pub fn read_again(&mut self, plain: bool) -> bool {
        let readings = self.dpu.representors.readings();
        let doubtful = readings.filter(|(_, it)| it.is_err() || plain && **it == Ok(None));
        self.again = doubtful.map(|(name, _)| Arc::clone(name)).collect();
        !self.again.is_empty()
    }

    /// Takes the host's address from its Node object. Returns whether it has changed.
    pub fn set_address(&mut self, address: Option<Ipv4Addr>) -> bool {
        let changed = self.dpu.address != address;
        if changed {
            let address = address.map(|it| it.to_string());
            tracing::info!(address, "the host's address, as its Node object has it");
        }
        self.dpu.address = address;
        changed
    }

    /// Takes the present interfaces; returns the differences.
    pub fn links_changed(&mut self, links: LinkTable) -> LinkChanges {
        let changes = LinkChanges::between(&self.links, &links);
        let representors = &mut self.dpu.representors;
        representors.retain(|name| !changes.names.contains(name));
        self.awaited.retain(|name| !changes.names.contains(name));
        self.links = links;
        self.follow_names();
        changes
    }

    /// A configured name means the interface with that name. While there is none, it means the interface that
    /// had the name last.
    fn follow_names(&mut self) {
        let representors = &mut self.dpu.representors;
        let configured: Vec<Arc<str>> = representors.configured().names().cloned().collect();
        for name in configured {
            let has_name = self.links.iter().find(|(_, link)| link.name == name);
            let last = self.indexes.get(&name);
            let last = last.and_then(|index| self.links.get_key_value(index));
            let Some((index, link)) = has_name.or(last) else {
                // It is gone: the next interface with its name is it again.
                self.indexes.remove(&name);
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

    use super::*;
    use crate::{datapath::netlink::Link, fixtures::Node};

    fn table(links: &[(u32, &str)]) -> LinkTable {
        let links = links.iter().map(|(index, name)| {
            let link = Link {
                name: (*name).into(),
                mac: None,
            };
            (*index, link)
        });
        links.collect()
    }

    fn on_dpu(named: &str) -> HostSide {
        HostSide::of(&HostConfig {
            mode: NodeMode::Dpu,
            representors: [named.parse().unwrap()].into_iter().collect(),
            ..HostConfig::default()
        })
        .unwrap()
    }

    fn found(host: &HostSide, ports: &[&str]) -> Option<String> {
        let found = host.dpu.representors.host_of("br-ex", true, ports);
        found.ok().map(str::to_owned)
    }

    #[test]
    fn only_a_dpu_has_a_host_behind_a_representor() {
        assert!(HostSide::of(&HostConfig::default()).is_none());
        let host = HostConfig {
            mode: NodeMode::DpuHost,
            ..HostConfig::default()
        };
        assert!(HostSide::of(&host).is_none());
    }

    /// The host's half, and the rows of a bridge with `pf0hpf`.
    fn reading(sysfs: &Path) -> (HostSide, Rows) {
        let host = HostSide::of(&HostConfig {
            mode: NodeMode::Dpu,
            sysfs: sysfs.to_owned(),
            ..HostConfig::default()
        });
        let mut node = Node::default();
        node.bridge("br-ex", "pf0hpf", &[]);
        node.map("physnet", "br-ex");
        (host.unwrap(), node.rows())
    }

    #[tokio::test]
    async fn an_incomplete_sysfs_entry_is_read_again_until_it_is_complete() {
        let sysfs = tempfile::tempdir().unwrap();
        let port = sysfs.path().join("class/net/pf0hpf");
        std::fs::create_dir_all(&port).unwrap();
        std::fs::write(port.join("phys_switch_id"), "abc").unwrap();
        let (mut host, rows) = reading(sysfs.path());
        host.learn(&rows).await.unwrap();
        assert_eq!(found(&host, &["pf0hpf"]), None);
        assert!(host.read_again(false));
        std::fs::write(port.join("phys_port_name"), "pf0hpf").unwrap();
        host.learn(&rows).await.unwrap();
        assert!(!host.read_again(false));
        assert_eq!(found(&host, &["pf0hpf"]).as_deref(), Some("pf0hpf"));
    }

    #[tokio::test]
    async fn an_empty_sysfs_entry_is_read_again_if_a_bridge_lacks_its_host() {
        let sysfs = tempfile::tempdir().unwrap();
        let port = sysfs.path().join("class/net/pf0hpf");
        std::fs::create_dir_all(&port).unwrap();
        let (mut host, rows) = reading(sysfs.path());
        host.learn(&rows).await.unwrap();
        std::fs::write(port.join("phys_switch_id"), "abc").unwrap();
        std::fs::write(port.join("phys_port_name"), "pf0hpf").unwrap();
        host.learn(&rows).await.unwrap();
        assert_eq!(found(&host, &["pf0hpf"]), None, "it is known to be plain");
        assert!(host.read_again(true));
        assert!(!host.read_unknown(&rows), "no group waits for it");
        host.read().await.unwrap();
        assert_eq!(found(&host, &["pf0hpf"]).as_deref(), Some("pf0hpf"));
    }

    #[tokio::test]
    async fn an_interface_that_is_recreated_while_sysfs_is_read_is_read_again() {
        let sysfs = tempfile::tempdir().unwrap();
        let (mut host, rows) = reading(sysfs.path());
        assert!(host.read_unknown(&rows));
        host.links_changed(table(&[(3, "pf0hpf")]));
        host.read().await.unwrap();
        assert!(host.read_unknown(&rows));
        host.read().await.unwrap();
        assert!(!host.read_unknown(&rows));
    }

    #[test]
    fn no_group_waits_for_the_interface_of_a_pod() {
        let mut node = Node::default();
        node.bridge("br-ex", "p0", &[]);
        node.map("physnet", "br-ex");
        node.bridge("br-int", "pf0vf7", &[]);
        node.bridge("br-pods", "pf0vf8", &[]);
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
    fn a_named_representor_is_followed_through_names_and_its_return() {
        let mut host = on_dpu("rep0-0");
        let ports = ["p0", "rep0-0", "host0"];
        assert_eq!(found(&host, &ports).as_deref(), Some("rep0-0"), "late");
        host.links_changed(table(&[(2, "p0"), (3, "rep0-0")]));
        let renamed = host.links_changed(table(&[(2, "p0"), (3, "host0")]));
        assert_eq!(renamed.renamed.len(), 1);
        assert_eq!(found(&host, &ports).as_deref(), Some("host0"));
        host.links_changed(table(&[(2, "p0")]));
        assert_eq!(found(&host, &ports).as_deref(), Some("rep0-0"), "gone");
        // Another interface that has the index of the former one is not it.
        host.links_changed(table(&[(2, "p0"), (3, "host0")]));
        assert_eq!(found(&host, &ports).as_deref(), Some("rep0-0"));
        host.links_changed(table(&[(2, "p0"), (3, "host0"), (9, "rep0-0")]));
        host.links_changed(table(&[(2, "p0"), (9, "host1")]));
        assert_eq!(found(&host, &["p0", "host1"]).as_deref(), Some("host1"));
        host.links_changed(table(&[(2, "p0"), (9, "host1"), (12, "rep0-0")]));
        assert_eq!(
            found(&host, &["p0", "host1", "rep0-0"]).as_deref(),
            Some("rep0-0"),
            "its name goes before its past"
        );
    }
}
