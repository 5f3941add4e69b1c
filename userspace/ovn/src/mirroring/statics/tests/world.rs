//! Test harness that drives the static binding state machine against a simulated server in virtual
//! time.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::server::{Notification, Server};
use crate::{
    base::time::Millis,
    mirroring::statics::{
        Batch, BridgeBindings, Mode, RowOperation, Settings, StaticBindings, Target, Treatment,
        WantedBinding, WantedBindings, recompute,
    },
};

pub(crate) const MAC_A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
pub(crate) const MAC_B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

pub(crate) fn uuid(number: u128) -> Uuid {
    Uuid(uuid::Uuid::from_u128(number))
}

/// Derives the UUID of a router port's row from its name.
pub(crate) fn port_row(port: &str) -> Uuid {
    // A 90-bit hash of the name. Bit 100 keeps it apart from the UUIDs of other rows.
    let mix = |sum: u128, byte: u8| (sum * 257 + u128::from(byte)) % (1 << 90);
    uuid((1 << 100) + port.bytes().fold(0, mix))
}

/// Builds a router port on `breth0` that may get static bindings, in a role such as follower.
pub(crate) fn target(port: &str, treatment: Treatment) -> Target {
    Target {
        port: port.into(),
        port_row: if treatment == Treatment::Gone {
            None
        } else {
            Some(port_row(port))
        },
        bridge: Some("breth0".into()),
        treatment,
    }
}

pub(crate) fn binding(ip: &str, mac: Mac) -> (IpAddr, WantedBinding) {
    (ip.parse().unwrap(), WantedBinding::Binding(mac))
}

/// Builds the desired bindings for `breth0`.
pub(crate) fn wanted_bindings(
    bindings: impl IntoIterator<Item = (IpAddr, WantedBinding)>,
) -> WantedBindings {
    let bindings = BridgeBindings {
        bindings: bindings.into_iter().collect(),
        ..BridgeBindings::default()
    };
    WantedBindings {
        bridges: BTreeMap::from([("breth0".into(), bindings)]),
        ..WantedBindings::default()
    }
}

pub(crate) struct Harness {
    pub(crate) machine: StaticBindings,
    pub(crate) server: Server,
    pub(crate) now: Millis,
    pub(crate) settings: Settings,
    pub(crate) mode: Mode,
    pub(crate) targets: Vec<Target>,
    pub(crate) wanted: Option<WantedBindings>,
}

impl Harness {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            machine: StaticBindings::new(settings.clone()),
            server: Server::default(),
            now: Millis(1_000_000),
            settings,
            mode: Mode::Write,
            targets: Vec::new(),
            wanted: None,
        }
    }

    /// Creates a harness with two followers and the given bindings. Its state machine has received
    /// the initial snapshot, so it may start writing.
    pub(crate) fn with_two_followers(wanted: WantedBindings) -> Self {
        let mut harness = Self::new(Settings::default());
        harness.set_targets(vec![
            target("rtoe-GR_blue", Treatment::Follower),
            target("rtoe-GR_green", Treatment::Follower),
        ]);
        harness.set_wanted(Some(wanted));
        harness.machine.on_synced(harness.now);
        harness
    }

    /// Creates a harness with two followers and runs it until all rows are written.
    pub(crate) fn settled(wanted: WantedBindings) -> Self {
        let mut harness = Self::with_two_followers(wanted);
        harness.advance_ms(10_000);
        assert_eq!(harness.writes_still_needed(), []);
        harness.server.transactions = 0;
        harness.server.rows_written = 0;
        harness
    }

    /// Sets the targets, and creates or deletes their ports on the server.
    pub(crate) fn set_targets(&mut self, targets: Vec<Target>) {
        for target in &targets {
            match target.port_row {
                Some(row) => self.server.ports.insert(Arc::clone(&target.port), row),
                None => self.server.ports.remove(&target.port),
            };
        }
        self.machine.set_targets(&targets, self.now);
        self.targets = targets;
    }

    /// Sets one port's role, such as follower or source.
    pub(crate) fn set_treatment(&mut self, port: &str, treatment: Treatment) {
        let mut targets = self.targets.clone();
        targets.retain(|target| &*target.port != port);
        targets.push(target(port, treatment));
        self.set_targets(targets);
    }

    pub(crate) fn set_wanted(&mut self, wanted: Option<WantedBindings>) {
        self.machine.set_wanted(wanted.as_ref(), self.now);
        self.wanted = wanted;
    }

    pub(crate) fn set_mode(&mut self, mode: Mode) {
        self.machine.set_mode(mode, self.now);
        self.mode = mode;
    }

    /// Delivers one message to the state machine. Returns `false` if there was none.
    pub(crate) fn deliver_next(&mut self) -> bool {
        let Some(notification) = self.server.outbox.pop_front() else {
            return false;
        };
        match notification {
            Notification::Row(row) => self.machine.upsert(&row, self.now),
            Notification::Gone(uuid) => self.machine.remove(uuid, self.now),
            Notification::Outcome(id, Ok(unmatched_operations)) => {
                self.machine.on_commit(id, &unmatched_operations, self.now)
            }
            Notification::Outcome(id, Err(failure)) => {
                self.machine.on_failure(id, &failure, self.now)
            }
        }
        true
    }

    pub(crate) fn take_batch(&mut self) -> Option<Batch> {
        self.machine.take_batch(self.now)
    }

    /// Reads notifications and sends transactions until none is left.
    pub(crate) fn run_until_quiet(&mut self) {
        loop {
            while self.deliver_next() {}
            let Some(batch) = self.take_batch() else {
                return;
            };
            self.server.transact(&batch);
        }
    }

    /// Runs the work that is due now, without advancing the time.
    pub(crate) fn run_due_work(&mut self) {
        self.advance_ms(0);
    }

    /// Advances the time by `ms` without running the state machine.
    pub(crate) fn advance_clock_only(&mut self, ms: u64) {
        self.now = self.now.after(ms);
    }

    /// Advances the time by `ms`, and runs the state machine at each of its deadlines.
    pub(crate) fn advance_ms(&mut self, ms: u64) {
        let end = self.now.after(ms);
        self.run_until_quiet();
        while let Some(next) = self.machine.next_deadline().filter(|next| *next <= end) {
            assert!(next > self.now, "the next deadline must be in the future");
            self.now = next;
            self.run_until_quiet();
        }
        self.now = end;
    }

    /// Returns the writes that a full recomputation would produce. Empty if the server's rows are
    /// up to date.
    pub(crate) fn writes_still_needed(&self) -> Vec<RowOperation> {
        recompute(
            self.server.rows.values().map(|(row, _)| row),
            &self.targets,
            self.wanted.as_ref(),
            self.mode,
            &self.settings.masquerade,
        )
    }

    pub(crate) fn mac(&self, port: &str, address: &str) -> Option<Mac> {
        let uuid = self.server.find(port, address)?;
        let (row, _) = &self.server.rows[&uuid];
        row.mac
    }
}
