//! Interfaces that are followed.

use std::{io::Write as _, process::Stdio};

use neighsteer::datapath::netlink::LinkWatch;
use neighsteer_tests::vm;
use tokio::time::timeout;

use crate::veth::{DEADLINE, VethPair, ip};

/// The link notifications of a veth pair take some ten thousand bytes of a socket, which holds twenty times as much by default.
/// No more than it needs: each takes the kernel's lock on interfaces, for which all others wait.
const PAIRS: usize = 100;

#[test]
fn links_are_listed_again_after_the_socket_has_overflowed() {
    let Some(_pair) = VethPair::new() else { return };
    // One thread alone: while it is busy here, the socket is not read.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut watch = LinkWatch::start().await.unwrap();
        assert_eq!(many(&mut watch), 0);
        let lines = |verb: &str| -> String {
            let lines = (0..PAIRS).map(|number| match verb {
                "add" => format!("link add many-{number} type veth peer name more-{number}\n"),
                _ => format!("link del many-{number}\n"),
            });
            lines.collect()
        };
        for (verb, wanted) in [("add", PAIRS), ("del", 0)] {
            batch(&lines(verb));
            let seen = timeout(vm::scaled(DEADLINE), async {
                while many(&mut watch) != wanted {
                    watch.changed().await.unwrap();
                }
            });
            let seen = seen.await;
            assert!(seen.is_ok(), "{verb}: {} are known", many(&mut watch));
        }
    });
}

fn many(watch: &mut LinkWatch) -> usize {
    let table = watch.table();
    let many = table.values().filter(|link| link.name.starts_with("many-"));
    many.count()
}

/// Blocks until all of it is done.
fn batch(lines: &str) {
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
fn an_interface_keeps_its_index_with_another_name_and_a_new_one_has_another() {
    let Some(_pair) = VethPair::new() else { return };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut watch = LinkWatch::start().await.unwrap();
        let mut index_of = async |name: &'static str| {
            let found = timeout(vm::scaled(DEADLINE), async {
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
        let first = index_of("first").await;
        ip(&["link", "set", "first", "name", "second"]);
        assert_eq!(index_of("second").await, first);
        ip(&["link", "del", "second"]);
        add("second", "new");
        index_of("new").await;
        assert_ne!(index_of("second").await, first);
    });
}
