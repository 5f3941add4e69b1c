//! Runs the examples in docs/reference/bpftool.md and compares their output with the documentation.
//! The test thread uses private network and mount namespaces, which are destroyed when it exits.

use std::{fs, net::Ipv4Addr, path::Path, process::Command};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::packet::PacketSocket;
use neighsteer_tests::{
    frames::{arp_reply, ndp::Ndp},
    lab::binary,
    tools::run_checked,
};
use nix::sched::{CloneFlags, unshare};

use crate::rig::eventually;

const SETUP_SCRIPT: &str = "
    mount --make-rprivate /
    mount -t bpf bpf /sys/fs/bpf
    echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
    for name in eth0 pf0hpf; do
        ip link add $name up type veth peer name to-$name
        ip link set to-$name up
    done";

/// Runs `script` with `neighsteer` defined as the binary under test, which is passed as `$0`.
fn shell(script: &str) -> String {
    let script = format!("neighsteer() {{ \"$0\" \"$@\"; }}\n{script}");
    run_checked(
        Command::new("sh")
            .args(["-ec", &script])
            .arg(binary().unwrap()),
    )
}

/// Sends the gateway's ARP reply and NA to an interface.
fn send_gateway_replies(interface: &str) {
    let gateway_mac = Mac([0x52, 0x54, 0, 0x12, 0x34, 0x56]);
    let node_mac = Mac([2, 0x42, 0xac, 0x12, 0, 3]);
    let gateway_ipv4 = Ipv4Addr::new(172, 18, 0, 1);
    let node_ipv4 = Ipv4Addr::new(172, 18, 0, 3);
    let socket = PacketSocket::open(&format!("to-{interface}")).unwrap();
    socket
        .send(&arp_reply(gateway_mac, gateway_ipv4, node_mac, node_ipv4))
        .unwrap();

    let gateway_ipv6 = "fd00:18::1".parse().unwrap();
    let node_ipv6 = "fd00:18::3".parse().unwrap();
    let packet =
        Ndp::solicited_advertisement(gateway_ipv6, gateway_mac).packet(gateway_ipv6, node_ipv6);
    socket
        .send(&packet.frame(gateway_mac, node_mac).to_bytes())
        .unwrap();
}

/// Sorts the lines, because hash maps are dumped in arbitrary order.
fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
fn documented_examples_and_pins_match_actual_output() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/bpftool.md");
    let page = fs::read_to_string(page).unwrap();
    // Skip the logging examples, which require a different build.
    let (examples, _) = page.split_once("## The program's log").unwrap();
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    shell(SETUP_SCRIPT);
    let mut script = "";
    let mut comparisons = 0;

    // Each `console` block is a script, and any other block is the output of the last script.
    let code_blocks = examples.split("```").skip(1).step_by(2);
    for block in code_blocks {
        let (language, text) = block.split_once('\n').unwrap();
        if language == "console" {
            script = text;
            shell(script);
            if let ["neighsteer", "attach", interface, ..] =
                script.split_whitespace().collect::<Vec<_>>()[..]
            {
                send_gateway_replies(interface);
            }
        } else {
            eventually(script, || {
                let output = shell(script);
                if sorted_lines(&output) == sorted_lines(text) {
                    Ok(())
                } else {
                    Err(output)
                }
            });
            comparisons += 1;
        }
    }
    assert!(comparisons > 0);

    // The page must mention every pinned object.
    for pin in shell("ls /sys/fs/bpf/neighsteer/*/eth0").lines() {
        assert!(page.contains(&format!("`{pin}`")), "{pin}");
    }
}
