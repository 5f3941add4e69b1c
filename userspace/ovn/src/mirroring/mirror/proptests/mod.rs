//! Any sequence of events, against a model of the server and a computation from scratch.

mod server;
mod world;

use proptest::prelude::*;

use self::world::{Step, World};
use super::{MirrorTo, RowOperation};

fn step() -> impl Strategy<Value = Step> {
    let text = 0..5_usize;
    let router = 0..4_usize;
    prop_oneof![
        6 => (text.clone(), 0..3_u8).prop_map(|(text, mac)| Step::Learn { text, mac }),
        4 => text.clone().prop_map(|text| Step::Touch { text }),
        2 => text.clone().prop_map(|text| Step::Unlearn { text }),
        3 => (router.clone(), text.clone(), 0..3_u8, 0..400_000_u32).prop_map(
            |(router, text, mac, age_ms)| Step::ForeignWrite { router, text, mac, age_ms }
        ),
        3 => (router.clone(), text.clone())
            .prop_map(|(router, text)| Step::Delete { router, text }),
        2 => router.clone().prop_map(|router| Step::Router { router }),
        1 => router.prop_map(|router| Step::Designate { router }),
        1 => text.prop_map(|text| Step::NodeIp { text }),
        1 => (prop_oneof![Just(MirrorTo::Auto), Just(MirrorTo::All), Just(MirrorTo::Asked)], any::<bool>())
            .prop_map(|(setting, has_packet_ins)| Step::SetMode { setting, has_packet_ins }),
        4 => (0..4_usize, 0..5_usize).prop_map(|(router, text)| Step::Use { router, text }),
        4 => prop_oneof![0..300_u32, 0..200_000_u32].prop_map(|ms| Step::Pass { ms }),
        8 => (0..8_usize).prop_map(|messages| Step::Read { messages }),
        2 => Just(Step::Overtake),
        8 => Just(Step::Send),
        1 => (0..6_usize).prop_map(|lose| Step::Reconnect { lose }),
        1 => (0..2_usize).prop_map(|kind| Step::Refuse { kind }),
    ]
}

/// Generates a [`step`] or a router's ARP request or NS.
fn step_or_request() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => step(),
        2 => (0..4_usize, 0..5_usize).prop_map(|(router, text)| Step::Request { router, text }),
    ]
}

fn run(steps: &[Step], reports_faulty_rows: bool) -> World {
    run_in(World::new(reports_faulty_rows), steps)
}

fn run_in(mut world: World, steps: &[Step]) -> World {
    for step in steps {
        world.step(*step);
    }
    world
}

/// Formats and sorts writes. Omits their reasons, which cannot be recomputed from the rows.
fn writes(operations: Vec<RowOperation>) -> Vec<String> {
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

    /// Whatever happened, in the end the followers have what a computation from scratch wants them
    /// to have, and then nothing more is written.
    #[test]
    fn any_history_converges_to_the_recomputed_state(
        steps in prop::collection::vec(step_or_request(), 1..80),
        reports_faulty_rows: bool,
    ) {
        let mut world = run(&steps, reports_faulty_rows);
        for _ in 0..40 {
            world.exchange();
            if world.recomputed().is_empty() && world.mirror.is_idle() {
                break;
            }
            // A write is delayed, so advance to the next deadline.
            let deadline = world.mirror.next_deadline();
            prop_assert!(deadline.is_some());
            let wait = deadline.map_or(1, |at| at.since(world.now.at).max(1));
            world.pass(wait);
        }
        prop_assert_eq!(writes(world.recomputed()), Vec::<String>::new());
        let written = world.server.written;
        for _ in 0..3 {
            world.exchange();
        }
        prop_assert!(world.mirror.is_idle());
        prop_assert_eq!(world.server.written, written);
        prop_assert_eq!(world.mirror.status(world.now).lag_ms, None);
    }

    /// With a low limit, the admitted neighbours are mirrored as ever, and nothing is written for
    /// the others.
    #[test]
    fn admitted_neighbours_are_mirrored_and_no_others(
        steps in prop::collection::vec(step(), 1..80),
        admission in 1..3_usize,
    ) {
        let mut world = run_in(World::with_max_neighbours(Some(admission), true), &steps);
        for _ in 0..40 {
            world.exchange();
            if world.admitted().is_empty() && world.mirror.is_idle() {
                break;
            }
            let deadline = world.mirror.next_deadline();
            prop_assert!(deadline.is_some());
            let wait = deadline.map_or(1, |at| at.since(world.now.at).max(1));
            world.pass(wait);
        }
        prop_assert_eq!(writes(world.admitted()), Vec::<String>::new());
        prop_assert!(world.mirror.is_idle());
    }

    /// Once the short pauses are over, the incremental plan is the recomputed one, apart from rows
    /// that are held back.
    #[test]
    fn the_incremental_plan_is_the_recomputed_one(
        steps in prop::collection::vec(step(), 1..60),
        reports_faulty_rows: bool,
    ) {
        let mut world = run(&steps, reports_faulty_rows);
        while world.read() {}
        world.pass(6_000);
        world.report_uses();
        let held = world.mirror.held_back(world.now);
        let mut planned = Vec::new();
        world.mirror.limit_in_flight(usize::MAX);
        while let Some(batch) = world.mirror.take_batch(world.now) {
            planned.extend(batch.operations);
        }
        // Ignore refreshes of the source: the rows alone do not show which neighbours are in use.
        let source = world.members().source.map(|source| source.port);
        planned.retain(|operation| Some(&operation.port) != source.as_ref());
        let mut recomputed = world.recomputed();
        recomputed.retain(|operation| !held.contains(&(operation.port.clone(), operation.ip)));
        prop_assert_eq!(writes(planned), writes(recomputed));
        prop_assert!(world.mirror.take_batch(world.now).is_none());
    }

    /// With a driver that keeps its deadlines and a server that ages rows, a follower has its row as
    /// long as the source has its own.
    #[test]
    fn no_follower_row_expires_before_its_source(
        touches in prop::collection::vec(1..290_000_u64, 1..30),
    ) {
        let mut world = World::new(true);
        world.step(Step::Learn { text: 0, mac: 1 });
        world.exchange();
        for touch in touches {
            let end = world.now.at.after(touch);
            while world.now.at < end {
                let deadline = world.mirror.next_deadline().unwrap_or(end);
                let wait = deadline.min(end).since(world.now.at).max(1);
                world.pass(wait);
                world.sweep();
                world.exchange();
                prop_assert_eq!(world.server.rows.len(), 3);
            }
            world.touch(0);
            world.exchange();
        }
    }
}
