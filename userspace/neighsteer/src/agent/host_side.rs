//! The host on its DPU: reads sysfs for new interfaces, and follows configured ones when they are renamed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
};

use tokio::task::{JoinError, JoinSet};

use super::{
    mode::{HostConfig, NodeMode},
    model::Model,
    sysfs,
};
use crate::{
    datapath::netlink::LinkTable,
    representor::{Reading, Representors},
    rows::Rows,
    topology::Dpu,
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
    reading: BTreeSet<Arc<str>>,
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
/// While sysfs is read for an interface, the groups stay: call it again after [`HostSide::read`].
pub fn rebuild(model: &mut Model, host: Option<&mut HostSide>) -> bool {
    if let Some(host) = host {
        if !host.knows_all(model.rows()) {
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

impl HostSide {
    /// The host's half, where this is a DPU.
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
            reading: BTreeSet::new(),
        })
    }

    /// Whether sysfs was read for all interfaces of Open vSwitch. Otherwise it starts to read: two short files each.
    fn knows_all(&mut self, rows: &Rows) -> bool {
        let ordinary = (rows.interfaces.values())
            .filter(|it| !matches!(&*it.kind, "patch" | "internal" | "geneve" | "vxlan"));
        let mut names: BTreeSet<_> = ordinary.map(|it| Arc::clone(&it.name)).collect();
        let representors = &mut self.dpu.representors;
        representors.retain(|name, _| names.contains(name));
        names.retain(|name| !representors.knows(name));
        if names.is_empty() {
            return true;
        }
        if !self.is_reading() {
            self.reading.clone_from(&names);
            let root = self.sysfs.clone();
            // No job of the watchdog: older kernels spin while they wait for the lock.
            let read = move |name: Arc<str>| (Arc::clone(&name), sysfs::read(&root, &name));
            self.reader
                .spawn_blocking(|| names.into_iter().map(read).collect());
        }
        false
    }

    /// Whether sysfs is being read.
    #[must_use]
    pub fn is_reading(&self) -> bool {
        !self.reader.is_empty()
    }

    /// Waits until sysfs has been read: for ever where it is not being read. Cancel-safe.
    ///
    /// # Errors
    /// Where the helper thread has panicked.
    pub async fn read(&mut self) -> Result<(), JoinError> {
        let Some(readings) = self.reader.join_next().await else {
            return std::future::pending().await;
        };
        for (interface, reading) in readings? {
            if let Ok(Some(port)) = &reading {
                tracing::debug!(%interface, port = %port.name, "port of an embedded switch");
            }
            if self.reading.remove(&interface) {
                self.dpu.representors.learn(&interface, reading);
            }
        }
        Ok(())
    }

    async fn learn(&mut self, rows: &Rows) -> Result<(), JoinError> {
        self.forget_problems();
        while !self.knows_all(rows) {
            self.read().await?;
        }
        Ok(())
    }

    /// Has sysfs read again where attributes could not be read or understood: a driver may still change them. Returns
    /// whether there are any.
    pub fn forget_problems(&mut self) -> bool {
        let representors = &mut self.dpu.representors;
        let has_problems = representors.has_problems();
        representors.retain(|_, reading| reading.is_ok());
        has_problems
    }

    /// Has sysfs read again for every interface without attributes of a switch: its driver may still add
    /// them.
    pub fn forget_what_told_nothing(&mut self) {
        let representors = &mut self.dpu.representors;
        representors.retain(|_, reading| matches!(reading, Ok(Some(_))));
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
        representors.retain(|name, _| !changes.names.contains(name));
        self.reading.retain(|name| !changes.names.contains(name));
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
        (host.unwrap(), node.rows())
    }

    #[tokio::test]
    async fn what_sysfs_did_not_tell_is_read_again_until_it_does() {
        let sysfs = tempfile::tempdir().unwrap();
        let port = sysfs.path().join("class/net/pf0hpf");
        std::fs::create_dir_all(&port).unwrap();
        std::fs::write(port.join("phys_switch_id"), "abc").unwrap();
        let (mut host, rows) = reading(sysfs.path());
        host.learn(&rows).await.unwrap();
        assert!(host.dpu.representors.has_problems());
        assert_eq!(found(&host, &["pf0hpf"]), None);
        std::fs::write(port.join("phys_port_name"), "pf0hpf").unwrap();
        host.learn(&rows).await.unwrap();
        assert!(!host.dpu.representors.has_problems());
        assert_eq!(found(&host, &["pf0hpf"]).as_deref(), Some("pf0hpf"));
    }

    #[tokio::test]
    async fn sysfs_that_told_nothing_is_read_again_where_a_bridge_lacks_its_host() {
        let sysfs = tempfile::tempdir().unwrap();
        let port = sysfs.path().join("class/net/pf0hpf");
        std::fs::create_dir_all(&port).unwrap();
        let (mut host, rows) = reading(sysfs.path());
        host.learn(&rows).await.unwrap();
        std::fs::write(port.join("phys_switch_id"), "abc").unwrap();
        std::fs::write(port.join("phys_port_name"), "pf0hpf").unwrap();
        host.learn(&rows).await.unwrap();
        assert_eq!(found(&host, &["pf0hpf"]), None, "it is known to be plain");
        host.forget_what_told_nothing();
        host.learn(&rows).await.unwrap();
        assert_eq!(found(&host, &["pf0hpf"]).as_deref(), Some("pf0hpf"));
    }

    #[tokio::test]
    async fn an_interface_that_is_made_anew_while_sysfs_is_read_is_read_again() {
        let sysfs = tempfile::tempdir().unwrap();
        let (mut host, rows) = reading(sysfs.path());
        assert!(!host.knows_all(&rows));
        host.links_changed(table(&[(3, "pf0hpf")]));
        host.read().await.unwrap();
        assert!(!host.knows_all(&rows));
        host.read().await.unwrap();
        assert!(host.knows_all(&rows));
    }

    #[test]
    fn changes_are_told_apart() {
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
