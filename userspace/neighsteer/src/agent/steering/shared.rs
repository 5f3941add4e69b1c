//! What the tasks of all bridges share.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::watch;

use super::record::BridgeSteering;
use crate::{
    agent::{model::Desired, state::StateFile},
    openflow::Switch,
    plan::ManagerSigns,
};

/// The steering status of every bridge, by name.
pub type Statuses = BTreeMap<Arc<str>, BridgeSteering>;

/// How the ovnkube-node of every bridge handles ARP and NDP, by the bridge's name.
pub(crate) type Managers = BTreeMap<Arc<str>, ManagerSigns>;

/// Keeps each bridge's flows, no-flood flags and static FDB entry as planned, with one task for each bridge.
#[derive(Debug)]
pub struct Steering {
    /// The OpenFlow client for the bridges' flows and ports.
    pub switch: Switch,
    /// The record of the port flags and FDB entries that we changed.
    pub state: StateFile,
    /// How often each bridge is compared with its plan, even without an event.
    pub check_interval: Duration,
    /// The desired state of every bridge.
    pub desired: watch::Receiver<Arc<Desired>>,
    /// Publishes the steering status of every bridge.
    pub statuses: watch::Sender<Statuses>,
}
