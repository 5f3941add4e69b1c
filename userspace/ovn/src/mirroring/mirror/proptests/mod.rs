//! Property tests that run random event sequences against a model server and compare the mirror
//! with a full recomputation.

mod server;
mod world;

use proptest::prelude::*;

use self::world::{Step, World};
use super::{MirrorTo, RowOperation};

const ROUTER_COUNT: usize = 4;
const ADDRESS_COUNT: usize = 5;
/// How many deadlines a test waits for before the mirror must have converged.
const MAX_SETTLE_ROUNDS: usize = 40;

/// Generates one event. The number before each arrow is its relative weight.
fn step() -> impl Strategy<Value = Step> {
    let address = 0..ADDRESS_COUNT;
    let router = 0..ROUTER_COUNT;
    prop_oneof![
        6 => (address.clone(), 0..3_u8).prop_map(|(address, mac)| Step::Learn { address, mac }),
        4 => address.clone().prop_map(|address| Step::RefreshSourceRow { address }),
        2 => address.clone().prop_map(|address| Step::DeleteSourceRow { address }),
        3 => (router.clone(), address.clone(), 0..3_u8, 0..400_000_u32).prop_map(
            |(router, address, mac, age_ms)| Step::ForeignWrite { router, address, mac, age_ms }
        ),
        3 => (router.clone(), address.clone())
            .prop_map(|(router, address)| Step::DeleteFollowerRow { router, address }),
        2 => router.clone().prop_map(|router| Step::ToggleRouter { router }),
        1 => router.prop_map(|router| Step::SetSource { router }),
        1 => address.prop_map(|address| Step::ToggleNodeIp { address }),
        1 => (prop_oneof![Just(MirrorTo::Auto), Just(MirrorTo::All), Just(MirrorTo::Asked)], any::<bool>())
            .prop_map(|(setting, has_packet_ins)| Step::SetMode { setting, has_packet_ins }),
        4 => (0..ROUTER_COUNT, 0..ADDRESS_COUNT)
            .prop_map(|(router, address)| Step::ToggleNeighbourUse { router, address }),
        4 => prop_oneof![0..300_u32, 0..200_000_u32].prop_map(|ms| Step::Advance { ms }),
        8 => (0..8_usize).prop_map(|messages| Step::Read { messages }),
        2 => Just(Step::DeliverOutcomeEarly),
        8 => Just(Step::Send),
        1 => (0..6_usize).prop_map(|lost_messages| Step::Reconnect { lost_messages }),
        1 => (0..2_usize).prop_map(|kind| Step::FailNextTransaction { kind }),
    ]
}

/// Generates a [`step`] or a router's ARP request or NS.
fn step_or_request() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => step(),
        2 => (0..ROUTER_COUNT, 0..ADDRESS_COUNT)
            .prop_map(|(router, address)| Step::Request { router, address }),
    ]
}

fn run(steps: &[Step], errors_identify_rows: bool) -> World {
    run_in(World::new(errors_identify_rows), steps)
}

fn run_in(mut world: World, steps: &[Step]) -> World {
    for step in steps {
        world.step(*step);
    }
    world.decide_undecided_addresses();
    world
}

/// Formats and sorts writes. Omits their reasons, which cannot be recomputed from the rows.
fn sorted_writes(operations: Vec<RowOperation>) -> Vec<String> {
    let mut writes: Vec<String> = operations
        .into_iter()
        .map(|operation| format!("{} {} {:?}", operation.port, operation.ip, operation.write))
        .collect();
    writes.sort();
    writes
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        ..ProptestConfig::default()
    })]

    /// After any sequence of events, the followers converge to the recomputed state and the mirror
    /// stops writing.
    #[test]
    fn any_history_converges_to_recomputed_state(
        steps in prop::collection::vec(step_or_request(), 1..80),
        errors_identify_rows: bool,
    ) {
        let mut world = run(&steps, errors_identify_rows);
        for _ in 0..MAX_SETTLE_ROUNDS {
            world.run_until_quiet();
            if world.recomputed_writes().is_empty() && world.mirror.is_idle() {
                break;
            }
            // A write is delayed, so advance to the next deadline.
            let deadline = world.mirror.next_deadline();
            prop_assert!(deadline.is_some());
            let wait = deadline.map_or(1, |at| at.since(world.now.at).max(1));
            world.advance(wait);
        }
        prop_assert_eq!(sorted_writes(world.recomputed_writes()), Vec::<String>::new());
        let written = world.server.written;
        for _ in 0..3 {
            world.run_until_quiet();
        }
        prop_assert!(world.mirror.is_idle());
        prop_assert_eq!(world.server.written, written);
        prop_assert_eq!(world.mirror.status(world.now).lag_ms, None);
    }

    /// With a low limit, admitted neighbours are mirrored normally and nothing is written for the
    /// rest.
    #[test]
    fn only_admitted_neighbours_are_mirrored(
        steps in prop::collection::vec(step(), 1..80),
        limit in 1..3_usize,
    ) {
        let errors_identify_rows = true;
        let world = World::with_max_neighbours(Some(limit), errors_identify_rows);
        let mut world = run_in(world, &steps);
        for _ in 0..MAX_SETTLE_ROUNDS {
            world.run_until_quiet();
            if world.writes_for_mirrored_neighbours().is_empty() && world.mirror.is_idle() {
                break;
            }
            let deadline = world.mirror.next_deadline();
            prop_assert!(deadline.is_some());
            let wait = deadline.map_or(1, |at| at.since(world.now.at).max(1));
            world.advance(wait);
        }
        prop_assert_eq!(sorted_writes(world.writes_for_mirrored_neighbours()), Vec::<String>::new());
        prop_assert!(world.mirror.is_idle());
    }

    /// Once short delays have elapsed, the incremental plan matches the recomputed plan, except for
    /// rows that are held back.
    #[test]
    fn incremental_plan_matches_recomputation(
        steps in prop::collection::vec(step(), 1..60),
        errors_identify_rows: bool,
    ) {
        let mut world = run(&steps, errors_identify_rows);
        while world.deliver_message() {}
        // Outlast the short delays, such as the 5 s between corrections.
        world.advance(6_000);
        world.report_neighbours_in_use();
        let held = world.mirror.held_back(world.now);
        let mut planned = Vec::new();
        world.mirror.limit_in_flight(usize::MAX);
        while let Some(batch) = world.mirror.take_batch(world.now) {
            planned.extend(batch.operations);
        }
        // Ignore source refreshes, since recomputation cannot determine which neighbours are in
        // use.
        let source = world.members().source.map(|source| source.port);
        planned.retain(|operation| Some(&operation.port) != source.as_ref());
        let mut recomputed = world.recomputed_writes();
        recomputed.retain(|operation| !held.contains(&(operation.port.clone(), operation.ip)));
        prop_assert_eq!(sorted_writes(planned), sorted_writes(recomputed));
        prop_assert!(world.mirror.take_batch(world.now).is_none());
    }

    /// Provided that the driver meets its deadlines, the server never ages out a follower's row
    /// before the source's.
    #[test]
    fn follower_rows_never_expire_before_source(
        refresh_intervals in prop::collection::vec(1..290_000_u64, 1..30),
    ) {
        let errors_identify_rows = true;
        let mut world = World::new(errors_identify_rows);
        world.step(Step::Learn { address: 0, mac: 1 });
        world.run_until_quiet();
        for interval_ms in refresh_intervals {
            let end = world.now.at.after(interval_ms);
            while world.now.at < end {
                let deadline = world.mirror.next_deadline().unwrap_or(end);
                let wait = deadline.min(end).since(world.now.at).max(1);
                world.advance(wait);
                world.delete_expired_rows();
                world.run_until_quiet();
                // The source and both followers still have their row.
                prop_assert_eq!(world.server.rows.len(), 3);
            }
            world.refresh_source_row(0);
            world.run_until_quiet();
        }
    }
}
