//! Checks that `LinkWatch` keeps its interface table up to date from netlink notifications.

use std::{io::Write as _, process::Stdio};

use neighsteer_datapath::netlink::{LinkWatch, watch_neighbours};
use neighsteer_tests::vm;
use tokio::time::timeout;

use crate::veth::{TIMEOUT, VethPair, ip};

/// Enough veth pairs to overflow the netlink socket: each causes about 10 kB of notifications, and
/// the default buffer holds 20 times that. More would slow down other tests, because each pair
/// takes the kernel's RTNL lock.
const PAIRS: usize = 100;

#[test]
fn watch_resyncs_after_socket_overflow() {
    let Some(_namespaces) = VethPair::new() else {
        return;
    };
    // With a single thread, the socket is not read while `ip` runs.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut watch = LinkWatch::start().await.unwrap();
        assert_eq!(count_test_links(&mut watch), 0);
        let additions: String = (0..PAIRS)
            .map(|number| format!("link add many-{number} type veth peer name more-{number}\n"))
            .collect();
        let deletions: String = (0..PAIRS)
            .map(|number| format!("link del many-{number}\n"))
            .collect();
        for (verb, commands, expected) in [("add", additions, PAIRS), ("del", deletions, 0)] {
            run_ip_batch(&commands);
            let result = timeout(vm::scaled(TIMEOUT), async {
                while count_test_links(&mut watch) != expected {
                    watch.changed().await.unwrap();
                }
            })
            .await;
            assert!(
                result.is_ok(),
                "timed out after `ip link {verb}`: the watch lists {} links",
                count_test_links(&mut watch)
            );
        }
    });
}

fn count_test_links(watch: &mut LinkWatch) -> usize {
    watch
        .table()
        .values()
        .filter(|link| link.name.starts_with("many-"))
        .count()
}

/// Runs these commands with `ip -batch` and waits for it to exit.
fn run_ip_batch(lines: &str) {
    let mut ip = std::process::Command::new("ip")
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    ip.stdin
        .take()
        .unwrap()
        .write_all(lines.as_bytes())
        .unwrap();
    assert!(ip.wait().unwrap().success());
}

#[test]
fn index_survives_rename_but_not_recreation() {
    let Some(_namespaces) = VethPair::new() else {
        return;
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut watch = LinkWatch::start().await.unwrap();
        let mut wait_for_index = async |name: &'static str| {
            let found = timeout(vm::scaled(TIMEOUT), async {
                loop {
                    let table = watch.table();
                    if let Some((index, link)) = table.iter().find(|(_, link)| &*link.name == name)
                    {
                        assert!(link.mac.is_some());
                        return *index;
                    }
                    watch.changed().await.unwrap();
                }
            });
            found.await.unwrap()
        };
        let add = |name, peer| ip(&["link", "add", name, "type", "veth", "peer", "name", peer]);
        add("first", "other");
        let original_index = wait_for_index("first").await;
        ip(&["link", "set", "first", "name", "second"]);
        assert_eq!(wait_for_index("second").await, original_index);
        ip(&["link", "del", "second"]);
        add("second", "new");
        // Once the new peer is listed, the watch has also processed the deletion.
        wait_for_index("new").await;
        assert_ne!(wait_for_index("second").await, original_index);
    });
}

#[test]
fn neighbour_keeps_its_age_when_notifications_for_another_interface_overflow() {
    let Some(_namespaces) = VethPair::new() else {
        return;
    };
    let entry = |ip: &str, interface| {
        format!("neigh add {ip} lladdr 02:00:00:00:00:01 dev {interface} nud stale\n")
    };
    run_ip_batch("link add near type veth peer name far\nlink set near up\nlink set far up\n");
    run_ip_batch(&entry("10.9.0.1", "near"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let (sender, mut entries) = tokio::sync::watch::channel(Default::default());
        tokio::spawn(watch_neighbours("near".into(), sender));
        let mut oldest_of = async |count| {
            let entries = timeout(
                vm::scaled(TIMEOUT),
                entries.wait_for(|it| it.len() == count),
            )
            .await;
            entries.unwrap().unwrap().values().next().unwrap().since
        };
        let since = oldest_of(1).await;

        let others = (0..1_000).map(|n| entry(&format!("10.8.{}.{}", n / 250, n % 250), "far"));
        let commands: String = others.collect();
        // The limit on entries is for all namespaces, and permanent ones do not count against it.
        run_ip_batch(&(commands.replace("stale", "permanent") + &entry("10.9.0.2", "near")));
        assert_eq!(oldest_of(2).await, since);
    });
}
