//! Test harness that drives the static binding state machine against a simulated server in virtual
//! time.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::server::{Notification, Server};
use crate::{
    base::time::Millis,
    ids::Mac,
    mirroring::statics::{
        Batch, BridgeBindings, Mode, RowOperation, Settings, StaticBindings, Target, Treatment,
        Wanted, WantedBindings, recompute,
    },
    ovsdb::Uuid,
};

pub(in crate::mirroring::statics) const MAC_A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
pub(in crate::mirroring::statics) const MAC_B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

pub(in crate::mirroring::statics) fn uuid(number: u128) -> Uuid {
    Uuid(uuid::Uuid::from_u128(number))
}

/// Derives the UUID of a router port's row from its name.
pub(in crate::mirroring::statics) fn port_row(port: &str) -> Uuid {
    let mix = |sum: u128, byte: u8| (sum * 257 + u128::from(byte)) % (1 << 90);
    uuid((1 << 100) + port.bytes().fold(0, mix))
}

pub(in crate::mirroring::statics) fn target(port: &str, treatment: Treatment) -> Target {
    Target {
        port: port.into(),
        port_row: (treatment != Treatment::Gone).then(|| port_row(port)),
        bridge: Some("breth0".into()),
        treatment,
    }
}

pub(in crate::mirroring::statics) fn binding(ip: &str, mac: Mac) -> (IpAddr, Wanted) {
    (ip.parse().unwrap(), Wanted::Binding(mac))
}

/// Builds the desired bindings for `breth0`.
pub(in crate::mirroring::statics) fn wanted_bindings(
    bindings: impl IntoIterator<Item = (IpAddr, Wanted)>,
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

pub(in crate::mirroring::statics) struct Harness {
    pub(in crate::mirroring::statics) machine: StaticBindings,
    pub(in crate::mirroring::statics) server: Server,
    pub(in crate::mirroring::statics) now: Millis,
    pub(in crate::mirroring::statics) settings: Settings,
    pub(in crate::mirroring::statics) mode: Mode,
    pub(in crate::mirroring::statics) targets: Vec<Target>,
    pub(in crate::mirroring::statics) wanted: Option<WantedBindings>,
}

impl Harness {
    pub(in crate::mirroring::statics) fn new(settings: Settings) -> Self {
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

    /// Creates a synced harness with two followers and the given bindings.
    pub(in crate::mirroring::statics) fn with_two_followers(wanted: WantedBindings) -> Self {
        let mut harness = Self::new(Settings::default());
        harness.retarget(vec![
            target("rtoe-GR_blue", Treatment::Follower),
            target("rtoe-GR_green", Treatment::Follower),
        ]);
        harness.set_wanted(Some(wanted));
        harness.machine.synced(harness.now);
        harness
    }

    /// Creates a harness with two followers and runs it until all rows are written.
    pub(in crate::mirroring::statics) fn settled(wanted: WantedBindings) -> Self {
        let mut harness = Self::with_two_followers(wanted);
        harness.run(10_000);
        assert_eq!(harness.recomputed_writes(), []);
        harness.server.transactions = 0;
        harness.server.written = 0;
        harness
    }

    /// Sets the targets, and creates or deletes their ports on the server.
    pub(in crate::mirroring::statics) fn retarget(&mut self, targets: Vec<Target>) {
        for target in &targets {
            match target.port_row {
                Some(row) => self.server.ports.insert(Arc::clone(&target.port), row),
                None => self.server.ports.remove(&target.port),
            };
        }
        self.machine.set_targets(&targets, self.now);
        self.targets = targets;
    }

    /// Sets the treatment of one port.
    pub(in crate::mirroring::statics) fn set_treatment(
        &mut self,
        port: &str,
        treatment: Treatment,
    ) {
        let mut targets = self.targets.clone();
        targets.retain(|target| &*target.port != port);
        targets.push(target(port, treatment));
        self.retarget(targets);
    }

    pub(in crate::mirroring::statics) fn set_wanted(&mut self, wanted: Option<WantedBindings>) {
        self.machine.set_wanted(wanted.as_ref(), self.now);
        self.wanted = wanted;
    }

    pub(in crate::mirroring::statics) fn set_mode(&mut self, mode: Mode) {
        self.machine.set_mode(mode, self.now);
        self.mode = mode;
    }

    /// Delivers one message to the state machine. Returns `false` if there was none.
    pub(in crate::mirroring::statics) fn read(&mut self) -> bool {
        let Some(notification) = self.server.outbox.pop_front() else {
            return false;
        };
        match notification {
            Notification::Row(row) => self.machine.upsert(&row, self.now),
            Notification::Gone(uuid) => self.machine.remove(uuid, self.now),
            Notification::Outcome(id, Ok(missed)) => self.machine.committed(id, &missed, self.now),
            Notification::Outcome(id, Err(failure)) => self.machine.failed(id, &failure, self.now),
        }
        true
    }

    pub(in crate::mirroring::statics) fn take_batch(&mut self) -> Option<Batch> {
        self.machine.take_batch(self.now)
    }

    /// Reads notifications and sends transactions until none is left.
    pub(in crate::mirroring::statics) fn exchange(&mut self) {
        loop {
            while self.read() {}
            let Some(batch) = self.take_batch() else {
                return;
            };
            self.server.transact(&batch);
        }
    }

    /// Advances the time by `ms`, and runs the driver at each deadline.
    pub(in crate::mirroring::statics) fn run(&mut self, ms: u64) {
        let end = self.now.after(ms);
        self.exchange();
        while let Some(next) = self.machine.next_deadline().filter(|next| *next <= end) {
            assert!(next > self.now, "the next deadline must be in the future");
            self.now = next;
            self.exchange();
        }
        self.now = end;
    }

    /// Returns the writes that a full recomputation would produce.
    pub(in crate::mirroring::statics) fn recomputed_writes(&self) -> Vec<RowOperation> {
        recompute(
            self.server.rows.values().map(|(row, _)| row),
            &self.targets,
            self.wanted.as_ref(),
            self.mode,
            &self.settings.masquerade,
        )
    }

    pub(in crate::mirroring::statics) fn mac(&self, port: &str, address: &str) -> Option<Mac> {
        let uuid = self.server.find(port, address)?;
        let (row, _) = &self.server.rows[&uuid];
        row.mac
    }
}
