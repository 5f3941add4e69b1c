//! Tests for the watchdog. It must abort the agent when the main loop hangs, but not when the log
//! is blocked or another daemon stops responding.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    os::{
        fd::OwnedFd,
        unix::{
            net::{UnixDatagram, UnixStream},
            process::ExitStatusExt as _,
        },
    },
    path::PathBuf,
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use neighsteer_tests::lab::{Daemon, Lab, wait_until};
use nix::sys::signal::Signal;

use crate::rig::{Rig, STEER, TIMEOUT, eventually, wait_for_steering_and_mirroring};

fn wait_until_steered(rig: &Rig) {
    rig.wait_until_status("a steered bridge", |status| {
        status["steering"][0]["converged"] == true
    });
}

/// How long the main loop may be blocked before the agent aborts.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(30);

fn agent_command(rig: &Rig) -> Command {
    rig.command(&[&["agent"], &STEER[..]].concat())
}

/// Starts an agent and waits until it steers. Also returns the read and write ends of its log
/// socket.
fn start_with_log(rig: &Rig, mut command: Command) -> (Child, [UnixStream; 2]) {
    let (log, stderr) = UnixStream::pair().unwrap();
    log.set_read_timeout(Some(TIMEOUT)).unwrap();
    command.stderr(OwnedFd::from(stderr.try_clone().unwrap()));
    let agent = command.spawn().unwrap();
    wait_until_steered(rig);
    (agent, [log, stderr])
}

/// A mock of systemd's notify socket.
struct MockSystemd {
    socket: UnixDatagram,
    path: PathBuf,
    /// An agent command that notifies the socket, with `WatchdogSec=2`.
    command: Command,
}

fn mock_systemd(rig: &Rig) -> MockSystemd {
    let path = rig.lab.directory().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut command = agent_command(rig);
    command.env("NOTIFY_SOCKET", &path);
    command.env("WATCHDOG_USEC", "2000000");
    MockSystemd {
        socket,
        path,
        command,
    }
}

fn read_line_containing(log: &UnixStream, text: &str) -> String {
    BufReader::new(log)
        .lines()
        .map(Result::unwrap)
        .find(|line| line.contains(text))
        .unwrap()
}

#[test]
fn blocked_log_drops_lines_without_stalling_agent() {
    let mut rig = Rig::with_udns(1);
    let (mut agent, [log, mut stderr]) = start_with_log(&rig, agent_command(&rig));

    // Fill the log socket so that the agent's next write would block.
    stderr.set_nonblocking(true).unwrap();
    while stderr.write(b"\n").is_ok() {}
    stderr.set_nonblocking(false).unwrap();

    // Disconnect a database so that the agent has something to log.
    rig.lab.kill_daemon(Daemon::Northbound).unwrap();
    rig.wait_until_status("the agent to notice the disconnect", |status| {
        status["databases"]["OVN_Northbound"]["connected"] == false
    });
    rig.lab.start_daemon(Daemon::Northbound).unwrap();
    wait_for_steering_and_mirroring(&rig, "172.18.7.7");
    assert_eq!(agent.try_wait().unwrap(), None);
    read_line_containing(&log, "log lines were lost");
    agent.kill().unwrap();
    agent.wait().unwrap();
}

#[test]
fn watchdog_logs_location_and_aborts_when_main_loop_hangs() {
    let rig = Rig::with_udns(1);
    let MockSystemd {
        socket,
        path,
        command,
    } = mock_systemd(&rig);
    let (mut agent, [log, _]) = thread::scope(|scope| {
        let startup = scope.spawn(|| start_with_log(&rig, command));
        // Keep draining notifications so that the agent does not block during startup.
        while !startup.is_finished() {
            socket.recv(&mut [0; 64]).unwrap();
        }
        startup.join().unwrap()
    });

    // Fill the socket's queue so that the agent's next notification blocks. Use a new sender each
    // time, because a single sender's buffer may fill up before the queue does.
    let start = Instant::now();
    let try_send = || {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        sender.send_to(b"\n", &path).is_ok()
    };
    while try_send() {}

    // The lease is a flow in table 59 that times out unless the agent keeps renewing it.
    eventually("the steering lease to expire", || {
        let flows = rig.lab.flows("br-ex").unwrap();
        match flows.into_iter().find(|flow| flow.contains(" table=59,")) {
            Some(lease) => Err(lease),
            None => Ok(()),
        }
    });

    let exit_status = wait_until(WATCHDOG_TIMEOUT + TIMEOUT, "the agent to exit", || {
        agent.try_wait().unwrap().ok_or("still running")
    });
    agent.kill().unwrap();
    assert_eq!(exit_status.unwrap().signal(), Some(Signal::SIGABRT as i32));

    // The watchdog may have been reset just before `start`.
    assert!(start.elapsed() >= WATCHDOG_TIMEOUT - Duration::from_secs(1));
    let line = read_line_containing(&log, "the main loop has not run for 30 s");
    assert!(line.contains("notifying systemd"), "{line}");
    assert!(line.contains("S (sleeping)"), "{line}");
}

#[test]
fn systemd_keepalives_continue_while_other_daemons_hang() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    let MockSystemd {
        socket,
        mut command,
        ..
    } = mock_systemd(&rig);
    let mut agent = command.spawn().unwrap();
    let next_message = || {
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).trim().to_owned()
    };
    // Up to nine keepalives may precede the readiness message.
    let mut other_messages = (0..10)
        .map(|_| next_message())
        .filter(|message| message != "WATCHDOG=1");
    assert_eq!(other_messages.next().unwrap(), "READY=1");
    eventually("a steered bridge", || {
        assert_eq!(next_message(), "WATCHDOG=1");
        let converged = rig.status()["steering"][0]["converged"].clone();
        if converged == true {
            Ok(())
        } else {
            Err(converged)
        }
    });

    let daemons = [Daemon::Vswitchd, Daemon::Southbound, Daemon::Northbound];
    for daemon in daemons {
        rig.lab.signal_daemon(daemon, Signal::SIGSTOP).unwrap();
    }
    // Discard the notifications from before the daemons were stopped.
    socket.set_nonblocking(true).unwrap();
    while socket.recv(&mut [0; 64]).is_ok() {}
    socket.set_nonblocking(false).unwrap();
    for _ in 0..10 {
        assert_eq!(next_message(), "WATCHDOG=1");
    }
    assert_eq!(rig.status()["steering_gate"], true);

    for daemon in daemons {
        rig.lab.signal_daemon(daemon, Signal::SIGCONT).unwrap();
    }
    agent.kill().unwrap();
    agent.wait().unwrap();
}
