//! Defines the [`Lab`] struct. Its methods are implemented in the sibling modules.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use super::{
    daemon::{Daemon, Process},
    database::Database,
    directory::{Directory, State},
    namespace::Namespace,
    network::Network,
    programs::Programs,
    secondary_localnet::SecondaryLocalnet,
};

/// A running lab. Dropping it kills its processes and removes its namespaces and directory.
#[derive(Debug)]
pub struct Lab {
    pub(super) directory: Directory,
    pub(super) state: State,
    pub(super) programs: Programs,
    pub(super) node: Namespace,
    pub(super) external: Namespace,
    pub(super) networks: BTreeSet<Network>,
    pub(super) daemons: BTreeMap<Daemon, Process>,
    /// The flow manager, if it was started by this process.
    pub(super) manager: Option<Process>,
    pub(super) databases: Mutex<BTreeMap<Daemon, Database>>,
    pub(super) secondaries: Vec<SecondaryLocalnet>,
}
