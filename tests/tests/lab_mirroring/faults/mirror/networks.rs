//! Tests that mirroring recovers when the network drops packets or resets connections. Requires
//! root.

use neighsteer_tests::{cable::Cable, database::DatabaseServer};

use super::{MirrorHarness, follower_rows, update_source_mac};

const FOLLOWERS: usize = 20;

/// Runs `test` in the client's network namespace, with the server at the other end of a `Cable`.
fn run_across_cable(test: impl AsyncFnOnce(MirrorHarness, &Cable) + Send) {
    let cable = Cable::new().unwrap();
    let server = DatabaseServer::builder(DatabaseServer::SOUTHBOUND)
        .inside(&cable.server, cable.address())
        .start()
        .unwrap();
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(async {
            let local = vec![server.remote()];
            let tcp = server.tcp_remote();
            let mut harness = MirrorHarness::with_server(server, local, FOLLOWERS).await;
            // The test uses the server's Unix socket. Only the mirror connects over the cable.
            let remotes = std::mem::replace(&mut harness.remotes, vec![tcp]);
            let no_lock = None;
            harness.mirroring = harness.start_extra_mirror(no_lock).await;
            harness.remotes = remotes;
            test(harness, &cable).await;
        });
    };
    cable.client.enter(run).unwrap();
}

#[test]
fn changes_during_network_outage_are_mirrored_afterwards() {
    run_across_cable(async |mut harness, cable| {
        harness
            .insert_source_bindings(&["10.0.0.1", "10.0.0.2"])
            .await;
        harness.converge().await;

        cable.cut().unwrap();
        harness
            .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:11")])
            .await;
        harness.insert_source_bindings(&["10.0.0.3"]).await;
        harness
            .run_until("the inactivity probe to time out", |harness| {
                harness.disconnects > 0
            })
            .await;

        cable.reconnect().unwrap();
        harness
            .confirm_source_mac("10.0.0.1", "02:00:00:00:00:11")
            .await;
        let rows = harness.converge().await;
        for row in follower_rows(&rows, FOLLOWERS, "10.0.0.1") {
            assert_eq!(row.mac.unwrap().to_string(), "02:00:00:00:00:11");
        }
        assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.0.3").len(), FOLLOWERS);
    });
}

#[test]
fn connection_resets_do_not_lose_writes() {
    run_across_cable(async |mut harness, cable| {
        for round in 0..3 {
            let ips: Vec<String> = (0..20).map(|ip| format!("10.0.{round}.{ip}")).collect();
            let ips: Vec<&str> = ips.iter().map(String::as_str).collect();
            harness.insert_source_bindings(&ips).await;
            let disconnects_before = harness.disconnects;
            cable.reset().unwrap();
            harness
                .run_until("the connection to drop", |harness| {
                    harness.disconnects > disconnects_before
                })
                .await;
            let rows = harness.converge().await;
            for ip in ips {
                assert_eq!(follower_rows(&rows, FOLLOWERS, ip).len(), FOLLOWERS);
            }
        }
    });
}
