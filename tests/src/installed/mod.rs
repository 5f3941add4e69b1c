//! End-to-end test for the release packages on Debian with systemd. It upgrades, kills, rolls back
//! and removes a steering service under continuous traffic, then checks that the container image
//! can steer on the same system.

mod common;
mod image;
mod machine;

use std::{
    net::Ipv4Addr,
    path::Path,
    time::{Duration, Instant},
};

use common::{TIMEOUT, write};
use neighsteer_common::ids::Mac;
use neighsteer_ovn::steering::plan::COOKIE;
use serde_json::Value;

use self::{image::Pod, machine::Machine};
use crate::{
    demo::Progress,
    frames::arp_reply,
    lab::{BRIDGE, BRIDGE_MAC, Lab, LabError, NODE_IPV4, Result, wait_until},
    stream::during_stream,
};

/// The stream is considered complete once no frame has arrived for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// Operator override for `WatchdogSec`. It is shorter than the unit's default so that a hung agent
/// is replaced quickly.
const WATCHDOG: Duration = Duration::from_secs(5);
const DROP_IN_DIR: &str = "/run/systemd/system/neighsteer.service.d";
/// The sender of the test stream. No real host has this MAC.
const NEIGHBOUR_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 0x77]);
/// Number of progress steps reported by [`run`].
const STEPS: u64 = 11;
const STEERING_SETTINGS: &str =
    "enable-network-segmentation = true\ndisable-udn-arp-ndp-flood = true\n";

/// Installs and tests `older.deb`, `new.deb`, `new.rpm` and `new.oci.tar` from `root/packages`.
///
/// # Errors
/// If a step or a check fails.
pub fn run(root: &Path, progress: &mut Progress) -> Result<()> {
    progress.begin(STEPS);
    progress.step("booting Debian with systemd on a lab node");
    // Disable the simulated OVN-Kubernetes flow manager, since replacing the flows would reset the
    // counters that this test reads.
    let lab = Lab::builder().run_manager(false).udns(2).start()?;
    let initial_bridge = lab.bridge_state()?;
    let variables = "NEIGHSTEER_OVN_NB=unix:/run/openvswitch/nb.sock\n\
                     NEIGHSTEER_OVN_SB=unix:/run/openvswitch/sb.sock\n";
    write(&root.join("etc/default/neighsteer"), variables)?;
    let machine = Machine::boot(&lab, root)?;
    let service = Service {
        machine: &machine,
        command_prefix: "",
    };
    let ensure_node_restored = || {
        ensure_eq(
            "the bridge at the end",
            &lab.bridge_state()?,
            &initial_bridge,
        )?;
        ensure_no_leftover_files(&machine)
    };

    progress.step("installing the Debian package, which starts in observe mode");
    service.install("new.deb")?;
    service.wait_for_status("the agent to start observing", |status| {
        // The gate is the setting that enables steering.
        status["steering_gate"] == false
    })?;
    let verify_output = machine.run("systemd-analyze verify --man=no neighsteer.service 2>&1")?;
    ensure_eq(
        "the output of systemd-analyze verify",
        &verify_output,
        &String::new(),
    )?;
    // Exposure scores range from 0 to 100. An unrestricted unit scores 96.
    machine.run("systemd-analyze security --threshold=40 neighsteer.service")?;

    progress.step("turning steering on, off and on again");
    let reload_with = |settings: &str| {
        write(&root.join("etc/neighsteer/config.toml"), settings)?;
        machine.run("systemctl reload neighsteer").map(drop)
    };
    // Source /etc/default/neighsteer explicitly, since the CLI doesn't read it. Redirect output to
    // stderr so that it appears in failure messages.
    let run_in_shell = |commands: &str| {
        machine.run(&format!(
            "set -a && . /etc/default/neighsteer && ({commands}) >&2"
        ))
    };
    // Follow the documented steps for switching from observing to steering and back.
    run_in_shell(
        "neighsteer doctor && neighsteer status && neighsteer audit && neighsteer agent --steer --dry-run",
    )?;
    reload_with("steer = true\n")?;
    service.wait_for_steering()?;
    wait_until(TIMEOUT, "the documented checks to pass", || {
        let check_result =
            run_in_shell("neighsteer status && neighsteer audit && neighsteer bindings");
        check_result.map(drop).map_err(|error| error.to_string())
    })?;

    reload_with("steer = false\n")?;
    wait_until(TIMEOUT, "the bridge to return to its initial state", || {
        lab.bridge_state()
            .and_then(|current| ensure_eq("the bridge", &current, &initial_bridge))
            .map_err(|error| error.to_string())
    })?;
    // The older package may not support the `steer` setting.
    reload_with(STEERING_SETTINGS)?;
    service.wait_for_steering()?;

    // Stream ARP replies through each disruption. The host must receive every one.
    let neighbour = Ipv4Addr::new(172, 18, 7, 7);
    let reply = arp_reply(NEIGHBOUR_MAC, neighbour, BRIDGE_MAC, NODE_IPV4);
    let host_capture = lab.capture(lab.node_netns(), BRIDGE)?;
    let (sent, result) = during_stream(&lab, &reply, || {
        progress.step("rolling back and upgrading while sending 1,000 frames per second");
        service.install("older.deb")?;
        service.wait_for_steering()?;
        service.install("new.deb")?;
        service.wait_for_steering()?;
        progress.step("killing the agent with SIGKILL");
        service.set_watchdog()?;
        let kill_recovery = service.measure_restart("KILL")?;
        progress.step("simulating a hung agent with SIGSTOP");
        service.ensure_watchdog_override()?;
        let hang_recovery = service.measure_restart("STOP")?;
        Ok::<_, LabError>([kill_recovery, hang_recovery])
    });
    let [kill_recovery, hang_recovery] = result?;
    machine.run(&format!("rm -r {DROP_IN_DIR} && systemctl daemon-reload"))?;
    if hang_recovery >= kill_recovery + WATCHDOG * 2 {
        return Err(LabError::Other(format!(
            "recovery from a hang was too slow: it took {hang_recovery:?}, \
             compared with {kill_recovery:?} after a kill"
        )));
    }
    service.wait_for_frame_count(&lab, sent)?;

    progress.step("removing the package while sending 1,000 frames per second");
    let (sent_during_removal, removal_result) =
        during_stream(&lab, &reply, || machine.run("dpkg --purge neighsteer"));
    removal_result?;
    let received = host_capture.count_when_quiet(QUIET_PERIOD, |frame| frame == reply)?;
    ensure_eq(
        "the number of frames that the host received",
        &received,
        &usize::try_from(sent + sent_during_removal).unwrap_or_default(),
    )?;
    ensure_node_restored()?;

    progress.step("installing the RPM with steering enabled");
    write(&root.join("etc/neighsteer/config.toml"), STEERING_SETTINGS)?;
    machine.run("rpm --install --nodeps /packages/new.rpm")?;
    // Simulate an RPM-based distribution, where Open vSwitch runs as a dedicated user.
    machine.run(
        "chown nobody:nogroup /run/openvswitch/db.sock \
         && install -D -m 644 -t /etc/systemd/system/neighsteer.service.d /usr/share/neighsteer/openvswitch-user.conf \
         && systemctl enable --now neighsteer",
    )?;
    service.wait_for_steering()?;

    progress.step("removing the RPM");
    machine.run("rpm --erase --nodeps neighsteer && chown root:root /run/openvswitch/db.sock")?;
    ensure_node_restored()?;

    progress.step("running the image with the Helm chart's steering settings");
    let pod = Pod::start(&lab, &machine, root)?;
    let service = Service {
        machine: &machine,
        command_prefix: image::EXEC_PREFIX,
    };
    service.wait_for_steering()?;
    pod.wait_for_node_watch()?;
    // Send a short stream with no disruption.
    let (sent_to_image, ()) = during_stream(&lab, &reply, || ());
    service.wait_for_frame_count(&lab, sent_to_image)?;

    progress.step("running `cleanup` from the image");
    pod.clean_up()?;
    ensure_node_restored()?;

    progress.end();
    println!(
        "package: none of the {} frames was lost, \
         and the {sent} sent before the package was removed were each counted once",
        sent + sent_during_removal
    );
    println!("image: each of the {sent_to_image} frames was counted once");
    println!(
        "steering resumed {kill_recovery:.1?} after SIGKILL and {hang_recovery:.1?} after a hang"
    );
    Ok(())
}

/// Handle to an installed agent: the machine it runs on, and a command prefix such as
/// `podman exec`.
struct Service<'a> {
    machine: &'a Machine,
    command_prefix: &'static str,
}

impl Service<'_> {
    fn install(&self, package: &str) -> Result<()> {
        self.machine.run(&format!(
            "dpkg --install --force-confold /packages/{package}"
        ))?;
        let unit_state = self.machine.run("systemctl is-active neighsteer")?;
        ensure_eq("the unit's state", &unit_state.trim(), &"active")
    }

    /// Returns the JSON output of a subcommand whatever its exit code, or `null` if there is none.
    fn query(&self, subcommand: &str) -> Result<Value> {
        let Self {
            machine,
            command_prefix,
        } = self;
        let output = machine.run(&format!(
            "{command_prefix} neighsteer {subcommand} --output json || true"
        ))?;
        Ok(serde_json::from_str(&output).unwrap_or_default())
    }

    fn wait_for_status(&self, what: &str, predicate: impl Fn(&Value) -> bool) -> Result<()> {
        wait_until(TIMEOUT, what, || match self.query("status") {
            Ok(status) if predicate(&status) => Ok(()),
            Ok(status) => Err(status.to_string()),
            Err(error) => Err(error.to_string()),
        })
    }

    fn wait_for_steering(&self) -> Result<()> {
        self.wait_for_status("the agent to start steering", |status| {
            let is_steered = status["steering"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|bridge| bridge["bridge"] == BRIDGE)
                .any(|bridge| bridge["converged"] == true && bridge["flows"] != 0);
            // The datapath has a mode once the eBPF program is attached.
            is_steered && status["datapath"][0]["mode"].is_string()
        })
    }

    /// Sets `WatchdogSec` for the next start.
    fn set_watchdog(&self) -> Result<()> {
        self.machine.run(&format!(
            "mkdir -p {DROP_IN_DIR} && printf '[Service]\\nWatchdogSec={WATCHDOG:?}\\n' > {DROP_IN_DIR}/watchdog.conf \
             && systemctl daemon-reload"
        ))?;
        Ok(())
    }

    fn ensure_watchdog_override(&self) -> Result<()> {
        let watchdog = self
            .machine
            .run("systemctl show --value --property WatchdogUSec neighsteer")?;
        ensure_eq(
            "the unit's WatchdogSec",
            &watchdog.trim(),
            &format!("{WATCHDOG:?}").as_str(),
        )
    }

    /// Sends a signal to the agent and returns how long its replacement takes to start steering.
    fn measure_restart(&self, signal: &str) -> Result<Duration> {
        let main_pid = || {
            self.machine
                .run("systemctl show --property MainPID neighsteer")
        };
        let old_pid = main_pid()?;
        let start = Instant::now();
        self.machine.run(&format!(
            "systemctl kill --kill-whom main --signal {signal} neighsteer"
        ))?;
        wait_until(TIMEOUT, "systemd to restart the agent", || {
            match main_pid() {
                // systemd reports `MainPID=0` while no agent runs.
                Ok(pid) if pid != old_pid && !pid.contains("=0") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        self.wait_for_steering()?;
        Ok(start.elapsed())
    }

    /// Waits until the eBPF program has counted exactly `sent` replies, and the steering flow
    /// (priority 52) has matched at least one.
    fn wait_for_frame_count(&self, lab: &Lab, sent: u64) -> Result<()> {
        let our_cookie = format!("cookie={COOKIE}");
        // Stopping an agent removes its flows, so the flow counter only covers traffic since the
        // last restart.
        wait_until(
            TIMEOUT,
            "every frame to be counted and the steering flow to be used",
            || {
                let flow_counters = lab.flow_counters(&["priority=52,arp", &our_cookie]);
                let counted_replies = self.steered_replies();
                let is_flow_used =
                    matches!(flow_counters, Ok((packets, flows)) if packets > 0 && flows == 1);
                let are_all_counted = matches!(counted_replies, Ok(replies) if replies == sent);
                if is_flow_used && are_all_counted {
                    Ok(())
                } else {
                    Err(format!(
                        "counted {counted_replies:?} of {sent} replies; \
                         flow counters: {flow_counters:?}"
                    ))
                }
            },
        )
    }

    /// Returns the number of steered ARP replies that the eBPF program has counted.
    fn steered_replies(&self) -> Result<u64> {
        let stats = self.query("stats")?;
        let interfaces = stats.as_array().into_iter().flatten();
        let replies = interfaces
            .filter_map(|interface| interface["counters"].as_array())
            .flatten()
            .filter(|counter| counter["kind"] == "arp-reply" && counter["decision"] == "steer-arp");
        Ok(replies
            .filter_map(|counter| counter["packets"].as_u64())
            .sum())
    }
}

fn ensure_no_leftover_files(machine: &Machine) -> Result<()> {
    let find_leftovers = "find /sys/fs/bpf /usr /run/systemd -mindepth 1 -name '*neighsteer*'";
    ensure_eq(
        "leftover files",
        &machine.run(find_leftovers)?,
        &String::new(),
    )
}

fn ensure_eq<T: PartialEq + std::fmt::Debug>(what: &str, actual: &T, expected: &T) -> Result<()> {
    if actual == expected {
        Ok(())
    } else {
        Err(LabError::Other(format!(
            "{what}: expected {expected:?}, but got {actual:?}"
        )))
    }
}
