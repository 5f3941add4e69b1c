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
            let mut mirror = MirrorHarness::with_server(server, local, FOLLOWERS).await;
            // The test uses the server's Unix socket. Only the mirror connects over the cable.
            let remotes = std::mem::replace(&mut mirror.remotes, vec![tcp]);
            mirror.mirroring = mirror.start_second_mirror(None).await;
            mirror.remotes = remotes;
            test(mirror, &cable).await;
        });
    };
    cable.client.enter(run).unwrap();
}

#[test]
fn changes_during_network_outage_are_mirrored_afterwards() {
    run_across_cable(async |mut mirror, cable| {
        mirror.source_learns(&["10.0.0.1", "10.0.0.2"]).await;
        mirror.converge().await;

        cable.cut().unwrap();
        mirror
            .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:11")])
            .await;
        mirror.source_learns(&["10.0.0.3"]).await;
        mirror
            .run_until("the probe to time out", |mirror| mirror.disconnects > 0)
            .await;

        cable.reconnect().unwrap();
        let rows = mirror.converge().await;
        for row in follower_rows(&rows, FOLLOWERS, "10.0.0.1") {
            assert_eq!(row.mac.unwrap().to_string(), "02:00:00:00:00:11");
        }
        assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.0.3").len(), FOLLOWERS);
    });
}

#[test]
fn connection_resets_do_not_lose_writes() {
    run_across_cable(async |mut mirror, cable| {
        for round in 0..3 {
            let ips: Vec<String> = (0..20).map(|ip| format!("10.0.{round}.{ip}")).collect();
            let ips: Vec<&str> = ips.iter().map(String::as_str).collect();
            mirror.source_learns(&ips).await;
            let disconnects_before = mirror.disconnects;
            cable.reset().unwrap();
            mirror
                .run_until("the connection to drop", |mirror| {
                    mirror.disconnects > disconnects_before
                })
                .await;
            let rows = mirror.converge().await;
            for ip in ips {
                assert_eq!(follower_rows(&rows, FOLLOWERS, ip).len(), FOLLOWERS);
            }
        }
    });
}
