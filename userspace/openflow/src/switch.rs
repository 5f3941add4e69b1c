//! The OpenFlow client. Provides one-shot operations to list and modify a bridge's flows, ports and
//! meters, and to send packet-outs.
//!
//! A "lasting" flow is installed as two halves, so that it survives ovnkube-node's periodic
//! `replace-flows`; see [`crate::lasting`]. The halves differ in one bit of the VLAN priority.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use neighsteer_common::ids::{Mac, OfPort};

use crate::{
    changes::FlowChanges,
    description::PortDescription,
    error::SwitchError,
    flow::{Action, Flow, InstalledFlow},
    ids::Cookie,
    lasting::{self, HardTimeout, Tci, Timeouts},
    matching::Match,
    packet_in_rate::PACKET_IN_RATE,
    session::{Rejection, Session},
    wire::{Message, Request, Version},
};

/// An OpenFlow client for the bridges of one ovs-vswitchd instance. Each operation opens its own
/// connection, which takes under a millisecond and avoids the need for keepalives.
#[derive(Clone, Debug)]
pub struct Switch {
    rundir: PathBuf,
    timeout: Duration,
    /// Set if flows are added as lasting flows.
    lasting_hard_timeout: Option<HardTimeout>,
    idle_timeout: fn(&Flow) -> u16,
}

impl Switch {
    /// Creates a client that connects to `<rundir>/<bridge>.mgmt`. Operations time out after ten
    /// seconds by default.
    #[must_use]
    pub fn new(rundir: impl Into<PathBuf>) -> Self {
        Self {
            rundir: rundir.into(),
            timeout: Duration::from_secs(10),
            lasting_hard_timeout: None,
            idle_timeout: |_| 0,
        }
    }

    /// Sets the timeout of each operation.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Makes this client add flows in a form that ovnkube-node's `replace-flows` leaves in place.
    #[must_use]
    pub fn with_lasting_flows(mut self, hard_timeout: HardTimeout) -> Self {
        self.lasting_hard_timeout = Some(hard_timeout);
        self
    }

    /// Sets the idle timeout for lasting flows in seconds, with 0 meaning no timeout. A flow with
    /// an idle timeout is only installed for frames without a VLAN priority, because the half for
    /// the remaining frames would stay idle and expire.
    #[must_use]
    pub fn with_idle_timeout(mut self, idle_timeout: fn(&Flow) -> u16) -> Self {
        self.idle_timeout = idle_timeout;
        self
    }

    /// Returns whether this client adds lasting flows.
    #[must_use]
    pub const fn has_lasting_flows(&self) -> bool {
        self.lasting_hard_timeout.is_some()
    }

    /// Returns the requests needed to add `flow`, as a lasting flow if those are enabled.
    pub(crate) fn add_requests<'a>(&self, flow: &'a Flow) -> Vec<Request<'a>> {
        let Some(hard_timeout) = self.lasting_hard_timeout else {
            return vec![Request::Add(flow)];
        };
        let timeouts = Timeouts {
            idle: (self.idle_timeout)(flow),
            hard: hard_timeout(flow),
        };
        let mut halves = Tci::for_flow(flow);
        if timeouts.idle > 0 {
            // Keep only the half for frames without a VLAN priority; see `with_idle_timeout`.
            halves.truncate(1);
        }
        let add = |tci| Request::AddLasting(flow, tci, timeouts);
        halves.into_iter().map(add).collect()
    }

    /// Returns the directory containing the management sockets.
    #[must_use]
    pub fn rundir(&self) -> &Path {
        &self.rundir
    }

    /// Opens a connection for a single operation. `operation` describes it in error messages, e.g.
    /// `list the flows`.
    pub(crate) async fn connect(
        &self,
        bridge: &str,
        operation: &'static str,
        version: Version,
    ) -> Result<Session, SwitchError> {
        Session::connect(&self.rundir, self.timeout, bridge, operation, version).await
    }

    /// Lists a bridge's flows, optionally filtered by exact cookie.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn dump_flows(
        &self,
        bridge: &str,
        cookie: Option<Cookie>,
    ) -> Result<Vec<InstalledFlow>, SwitchError> {
        self.list_flows(bridge, Request::Flows(cookie)).await
    }

    /// Lists the flows whose match is at least as specific as `matches`.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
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
        let parts = session.send_and_collect(request).await?;
        let flows = parts.into_iter().filter_map(|part| match part {
            Message::Flows(flows) => Some(flows),
            _ => None,
        });
        Ok(lasting::merge_halves(flows.flatten()))
    }

    /// Sends frames through `NORMAL` (packet-out), as if they had arrived on the port `from`.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn output_normal(
        &self,
        bridge: &str,
        from: OfPort,
        frames: &[Vec<u8>],
    ) -> Result<(), SwitchError> {
        let mut session = self.connect(bridge, "send frames", Version::V1_0).await?;
        for frame in frames {
            session.send(Request::OutputNormal { from, frame })?;
        }
        match session.send_and_wait(Request::Barrier).await? {
            Some(Rejection { error, .. }) => Err(session.rejection_error("a frame", &error)),
            None => Ok(()),
        }
    }

    /// Resubmits a frame to a table (packet-out) and waits for the bridge to process it.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn resubmit(&self, bridge: &str, table: u8, frame: &[u8]) -> Result<(), SwitchError> {
        let mut session = self.connect(bridge, "send frames", Version::V1_0).await?;
        session.send(Request::Resubmit { table, frame })?;
        match session.send_and_wait(Request::Barrier).await? {
            Some(Rejection { error, .. }) => Err(session.rejection_error("a frame", &error)),
            None => Ok(()),
        }
    }

    /// Deletes, then adds flows, in one atomic bundle. A deletion needs the exact cookie, table,
    /// priority and match. Meters that the new flows use are added first; a rejected meter is
    /// ignored.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request. If the bundle is rejected, no flows
    /// are changed.
    pub async fn change_flows(
        &self,
        bridge: &str,
        changes: &FlowChanges,
    ) -> Result<(), SwitchError> {
        if changes.is_empty() {
            return Ok(());
        }
        let mut session = self.connect(bridge, "change flows", Version::V1_3).await?;

        let meters: BTreeSet<_> = changes
            .add
            .iter()
            .flat_map(|flow| &flow.actions)
            .filter_map(|action| match action {
                Action::MeteredController { meter, .. } => Some(*meter),
                _ => None,
            })
            .collect();
        for meter in meters {
            // Flows bind to their meter when they are added, so add the meter first. This fails if
            // it already exists or the datapath doesn't support meters, but the flows work either
            // way.
            session.send(Request::AddMeter(meter, PACKET_IN_RATE))?;
            session.send_and_wait(Request::Barrier).await?;
        }

        session.send(Request::OpenBundle)?;
        let mut sent_by_xid = BTreeMap::new();
        for flow in &changes.delete {
            // The flow may be installed as an ordinary or a lasting flow, so delete both.
            sent_by_xid.insert(session.send(Request::Delete(flow))?, flow);
            for request in delete_lasting_requests(flow) {
                sent_by_xid.insert(session.send(request)?, flow);
            }
        }
        for flow in &changes.add {
            for request in self.add_requests(flow) {
                sent_by_xid.insert(session.send(request)?, flow);
            }
        }

        // Open vSwitch would commit the rest of a bundle after rejecting one of its messages, so
        // check for errors before the commit. It discards an open bundle when the connection ends.
        for request in [Request::Barrier, Request::CommitBundle] {
            if let Some(Rejection { xid, error }) = session.send_and_wait(request).await? {
                let request = match sent_by_xid.get(&xid) {
                    Some(flow) => format!("the flow `{flow}`"),
                    None => "the bundle".to_owned(),
                };
                return Err(session.rejection_error(request, &error));
            }
        }
        Ok(())
    }

    /// Returns the subset of `meters` that exist on the bridge and are configured exactly as
    /// [`Switch::change_flows`] would create them.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn packet_in_meters(
        &self,
        bridge: &str,
        meters: &[u32],
    ) -> Result<Vec<u32>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the meters", Version::V1_3)
            .await?;
        let parts = session.send_and_collect(Request::MeterConfigs).await?;
        let ours = parts
            .into_iter()
            .filter_map(|part| match part {
                Message::MeterConfigs(meters) => Some(meters),
                _ => None,
            })
            .flatten()
            .filter(|meter| meter.is_for_packet_ins);
        Ok(ours
            .map(|meter| meter.number)
            .filter(|number| meters.contains(number))
            .collect())
    }

    /// Returns `(ID, rate)` for each meter whose rate is in packets per second.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn meter_rates(&self, bridge: &str) -> Result<Vec<(u32, u32)>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the meters", Version::V1_3)
            .await?;
        let parts = session.send_and_collect(Request::MeterConfigs).await?;
        let meters = parts.into_iter().filter_map(|part| match part {
            Message::MeterConfigs(meters) => Some(meters),
            _ => None,
        });
        Ok(meters
            .flatten()
            .filter_map(|meter| Some((meter.number, meter.packet_rate?)))
            .collect())
    }

    /// Deletes the meters with these IDs.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn delete_meters(&self, bridge: &str, meters: &[u32]) -> Result<(), SwitchError> {
        if meters.is_empty() {
            return Ok(());
        }
        let mut session = self.connect(bridge, "delete meters", Version::V1_3).await?;
        for meter in meters {
            session.send(Request::DeleteMeter(*meter))?;
        }
        match session.send_and_wait(Request::Barrier).await? {
            Some(Rejection { error, .. }) => {
                Err(session.rejection_error("the request to delete a meter", &error))
            }
            None => Ok(()),
        }
    }

    /// Adds flows in a single bundle, replacing existing flows with the same table, priority and
    /// match regardless of cookie.
    ///
    /// # Errors
    /// See [`Switch::change_flows`].
    pub async fn add_flows(&self, bridge: &str, flows: &[Flow]) -> Result<(), SwitchError> {
        let changes = FlowChanges {
            add: flows.to_vec(),
            ..FlowChanges::default()
        };
        self.change_flows(bridge, &changes).await
    }

    /// Deletes `flows` in a single bundle. The cookie, table, priority and match must all be
    /// identical.
    ///
    /// # Errors
    /// See [`Switch::change_flows`].
    pub async fn delete_flows(&self, bridge: &str, flows: &[Flow]) -> Result<(), SwitchError> {
        let changes = FlowChanges {
            delete: flows.to_vec(),
            ..FlowChanges::default()
        };
        self.change_flows(bridge, &changes).await
    }

    /// Outputs frames to one port (packet-out), and returns once the bridge has processed them.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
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
        match session.send_and_wait(Request::Barrier).await? {
            Some(Rejection { error, .. }) => Err(session.rejection_error("a packet-out", &error)),
            None => Ok(()),
        }
    }

    /// Lists a bridge's ports in numerical order, excluding LOCAL.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn ports(&self, bridge: &str) -> Result<Vec<PortDescription>, SwitchError> {
        let mut session = self
            .connect(bridge, "list the ports", Version::V1_0)
            .await?;
        Ok(ports(&session.send_and_collect(Request::Ports).await?))
    }

    /// Lists the ports that have `OFPPC_NO_RECV` or `OFPPC_NO_FWD` set, along with the
    /// `ovs-ofctl mod-port` action that clears the flag.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn blocked_ports(
        &self,
        bridge: &str,
    ) -> Result<BTreeMap<OfPort, &'static str>, SwitchError> {
        const NO_RECV: u32 = 1 << 2;
        const NO_FWD: u32 = 1 << 5;
        const FLAGS: [(u32, &str); 2] = [(NO_RECV, "receive"), (NO_FWD, "forward")];
        let mut session = self
            .connect(bridge, "list the ports", Version::V1_0)
            .await?;
        let parts = session.send_and_collect(Request::Ports).await?;
        let blocked = ports_by_number(&parts)
            .into_iter()
            .filter_map(|(ofport, port)| {
                let (_, action) = FLAGS.into_iter().find(|(flag, _)| port.flags & flag != 0)?;
                Some((ofport, action))
            });
        Ok(blocked.collect())
    }

    /// Sets (`true`) or clears (`false`) no-flood on each of these ports. A failure on one port
    /// does not stop the others.
    ///
    /// # Errors
    /// Returns the first error if the bridge is unreachable, a port is missing, or a change is
    /// rejected.
    pub async fn set_no_flood(
        &self,
        bridge: &str,
        no_flood_by_port: &BTreeMap<OfPort, bool>,
    ) -> Result<(), SwitchError> {
        if no_flood_by_port.is_empty() {
            return Ok(());
        }
        let mut session = self.connect(bridge, "change ports", Version::V1_0).await?;
        let parts = session.send_and_collect(Request::Ports).await?;
        let existing = ports_by_number(&parts);

        let mut first_error = None;
        let mut sent_by_xid = BTreeMap::new();
        for (&ofport, &on) in no_flood_by_port {
            match existing.get(&ofport) {
                None => {
                    let bridge = bridge.to_owned();
                    first_error.get_or_insert(SwitchError::NoSuchPort { bridge, ofport });
                }
                Some(port) if port.description.no_flood == on => {}
                Some(port) => {
                    let xid = session.send(Request::NoFlood {
                        ofport,
                        mac: port.mac,
                        on,
                    })?;
                    sent_by_xid.insert(xid, ofport);
                }
            }
        }

        if !sent_by_xid.is_empty()
            && let Some(Rejection { xid, error }) = session.send_and_wait(Request::Barrier).await?
        {
            let request = match sent_by_xid.get(&xid) {
                Some(port) => format!("the change to port {port}"),
                None => "a barrier".to_owned(),
            };
            first_error.get_or_insert(session.rejection_error(request, &error));
        }
        match first_error {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

/// Returns the requests that delete the lasting form of a flow. Only neighsteer's flows have one.
pub(crate) fn delete_lasting_requests(flow: &Flow) -> Vec<Request<'_>> {
    if !flow.cookie.is_own() {
        return Vec::new();
    }
    Tci::for_flow(flow)
        .into_iter()
        .map(|tci| Request::DeleteLasting(flow, tci))
        .collect()
}

/// A port as listed in a multipart reply.
struct ListedPort<'a> {
    description: &'a PortDescription,
    mac: Mac,
    /// The port's `OFPPC_*` flags.
    flags: u32,
}

/// Indexes the ports in a multipart reply by number.
fn ports_by_number(parts: &[Message]) -> BTreeMap<OfPort, ListedPort<'_>> {
    parts
        .iter()
        .filter_map(|part| match part {
            Message::Ports(ports) => Some(ports),
            _ => None,
        })
        .flatten()
        .map(|(description, mac, flags)| {
            let port = ListedPort {
                description,
                mac: *mac,
                flags: *flags,
            };
            (description.ofport, port)
        })
        .collect()
}

/// Returns the ports in a multipart reply, sorted by number.
pub(crate) fn ports(parts: &[Message]) -> Vec<PortDescription> {
    ports_by_number(parts)
        .into_values()
        .map(|port| port.description.clone())
        .collect()
}
