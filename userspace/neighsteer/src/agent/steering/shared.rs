//! Configuration and channels shared by the per-bridge steering tasks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::steering::plan::ManagerBehaviours;
use tokio::sync::watch;

use super::record::BridgeSteering;
use crate::agent::{model::Desired, state::StateFile};

/// The steering status of every bridge, by name.
pub(crate) type Statuses = BTreeMap<Arc<str>, BridgeSteering>;

/// How ovnkube-node handles ARP and NDP on each bridge, keyed by bridge name.
pub(crate) type Managers = BTreeMap<Arc<str>, ManagerBehaviours>;

/// Keeps flows, no-flood flags and static FDB entries in sync with the plan, using one task per
/// bridge.
#[derive(Debug)]
pub(crate) struct Steering {
    /// The OpenFlow client for the bridges' flows and ports.
    pub(crate) switch: Switch,
    /// The record of the port flags and FDB entries that we changed.
    pub(crate) state: StateFile,
    /// How often each bridge is compared with its plan, even without an event.
    pub(crate) check_interval: Duration,
    /// The desired state of every bridge.
    pub(crate) desired: watch::Receiver<Arc<Desired>>,
    /// Publishes the steering status of every bridge.
    pub(crate) statuses: watch::Sender<Statuses>,
}
