//! Runs the README's examples of `why` and bpftool on a lab, and compares their output. With
//! `NEIGHSTEER_SCREENSHOT=1`, the test also writes docs/page.png.

use std::{
    fs::{self, File},
    io::Write as _,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use neighsteer_tests::{
    browser::Browser,
    lab::{GATEWAY_IPV4, Lab, Network},
    tools::run_checked,
};

use crate::{
    page::{HTTP, wait_for_text},
    rig::{Rig, eventually},
};

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Returns the README's command that begins with `start`, and the output in the next code block.
fn example(start: &str) -> (String, String) {
    let readme = fs::read_to_string(in_repository("README.md")).unwrap();
    let blocks = readme.split("```").skip(1).step_by(2);
    let mut blocks = blocks
        .map(|block| block.split_once('\n').unwrap().1.to_owned())
        .skip_while(|text| !text.starts_with(start));
    (blocks.next().unwrap(), blocks.next().unwrap())
}

/// Checks that `output` has each line of `shown`. Numbers may differ, and `…` shortens a line.
fn has_lines(output: String, shown: &str) -> Result<String, String> {
    let words = |text: &str| {
        let words = text.split_whitespace();
        let words: Vec<_> = words.filter(|word| word.parse::<f64>().is_err()).collect();
        words.join(" ")
    };
    let mut parts = shown.split(['\n', '…']);
    match parts.find(|part| !words(&output).contains(&words(part))) {
        Some(part) => Err(format!("the README's `{part}` is not in:\n{output}")),
        None => Ok(output),
    }
}

fn move_gateway_silently(rig: &Rig, mac: &str) {
    let mut ip = rig.lab.external_netns().command("ip");
    run_checked(ip.args(["link", "set", "ext0", "address", mac]));
}

/// Saves the top of the page, with one repair and one incident.
fn save_screenshot(rig: &Rig) {
    let lab = &rig.lab;
    let mut browser = Browser::open(lab.node_netns(), &format!("http://{HTTP}/")).unwrap();
    browser.resize(900, 400).unwrap();
    let ping = |address: Ipv4Addr| {
        lab.ping(Network(1), address.into(), Duration::from_millis(500))
            .unwrap();
    };
    wait_for_text(&mut browser, "#healing", "active", || ping(GATEWAY_IPV4));
    move_gateway_silently(rig, "02:aa:00:00:00:03");
    wait_for_text(&mut browser, "#healing", " s ago: ", || ping(GATEWAY_IPV4));
    wait_for_text(&mut browser, ".networks .marked", "tenant-1", || {
        ping(Ipv4Addr::new(172, 18, 0, 77));
    });

    let crop =
        "document.querySelectorAll('section:has(#picture) ~ *').forEach(it => it.hidden = true)";
    browser.evaluate(crop).unwrap();
    let encoded = browser.screenshot().unwrap();
    let mut decoder = Command::new("base64")
        .arg("--decode")
        .stdin(Stdio::piped())
        .stdout(File::create(in_repository("docs/page.png")).unwrap())
        .spawn()
        .unwrap();
    write!(decoder.stdin.take().unwrap(), "{encoded}").unwrap();
    assert!(decoder.wait().unwrap().success());
}

#[test]
fn examples_match_the_output_of_a_lab() {
    let lab = Lab::builder().udns(3).pods_on_networks([1]);
    let rig = Rig::from_lab(lab.start().unwrap());
    rig.ping(Network(1), GATEWAY_IPV4.into());
    move_gateway_silently(&rig, "02:aa:00:00:00:02");

    let (command, shown) = example("neighsteer why");
    let why: Vec<_> = command.split_whitespace().skip(1).collect();
    let output = String::from_utf8(rig.run(&why).stdout).unwrap();
    println!("{command}{}", has_lines(output, &shown).unwrap());

    // With the old MAC gone, the next probe gets a reply.
    rig.lab.clear_mac_bindings().unwrap();
    let _agent = rig.steering_agent_with(&["--steer", "--http", HTTP]);
    let (command, shown) = example("bpftool");
    let script = command.replace("/sys/fs/bpf", rig.bpffs().to_str().unwrap());
    let output = eventually("the program to count a probe and its reply", || {
        rig.run(&why);
        let dump = Command::new("sh").args(["-c", &script]).output().unwrap();
        has_lines(String::from_utf8(dump.stdout).unwrap(), &shown)
    });
    println!("{command}{output}");

    if std::env::var_os("NEIGHSTEER_SCREENSHOT").is_some() {
        save_screenshot(&rig);
    }
}
