//! Tests a node with static bindings whose old MAC still replies, while only a new MAC serves.

use super::*;

/// Frames in which the new MAC claims the node's address.
const CLAIMS: [Event; 2] = [
    Event::Claim(NEW_MAC),
    Event::Stray(NEW_MAC, Stray::LearntBySource),
];

/// A world in which the MAC of the Node object has just stopped serving.
fn hung_node() -> World {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
    let binding = StaticBinding {
        node_mac: OLD_MAC,
        mac: OLD_MAC,
    };
    world.node.static_bindings.insert(HOST, binding);
    world.add_host_traffic();
    world.advance_ms(15_000);
    let hosts = vec![Host::arp_only(OLD_MAC), Host::two_way(NEW_MAC)];
    world.hosts.insert(HOST, hosts);
    world
}

fn bound_mac(world: &World) -> Mac {
    world.node.static_bindings[&HOST].mac
}

#[test]
fn serving_mac_returns_after_both_macs_have_claimed_the_address() {
    for claim in CLAIMS {
        for pause_ms in (0..3_000).step_by(100) {
            let mut world = hung_node();
            world.receive(HOST, claim);
            world.advance_ms(5_000);
            assert_eq!(bound_mac(&world), NEW_MAC);

            world.receive(HOST, Event::Claim(OLD_MAC));
            world.advance_ms(pause_ms);
            world.receive(HOST, claim);
            world.advance_ms(2_000);
            world.advance_and_watch(60_000, |world| {
                let macs = (bound_mac(world), world.node.host_mac(HOST));
                assert_eq!(macs, (NEW_MAC, Some(NEW_MAC)), "{claim:?} {pause_ms}");
            });
        }
    }
}

#[test]
fn repeated_claims_do_not_delay_the_repair() {
    for claim in CLAIMS {
        for pause_ms in [100, 200, 500, 1_000] {
            let mut world = hung_node();
            for _ in 0..2_000 / pause_ms {
                world.receive(HOST, claim);
                world.advance_ms(pause_ms);
            }
            assert_eq!(bound_mac(&world), NEW_MAC, "{claim:?} {pause_ms}");
        }
    }
}

#[test]
fn serving_mac_returns_after_a_forged_claim() {
    let mut world = hung_node();
    world.receive(HOST, Event::Claim(NEW_MAC));
    world.advance_ms(5_000);
    world.receive(HOST, Event::Claim(PROXY_MAC));
    world.advance_ms(3_000);
    world.advance_and_watch(60_000, |world| assert_eq!(bound_mac(world), NEW_MAC));
}
