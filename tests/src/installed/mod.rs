//! The packages on a Debian with systemd: the service steers, and is upgraded, killed, rolled back and removed
//! while frames come in. Then the image steers there.

mod common;
mod image;
mod machine;

use std::{
    net::Ipv4Addr,
    path::Path,
    time::{Duration, Instant},
};

use neighsteer::plan::COOKIE;
use serde_json::Value;

use self::{image::Pod, machine::Machine};
use crate::{
    demo::Progress,
    frames::{Mac, arp_reply},
    lab::{BRIDGE, BRIDGE_MAC, Lab, LabError, NODE_IPV4, Result, wait_until},
    stream::during_stream,
};
use common::{TIMEOUT, write};

/// After this long without a frame, the host has received the whole stream.
const QUIET: Duration = Duration::from_secs(1);
/// The operator's `WatchdogSec`: shorter than the unit's, so that a frozen agent is soon replaced.
const WATCHDOG: Duration = Duration::from_secs(5);
const DROP_INS: &str = "/run/systemd/system/neighsteer.service.d";
/// The sender of the test stream. No real host has this MAC.
const NEIGHBOUR: Mac = Mac([0x02, 0xaa, 0, 0, 0, 0x77]);
/// The steps that [`run`] announces.
const STEPS: u64 = 11;
const GATES: &str = "enable-network-segmentation = true\ndisable-udn-arp-ndp-flood = true\n";

/// Installs and tests `former.deb`, `new.deb`, `new.rpm` and `new.oci.tar` from `root/packages`.
///
/// # Errors
/// If a step or a check fails.
pub fn run(root: &Path, progress: &mut Progress) -> Result<()> {
    progress.begin(STEPS);
    progress.step("booting a Debian with systemd in a lab's node");
    // No flow manager: the test reads the flows' counters, which a replacement would reset.
    let lab = Lab::builder().manager(false).udns(2).start()?;
    let before = lab.bridge_state()?;
    let variables = "NEIGHSTEER_OVN_NB=unix:/run/openvswitch/nb.sock\n\
                     NEIGHSTEER_OVN_SB=unix:/run/openvswitch/sb.sock\n";
    write(&root.join("etc/default/neighsteer"), variables)?;
    let machine = Machine::boot(&lab, root)?;
    let service = Service(&machine, "");
    let check_clean = || {
        expect("the bridge at the end", &lab.bridge_state()?, &before)?;
        nothing_is_left(&machine)
    };

    progress.step("installing the Debian package: the service observes");
    service.install("new.deb")?;
    service.wait("an agent that observes", |status| {
        status["steering_gate"] == false
    })?;
    let verified = machine.run("systemd-analyze verify --man=no neighsteer.service 2>&1")?;
    expect(
        "the output of systemd-analyze verify",
        &verified,
        &String::new(),
    )?;
    // The exposure score runs from 0 to 100; a unit without any restriction has 96.
    machine.run("systemd-analyze security --threshold=40 neighsteer.service")?;
    progress.step("changing its settings: it steers, observes and steers again");
    let reload_with = |settings: &str| {
        write(&root.join("etc/neighsteer/config.toml"), settings)?;
        machine.run("systemctl reload neighsteer").map(drop)
    };
    // Commands do not read /etc/default/neighsteer. Their output goes to stderr, which a failure's message includes.
    let run_in_shell = |commands: &str| {
        machine.run(&format!(
            "set -a && . /etc/default/neighsteer && ({commands}) >&2"
        ))
    };
    // The manual's steps from observing to steering and back.
    run_in_shell(
        "neighsteer doctor && neighsteer status && neighsteer audit && neighsteer agent --steer --dry-run",
    )?;
    reload_with("steer = true\n")?;
    service.wait_until_it_steers()?;
    wait_until(TIMEOUT, "the manual's checks to pass", || {
        let checked = run_in_shell("neighsteer status && neighsteer audit && neighsteer bindings");
        checked.map(drop).map_err(|error| error.to_string())
    })?;
    reload_with("steer = false\n")?;
    wait_until(TIMEOUT, "the bridge to be as before", || {
        let is_restored = lab
            .bridge_state()
            .and_then(|now| expect("the bridge", &now, &before));
        is_restored.map_err(|error| error.to_string())
    })?;
    // The former package may not know `steer`.
    reload_with(GATES)?;
    service.wait_until_it_steers()?;

    let neighbour = Ipv4Addr::new(172, 18, 7, 7);
    let reply = arp_reply(NEIGHBOUR, neighbour, BRIDGE_MAC, NODE_IPV4);
    let host = lab.capture(lab.node_netns(), BRIDGE)?;
    let (sent, result) = during_stream(&lab, &reply, || {
        progress.step("1,000 frames a second: rollback and upgrade");
        service.install("former.deb")?;
        service.wait_until_it_steers()?;
        service.install("new.deb")?;
        service.wait_until_it_steers()?;
        progress.step("kill -9");
        service.set_watchdog()?;
        let kill_recovery = service.restarts_after("KILL")?;
        progress.step("the agent hangs");
        service.keeps_the_operators_watchdog()?;
        let hang_recovery = service.restarts_after("STOP")?;
        Ok::<_, LabError>([kill_recovery, hang_recovery])
    });
    let [kill_recovery, hang_recovery] = result?;
    machine.run(&format!("rm -r {DROP_INS} && systemctl daemon-reload"))?;
    let is_noticed_in_time = hang_recovery < kill_recovery + WATCHDOG * 2;
    expect(
        "whether a hang is noticed in time",
        &is_noticed_in_time,
        &true,
    )?;
    service.wait_until_all_are_counted(&lab, sent)?;

    progress.step("1,000 frames a second: removal");
    let (sent_during_removal, removed) =
        during_stream(&lab, &reply, || machine.run("dpkg --purge neighsteer"));
    removed?;
    let received = host.count_when_quiet(QUIET, |frame| frame == reply)?;
    expect(
        "frames that the host got",
        &received,
        &usize::try_from(sent + sent_during_removal).unwrap_or_default(),
    )?;
    check_clean()?;

    progress.step("installing the RPM: the service steers");
    write(&root.join("etc/neighsteer/config.toml"), GATES)?;
    machine.run("rpm --install --nodeps /packages/new.rpm")?;
    // As on the systems that take an RPM, Open vSwitch has a user of its own.
    machine.run(
        "chown nobody:nogroup /run/openvswitch/db.sock \
         && install -D -m 644 -t /etc/systemd/system/neighsteer.service.d /usr/share/neighsteer/openvswitch-user.conf \
         && systemctl enable --now neighsteer",
    )?;
    service.wait_until_it_steers()?;
    progress.step("removing the RPM");
    machine.run("rpm --erase --nodeps neighsteer && chown root:root /run/openvswitch/db.sock")?;
    check_clean()?;

    progress.step("running the image as the chart does: it steers");
    let pod = Pod::start(&lab, &machine, root)?;
    let service = Service(&machine, image::ENTER);
    service.wait_until_it_steers()?;
    pod.wait_for_node_watch()?;
    let (sent_to_image, ()) = during_stream(&lab, &reply, || ());
    service.wait_until_all_are_counted(&lab, sent_to_image)?;
    progress.step("cleaning up from the image");
    pod.clean_up()?;
    check_clean()?;
    progress.end();
    println!(
        "the package: {} frames, none was lost; the {sent} before its removal were each counted once",
        sent + sent_during_removal
    );
    println!("the image: {sent_to_image} frames, each was counted once");
    println!(
        "after kill -9 another agent steers in {kill_recovery:.1?}, after a hang in {hang_recovery:.1?}"
    );
    Ok(())
}

/// The agent in the machine, and the prefix for its commands, such as `podman exec`.
struct Service<'a>(&'a Machine, &'static str);

impl Service<'_> {
    fn install(&self, package: &str) -> Result<()> {
        self.0.run(&format!(
            "dpkg --install --force-confold /packages/{package}"
        ))?;
        let active = self.0.run("systemctl is-active neighsteer")?;
        expect("the unit", &active.trim(), &"active")
    }

    fn query(&self, subcommand: &str) -> Result<Value> {
        let Self(machine, enter) = self;
        let output = machine.run(&format!(
            "{enter} neighsteer {subcommand} --output json || true"
        ))?;
        Ok(serde_json::from_str(&output).unwrap_or_default())
    }

    fn wait(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Result<()> {
        wait_until(TIMEOUT, what, || match self.query("status") {
            Ok(status) if wanted(&status) => Ok(()),
            Ok(status) => Err(status.to_string()),
            Err(error) => Err(error.to_string()),
        })
    }

    fn wait_until_it_steers(&self) -> Result<()> {
        self.wait("an agent that steers", |status| {
            let bridges = status["steering"].as_array().into_iter().flatten();
            let mut bridges = bridges.filter(|bridge| bridge["bridge"] == BRIDGE);
            let is_steered =
                bridges.any(|bridge| bridge["converged"] == true && bridge["flows"] != 0);
            is_steered && status["datapath"][0]["mode"].is_string()
        })
    }

    /// Sets `WatchdogSec` for the next start.
    fn set_watchdog(&self) -> Result<()> {
        let written = self.0.run(&format!(
            "mkdir -p {DROP_INS} && printf '[Service]\\nWatchdogSec={WATCHDOG:?}\\n' > {DROP_INS}/watchdog.conf \
             && systemctl daemon-reload"
        ));
        written.map(drop)
    }

    fn keeps_the_operators_watchdog(&self) -> Result<()> {
        let shown = self
            .0
            .run("systemctl show --value --property WatchdogUSec neighsteer")?;
        expect(
            "the unit's WatchdogSec",
            &shown.trim(),
            &&*format!("{WATCHDOG:?}"),
        )
    }

    /// Sends a signal to the agent, and returns the time until its replacement steers.
    fn restarts_after(&self, signal: &str) -> Result<Duration> {
        let process = || self.0.run("systemctl show --property MainPID neighsteer");
        let former = process()?;
        let start = Instant::now();
        self.0.run(&format!(
            "systemctl kill --kill-whom main --signal {signal} neighsteer"
        ))?;
        wait_until(TIMEOUT, "another agent", || match process() {
            Ok(now) if now != former && !now.contains("=0") => Ok(()),
            now => Err(format!("{now:?}")),
        })?;
        self.wait_until_it_steers()?;
        Ok(start.elapsed())
    }

    fn wait_until_all_are_counted(&self, lab: &Lab, sent: u64) -> Result<()> {
        let our_cookie = format!("cookie={COOKIE}");
        // A stop removes the flows, so the last agent's flow has counted only the end of the stream.
        wait_until(
            TIMEOUT,
            "every frame to be counted, and the last ones steered",
            || {
                let seen = (
                    lab.flow_counters(&["priority=52,arp", &our_cookie]),
                    self.counted(),
                );
                match &seen {
                    (Ok((1.., 1)), Ok(counted)) if *counted == sent => Ok(()),
                    _ => Err(format!("{seen:?} of {sent}")),
                }
            },
        )
    }

    /// Returns the number of steered ARP replies that the eBPF program has counted.
    fn counted(&self) -> Result<u64> {
        let stats = self.query("stats")?;
        let counters = stats.as_array().into_iter().flatten();
        let counters = counters
            .filter_map(|interface| interface["counters"].as_array())
            .flatten();
        let replies = counters
            .filter(|counter| counter["kind"] == "arp-reply" && counter["decision"] == "steer-arp");
        Ok(replies
            .filter_map(|counter| counter["packets"].as_u64())
            .sum())
    }
}

fn nothing_is_left(machine: &Machine) -> Result<()> {
    let left = "find /sys/fs/bpf /usr /run/systemd -mindepth 1 -name '*neighsteer*'";
    expect("files that are left", &machine.run(left)?, &String::new())
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, seen: &T, wanted: &T) -> Result<()> {
    if seen == wanted {
        Ok(())
    } else {
        Err(LabError::Other(format!("{what}: {seen:?}, not {wanted:?}")))
    }
}
