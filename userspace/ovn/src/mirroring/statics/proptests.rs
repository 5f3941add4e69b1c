//! Property tests for the static bindings. They run random event sequences against a model server
//! and compare the writes of the `StaticBindings` state machine with a full recomputation.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;
use proptest::{prelude::*, sample::select};

use super::{
    Mode, RowOperation, Settings, Treatment, WantedBinding,
    tests::{Harness, MAC_A, MAC_B, target, uuid, wanted_bindings},
};
use crate::mirroring::{
    statics::{RowWrite, Target, tests::server::Notification},
    writer::FailureKind,
};

/// Node addresses (one in two spellings), two masquerade addresses, and an invalid address.
const ADDRESSES: [&str; 7] = [
    "192.0.2.1",
    "192.0.2.2",
    "fd00::1",
    "FD00:0::1",
    "169.254.0.2",
    "fd69::4",
    "unknown",
];
/// How many of `ADDRESSES` are node addresses.
const NODE_ADDRESSES: usize = 4;
/// Three gateway router ports, and one port that the agent must never touch.
const PORTS: [&str; 4] = ["rtoe-GR_0", "rtoe-GR_1", "rtoe-GR_2", "rtos-node"];
/// How many of `PORTS` are gateway router ports.
const GATEWAY_PORTS: usize = 3;
/// The roles that decide whether a port's rows are inserted, maintained, ignored or deleted.
const TREATMENTS: [Treatment; 8] = [
    Treatment::Follower,
    Treatment::UplinkSource,
    Treatment::DefaultSource,
    Treatment::Held,
    Treatment::Paused,
    Treatment::Leaving,
    Treatment::Recreated,
    Treatment::Gone,
];

/// One event of a generated history. `address` indexes `ADDRESSES`, and `port` indexes `PORTS`.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A node address is assigned a MAC, marked as `Keep`, or removed.
    SetNodeAddress {
        address: usize,
        wanted: Option<WantedBinding>,
    },
    /// The node inventory is lost or restored.
    ToggleInventory,
    /// Another client writes a row. `overrides` is its `override_dynamic_mac` column.
    ForeignWrite {
        port: usize,
        address: usize,
        mac: Option<Mac>,
        overrides: bool,
    },
    /// Another client deletes a row.
    ForeignDelete { port: usize, address: usize },
    /// A port gets another role, which decides how its rows are treated, or it is recreated.
    SetTreatment { port: usize, treatment: Treatment },
    /// A port is deleted without notifying the agent.
    DeletePort { port: usize },
    /// The mode changes.
    SetMode { mode: Mode },
    /// Time passes.
    Advance { ms: u32 },
    /// The agent reads up to this many messages from the server.
    Read { messages: usize },
    /// A transaction's outcome is delivered ahead of its row changes.
    DeliverOutcomeEarly,
    /// The agent sends one transaction.
    Send,
    /// The connection drops and a new snapshot is loaded.
    Reconnect { lost_messages: usize },
    /// The next transaction is refused.
    RefuseNext { kind: FailureKind },
}

/// Generates one event. The number before each arrow is its relative weight.
fn step() -> impl Strategy<Value = Step> {
    let address = 0..ADDRESSES.len();
    let port = 0..PORTS.len();
    let wanted = select(vec![
        Some(WantedBinding::Binding(MAC_A)),
        Some(WantedBinding::Binding(MAC_B)),
        Some(WantedBinding::Keep),
        None,
    ]);
    let mac = select(vec![None, Some(MAC_A), Some(MAC_B)]);
    let mode = prop_oneof![
        4 => Just(Mode::Write),
        1 => Just(Mode::Retain),
        1 => Just(Mode::Withdraw),
    ];
    let failure = select(vec![
        FailureKind::Unavailable,
        FailureKind::Constraint,
        FailureKind::GuardFailed,
    ]);
    prop_oneof![
        6 => (0..NODE_ADDRESSES, wanted)
            .prop_map(|(address, wanted)| Step::SetNodeAddress { address, wanted }),
        1 => Just(Step::ToggleInventory),
        3 => (port.clone(), address.clone(), mac, any::<bool>()).prop_map(
            |(port, address, mac, overrides)| Step::ForeignWrite { port, address, mac, overrides }
        ),
        3 => (port, address).prop_map(|(port, address)| Step::ForeignDelete { port, address }),
        3 => (0..GATEWAY_PORTS, select(TREATMENTS.to_vec()))
            .prop_map(|(port, treatment)| Step::SetTreatment { port, treatment }),
        1 => (0..GATEWAY_PORTS).prop_map(|port| Step::DeletePort { port }),
        1 => mode.prop_map(|mode| Step::SetMode { mode }),
        4 => prop_oneof![0..300_u32, 0..20_000_u32].prop_map(|ms| Step::Advance { ms }),
        8 => (0..8_usize).prop_map(|messages| Step::Read { messages }),
        2 => Just(Step::DeliverOutcomeEarly),
        8 => Just(Step::Send),
        1 => (0..6_usize).prop_map(|lost_messages| Step::Reconnect { lost_messages }),
        1 => failure.prop_map(|kind| Step::RefuseNext { kind }),
    ]
}

struct World {
    harness: Harness,
    nodes: Vec<(IpAddr, WantedBinding)>,
    has_inventory: bool,
    treatments: [Treatment; GATEWAY_PORTS],
    /// Each port's generation, which gives a recreated port a new UUID.
    generation: [u128; GATEWAY_PORTS],
}

impl World {
    fn new(errors_identify_rows: bool, rows_per_transaction: usize) -> Self {
        let mut harness = Harness::new(Settings {
            chunk_rows: rows_per_transaction,
            ..Settings::default()
        });
        harness.server.errors_identify_rows = errors_identify_rows;
        harness.machine.on_synced(harness.now);
        let mut world = Self {
            harness,
            nodes: Vec::new(),
            has_inventory: true,
            treatments: [Treatment::Follower; GATEWAY_PORTS],
            generation: [0; GATEWAY_PORTS],
        };
        world.set_targets();
        world.set_wanted();
        world
    }

    /// The ports, as the agent would find them.
    fn targets(&self) -> Vec<Target> {
        let remembered = self.harness.machine.remembered_ports();
        let targets = (0..GATEWAY_PORTS).map(|index| {
            let mut target = target(PORTS[index], self.treatments[index]);
            target.port_row = target
                .port_row
                .map(|Uuid(row)| uuid(row.as_u128() + self.generation[index]));
            target
        });
        let is_known = |target: &Target| {
            target.treatment != Treatment::Gone || remembered.contains(&target.port)
        };
        targets.filter(is_known).collect()
    }

    fn set_targets(&mut self) {
        // The agent reports targets once it has seen all of their rows.
        while self.harness.deliver_next() {}
        let targets = self.targets();
        self.harness.set_targets(targets);
    }

    fn set_wanted(&mut self) {
        let wanted = self
            .has_inventory
            .then(|| wanted_bindings(self.nodes.clone()));
        self.harness.set_wanted(wanted);
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::SetNodeAddress { address, wanted } => {
                let ip: IpAddr = ADDRESSES[address].parse().unwrap();
                self.nodes.retain(|(known, _)| *known != ip);
                if let Some(binding) = wanted {
                    self.nodes.push((ip, binding));
                }
                self.set_wanted();
            }
            Step::ToggleInventory => {
                self.has_inventory = !self.has_inventory;
                self.set_wanted();
            }
            Step::ForeignWrite {
                port,
                address,
                mac,
                overrides,
            } => {
                let server = &mut self.harness.server;
                server.put(PORTS[port], ADDRESSES[address], mac, overrides);
            }
            Step::ForeignDelete { port, address } => {
                if let Some(uuid) = self.harness.server.find(PORTS[port], ADDRESSES[address]) {
                    self.harness.server.delete(uuid);
                }
            }
            Step::SetTreatment { port, treatment } => {
                let is_gone = |treatment| treatment == Treatment::Gone;
                if is_gone(self.treatments[port]) != is_gone(treatment) {
                    self.generation[port] += 1;
                }
                self.treatments[port] = treatment;
                if is_gone(treatment) {
                    self.harness.server.ports.remove(PORTS[port]);
                }
                self.set_targets();
            }
            Step::DeletePort { port } => {
                self.harness.server.ports.remove(PORTS[port]);
            }
            Step::SetMode { mode } => {
                self.harness.set_mode(mode);
            }
            Step::Advance { ms } => self.harness.now = self.harness.now.after(ms.into()),
            Step::Read { messages } => {
                for _ in 0..messages {
                    self.harness.deliver_next();
                }
            }
            Step::DeliverOutcomeEarly => {
                let outbox = &mut self.harness.server.outbox;
                let is_outcome =
                    |notification: &Notification| matches!(notification, Notification::Outcome(..));
                let position = outbox.iter().position(is_outcome);
                if let Some(notification) = position.and_then(|at| outbox.remove(at)) {
                    outbox.push_front(notification);
                }
            }
            Step::Send => {
                self.send();
            }
            Step::Reconnect { lost_messages } => self.reconnect(lost_messages),
            Step::RefuseNext { kind } => {
                self.harness.server.next_failure = Some(kind);
            }
        }
    }

    /// Sends one transaction, asserting that it only touches our own rows. Returns `false` if there
    /// was nothing to send.
    fn send(&mut self) -> bool {
        let Some(batch) = self.harness.take_batch() else {
            return false;
        };
        for operation in &batch.operations {
            assert!(
                !self.harness.settings.masquerade.contains(operation.ip),
                "{operation:?}"
            );
            assert!(operation.port.starts_with("rtoe-"), "{operation:?}");
            if let RowWrite::Delete { uuid } = operation.write
                && let Some((row, _)) = self.harness.server.rows.get(&uuid)
            {
                assert_eq!(row.port, operation.port);
            }
        }
        self.harness.server.transact(&batch);
        true
    }

    /// Reconnects, dropping the last `lost_messages` messages, and then loads a new snapshot.
    fn reconnect(&mut self, lost_messages: usize) {
        let delivered_messages = self
            .harness
            .server
            .outbox
            .len()
            .saturating_sub(lost_messages);
        for _ in 0..delivered_messages {
            self.harness.deliver_next();
        }
        let lost = std::mem::take(&mut self.harness.server.outbox);
        self.harness.machine.on_disconnect();
        let gone = lost.iter().filter_map(|notification| match notification {
            Notification::Gone(uuid) => Some(*uuid),
            _ => None,
        });
        for uuid in gone {
            self.harness.machine.remove(uuid, self.harness.now);
        }
        for (row, _) in self.harness.server.rows.values() {
            self.harness.machine.upsert(row, self.harness.now);
        }
        self.harness.machine.on_synced(self.harness.now);
    }

    /// Reads notifications and sends transactions until none is left, and runs all timers.
    fn converge(&mut self) {
        self.harness.server.next_failure = None;
        for (index, treatment) in self.treatments.into_iter().enumerate() {
            let port = PORTS[index];
            if treatment != Treatment::Gone && !self.harness.server.ports.contains_key(port) {
                // Recreate the deleted port.
                self.generation[index] += 1;
            }
        }
        let max_rounds = 60;
        for _ in 0..max_rounds {
            self.set_targets();
            while self.harness.deliver_next() || self.send() {}
            match self.harness.machine.next_deadline() {
                Some(next) => self.harness.now = self.harness.now.max(next),
                None => break,
            }
        }
        self.set_targets();
    }
}

fn run(steps: &[Step], errors_identify_rows: bool, rows_per_transaction: usize) -> World {
    let mut world = World::new(errors_identify_rows, rows_per_transaction);
    for step in steps {
        world.step(*step);
    }
    world
}

fn sorted(mut operations: Vec<RowOperation>) -> Vec<RowOperation> {
    operations.sort();
    operations
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// After any sequence of events, every port converges to the recomputed state and writing
    /// stops.
    #[test]
    fn any_history_converges_to_recomputed_state(
        steps in prop::collection::vec(step(), 1..80),
        errors_identify_rows: bool,
        rows_per_transaction in 1..6_usize,
    ) {
        let mut world = run(&steps, errors_identify_rows, rows_per_transaction);
        world.converge();
        prop_assert_eq!(world.harness.writes_still_needed(), []);
        prop_assert!(world.harness.machine.is_idle());
        prop_assert_eq!(world.harness.machine.next_deadline(), None);
        let transactions = world.harness.server.transactions;
        world.harness.advance_ms(600_000);
        prop_assert_eq!(world.harness.server.transactions, transactions);
    }

    /// Once the batching window and every backoff have ended, the planned writes match the
    /// recomputed ones.
    #[test]
    fn incremental_plan_matches_recomputation(steps in prop::collection::vec(step(), 1..60)) {
        let errors_identify_rows = true;
        let mut world = run(&steps, errors_identify_rows, usize::MAX);
        world.harness.machine.on_disconnect();
        let lost_messages = 0;
        world.reconnect(lost_messages);
        while world.harness.deliver_next() {}
        world.set_targets();
        let recomputed = world.harness.writes_still_needed();
        // Outlast the batching window and every backoff.
        world.harness.now = world.harness.now.after(700_000);
        let mut planned = Vec::new();
        while let Some(batch) = world.harness.take_batch() {
            planned.extend(batch.operations);
        }
        prop_assert_eq!(sorted(planned), recomputed);
    }
}
