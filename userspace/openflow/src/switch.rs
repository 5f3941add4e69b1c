//! Operations on a bridge: flows, ports, meters and packet-outs.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    Action, Cookie, Flow, FlowChanges, InstalledFlow, Mac, Match, Meter, OfPort, PortDescription,
    SwitchError,
    session::Session,
    wire::{Message, Request, Version},
};

/// The bridges of one ovs-vswitchd, by name. Each operation has a connection of its own, so that there
/// is nothing to keep alive; it costs below a millisecond.
#[derive(Clone, Debug)]
pub struct Switch {
    rundir: PathBuf,
    timeout: Duration,
}

impl Switch {
    /// The bridges whose management sockets are `<rundir>/<bridge>.mgmt`. An operation may take ten
    /// seconds.
    #[must_use]
    pub fn new(rundir: impl Into<PathBuf>) -> Self {
        Self {
            rundir: rundir.into(),
            timeout: Duration::from_secs(10),
        }
    }

    /// The same bridges with another time limit for each operation.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The run directory.
    #[must_use]
    pub fn rundir(&self) -> &Path {
        &self.rundir
    }

    /// Opens the connection of one operation, which is named by a verb.
    pub(crate) async fn connect(
        &self,
        bridge: &str,
        operation: &'static str,
        version: Version,
    ) -> Result<Session, SwitchError> {
        Session::connect(&self.rundir, self.timeout, bridge, operation, version).await
    }

    /// The flows of a bridge: those with exactly this cookie, or all of them.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn dump_flows(
        &self,
        bridge: &str,
        cookie: Option<Cookie>,
    ) -> Result<Vec<InstalledFlow>, SwitchError> {
        self.list_flows(bridge, Request::Flows(cookie)).await
    }

    /// The flows of a bridge whose match is this one or a narrower one.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn dump_flows_matching(
        &self,
        bridge: &str,
        matches: &Match,
    ) -> Result<Vec<InstalledFlow>, SwitchError> {
        self.list_flows(bridge, Request::FlowsMatching(matches))
            .await
    }

    async fn list_flows(
        &self,
        bridge: &str,
        request: Request<'_>,
    ) -> Result<Vec<InstalledFlow>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the flows", Version::V1_3)
            .await?;
        let parts = session.list(request).await?;
        let flows = parts.into_iter().filter_map(|part| match part {
            Message::Flows(flows) => Some(flows),
            _ => None,
        });
        Ok(flows.flatten().collect())
    }

    /// Switches frames as `NORMAL` does, as if they had come by this port.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn switch_frames(
        &self,
        bridge: &str,
        from: OfPort,
        frames: &[Vec<u8>],
    ) -> Result<(), SwitchError> {
        let mut session = self.connect(bridge, "send frames", Version::V1_0).await?;
        for frame in frames {
            session.send(Request::Switch { from, frame })?;
        }
        match session.settle(Request::Barrier).await? {
            Some((_, error)) => Err(session.rejected("a frame", &error)),
            None => Ok(()),
        }
    }

    /// The meters of a bridge.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn meters(&self, bridge: &str) -> Result<Vec<Meter>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the meters", Version::V1_3)
            .await?;
        let parts = session.list(Request::Meters).await?;
        let meters = parts.into_iter().filter_map(|part| match part {
            Message::Meters(meters) => Some(meters),
            _ => None,
        });
        Ok(meters.flatten().collect())
    }

    /// Deletes, then adds, in one bundle: all of it happens or nothing. A deletion takes only a
    /// flow with the very cookie, table, priority and match.
    ///
    /// # Errors
    /// As [`SwitchError`] says; after an error the bridge has the flows that it had before.
    pub async fn change_flows(
        &self,
        bridge: &str,
        changes: &FlowChanges,
    ) -> Result<(), SwitchError> {
        if changes.is_empty() {
            return Ok(());
        }
        let mut session = self.connect(bridge, "change flows", Version::V1_3).await?;
        let actions = changes.add.iter().flat_map(|flow| &flow.actions);
        let meters = actions.filter_map(|action| match action {
            Action::MeteredController { meter, .. } => Some(*meter),
            _ => None,
        });
        for meter in BTreeSet::from_iter(meters) {
            // A flow is bound to its meter when it is added. It is refused if the meter exists, or if the datapath
            // has none: the flows work in both cases.
            session.send(Request::AddMeter(meter))?;
            session.settle(Request::Barrier).await?;
        }
        session.send(Request::OpenBundle)?;
        let mut sent = BTreeMap::new();
        for flow in &changes.delete {
            sent.insert(session.send(Request::Delete(flow))?, flow);
        }
        for flow in &changes.add {
            sent.insert(session.send(Request::Add(flow))?, flow);
        }
        // Open vSwitch keeps the good changes of a bundle beside one that it could not read: read all
        // errors before committing. It forgets a bundle whose connection ends.
        for request in [Request::Barrier, Request::CommitBundle] {
            if let Some((xid, error)) = session.settle(request).await? {
                let request = match sent.get(&xid) {
                    Some(flow) => format!("the flow `{flow}`"),
                    None => "the bundle".to_owned(),
                };
                return Err(session.rejected(request, &error));
            }
        }
        Ok(())
    }

    /// Those of these meters that the bridge has with the settings with which [`Switch::change_flows`] adds them.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn packet_in_meters(
        &self,
        bridge: &str,
        meters: &[u32],
    ) -> Result<Vec<u32>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the meters", Version::V1_3)
            .await?;
        let parts = session.list(Request::MeterConfigs).await?;
        let there = parts.into_iter().filter_map(|part| match part {
            Message::MeterConfigs(meters) => Some(meters),
            _ => None,
        });
        let ours = there.flatten().filter(|it| it.is_for_packet_ins);
        Ok(ours
            .map(|it| it.number)
            .filter(|it| meters.contains(it))
            .collect())
    }

    /// The number and the rate of each meter that limits packets a second.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn meter_rates(&self, bridge: &str) -> Result<Vec<(u32, u32)>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the meters", Version::V1_3)
            .await?;
        let parts = session.list(Request::MeterConfigs).await?;
        let meters = parts.into_iter().filter_map(|part| match part {
            Message::MeterConfigs(meters) => Some(meters),
            _ => None,
        });
        Ok(meters
            .flatten()
            .filter_map(|it| Some((it.number, it.packet_rate?)))
            .collect())
    }

    /// Deletes meters.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn delete_meters(&self, bridge: &str, meters: &[u32]) -> Result<(), SwitchError> {
        if meters.is_empty() {
            return Ok(());
        }
        let mut session = self.connect(bridge, "delete meters", Version::V1_3).await?;
        for meter in meters {
            session.send(Request::DeleteMeter(*meter))?;
        }
        match session.settle(Request::Barrier).await? {
            Some((_, error)) => Err(session.rejected("to delete a meter", &error)),
            None => Ok(()),
        }
    }

    /// Adds flows in one bundle.
    ///
    /// # Errors
    /// As [`Switch::change_flows`].
    pub async fn add_flows(&self, bridge: &str, flows: &[Flow]) -> Result<(), SwitchError> {
        let changes = FlowChanges {
            add: flows.to_vec(),
            ..FlowChanges::default()
        };
        self.change_flows(bridge, &changes).await
    }

    /// Deletes flows, each only with its own cookie, in one bundle.
    ///
    /// # Errors
    /// As [`Switch::change_flows`].
    pub async fn delete_flows(&self, bridge: &str, flows: &[Flow]) -> Result<(), SwitchError> {
        let changes = FlowChanges {
            delete: flows.to_vec(),
            ..FlowChanges::default()
        };
        self.change_flows(bridge, &changes).await
    }

    /// Sends frames by one port (packet-out), and returns once the bridge has done so.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn output(
        &self,
        bridge: &str,
        to: OfPort,
        frames: &[Vec<u8>],
    ) -> Result<(), SwitchError> {
        let mut session = self.connect(bridge, "send frames", Version::V1_0).await?;
        for frame in frames {
            session.send(Request::Output { to, frame })?;
        }
        match session.settle(Request::Barrier).await? {
            Some((_, error)) => Err(session.rejected("a packet-out", &error)),
            None => Ok(()),
        }
    }

    /// The ports of a bridge by number, the bridge's own LOCAL one aside.
    ///
    /// # Errors
    /// As [`SwitchError`] says.
    pub async fn ports(&self, bridge: &str) -> Result<Vec<PortDescription>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the ports", Version::V1_0)
            .await?;
        Ok(ports(&session.list(Request::Ports).await?))
    }

    /// Sets (`true`) or clears no-flood on ports, any number at once. All are tried, whichever fails.
    ///
    /// # Errors
    /// The first failure, as [`SwitchError`] says.
    pub async fn set_no_flood(
        &self,
        bridge: &str,
        wanted: &BTreeMap<OfPort, bool>,
    ) -> Result<(), SwitchError> {
        if wanted.is_empty() {
            return Ok(());
        }
        let mut session = self.connect(bridge, "change ports", Version::V1_0).await?;
        let listed = session.list(Request::Ports).await?;
        let there = by_number(&listed);
        let mut failure = None;
        let mut sent = BTreeMap::new();
        for (&ofport, &on) in wanted {
            match there.get(&ofport) {
                None => {
                    let bridge = bridge.to_owned();
                    failure.get_or_insert(SwitchError::NoSuchPort { bridge, ofport });
                }
                Some((port, _)) if port.no_flood == on => {}
                Some(&&(_, mac)) => {
                    let xid = session.send(Request::NoFlood { ofport, mac, on })?;
                    sent.insert(xid, ofport);
                }
            }
        }
        if !sent.is_empty()
            && let Some((xid, error)) = session.settle(Request::Barrier).await?
        {
            let request = match sent.get(&xid) {
                Some(port) => format!("the change to port {port}"),
                None => "a barrier".to_owned(),
            };
            failure.get_or_insert(session.rejected(request, &error));
        }
        failure.map_or(Ok(()), Err)
    }
}

/// The ports of a list in parts, with their MACs.
fn by_number(parts: &[Message]) -> BTreeMap<OfPort, &(PortDescription, Mac)> {
    let ports = parts.iter().filter_map(|part| match part {
        Message::Ports(ports) => Some(ports),
        _ => None,
    });
    ports.flatten().map(|it| (it.0.ofport, it)).collect()
}

/// The ports of a list in parts, by number.
pub(crate) fn ports(parts: &[Message]) -> Vec<PortDescription> {
    let ports = by_number(parts).into_values();
    ports.map(|(port, _)| port.clone()).collect()
}
