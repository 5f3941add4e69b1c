//! An agent that hangs starts again, and no other one does.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    os::{
        fd::OwnedFd,
        unix::{
            fs::FileExt as _,
            net::{UnixDatagram, UnixStream},
        },
    },
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use neighsteer_tests::lab::{Daemon, wait_until};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    rig::{PATIENCE, Rig, STEER},
    starts::steers_and_mirrors,
};

fn wait_until_steered(rig: &Rig) {
    rig.wait_for_status("a steered bridge", |status| {
        (status["steering"][0]["converged"] == true).then_some(())
    });
}

fn has_begun_anew(agent: u32) -> bool {
    let variables = fs::read(format!("/proc/{agent}/environ")).unwrap_or_default();
    String::from_utf8_lossy(&variables).contains("_NEIGHSTEER_HUNG=")
}

fn wait_until_begun_anew(agent: &mut Child, deadline: Duration) {
    let start = Instant::now();
    // A silent agent would begin anew after 30 s in any case.
    wait_until(deadline, "a new agent", || {
        has_begun_anew(agent.id()).then_some(()).ok_or("it hangs")
    })
    .inspect_err(|_| agent.kill().unwrap())
    .unwrap();
    println!("it began anew after {:?}", start.elapsed());
}

/// An agent that steers, and its log.
fn with_log(rig: &Rig) -> (Child, [UnixStream; 2]) {
    let (log, stderr) = UnixStream::pair().unwrap();
    log.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = rig.command(&[&["agent"], &STEER[..]].concat());
    command.stderr(OwnedFd::from(stderr.try_clone().unwrap()));
    let agent = command.spawn().unwrap();
    wait_until_steered(rig);
    (agent, [log, stderr])
}

fn is_logged(log: &UnixStream, text: &str) -> bool {
    let mut lines = BufReader::new(log).lines();
    lines.any(|line| line.unwrap().contains(text))
}

/// A jump to itself.
const LOOP: &[u8] = match cfg!(target_arch = "aarch64") {
    true => &[0, 0, 0, 0x14],
    false => &[0xeb, 0xfe],
};
/// A system call that waits for a signal (`ppoll` for nothing, `pause`), and a jump back to it.
const BLOCK: &[u8] = match cfg!(target_arch = "aarch64") {
    true => &[
        0, 0, 0x80, 0xd2, 1, 0, 0x80, 0xd2, 2, 0, 0x80, 0xd2, 3, 0, 0x80, 0xd2, 0x28, 9, 0x80,
        0xd2, 1, 0, 0, 0xd4, 0xfa, 0xff, 0xff, 0x17,
    ],
    false => &[0xb8, 34, 0, 0, 0, 0x0f, 0x05, 0xeb, 0xf7],
};
/// The number of that call, as `/proc` shows it.
const BLOCKED_IN: &str = match cfg!(target_arch = "aarch64") {
    true => "73 ",
    false => "34 ",
};

/// `clone` of a thread with `CLONE_VFORK`: the caller waits in the kernel, in state D, until that thread ends.
const WAIT_IN_THE_KERNEL: &[u8] = match cfg!(target_arch = "aarch64") {
    true => &[
        0, 0xe0, 0x89, 0xd2, 0x20, 0, 0xa0, 0xf2, 1, 0, 0x80, 0xd2, 0x88, 0x1b, 0x80, 0xd2, 1, 0,
        0, 0xd4,
    ],
    false => &[
        0xbf, 0, 0x4f, 1, 0, 0x31, 0xf6, 0xb8, 56, 0, 0, 0, 0x0f, 0x05,
    ],
};
/// What the agent's thread calls at each turn.
const EACH_TURN: *const () = nix::libc::epoll_wait as *const ();
/// What a helper thread calls each time that it has read the events of a program.
const EACH_READING: *const () = nix::libc::munmap as *const ();
/// What the agent calls when it looks at its programs, and when it reads their counters.
const EACH_SURVEY: *const () = nix::libc::if_nametoindex as *const ();

/// Replaces a function of libc in the memory of a process with machine code.
fn make_it_run(process: u32, function: *const (), code: &[u8]) {
    let libc_of = |process: u32| {
        let maps = fs::read_to_string(format!("/proc/{process}/maps")).unwrap();
        let first = maps.lines().find(|it| it.contains("/libc.so")).unwrap();
        u64::from_str_radix(first.split('-').next().unwrap(), 16).unwrap()
    };
    let offset = function as u64 - libc_of(std::process::id());
    let memory = format!("/proc/{process}/mem");
    let memory = fs::File::options().write(true).open(memory).unwrap();
    memory
        .write_all_at(code, libc_of(process) + offset)
        .unwrap();
}

#[test]
fn an_agent_whose_log_is_not_read_goes_on_and_counts_the_lost_lines() {
    let mut rig = Rig::start(1, &[]);
    let (mut agent, [log, mut stderr]) = with_log(&rig);
    stderr.set_nonblocking(true).unwrap();
    while stderr.write(b"\n").is_ok() {}
    stderr.set_nonblocking(false).unwrap();
    rig.lab.kill_daemon(Daemon::Northbound).unwrap();
    rig.wait_for_status("the loss, which it logs", |status| {
        (status["databases"]["OVN_Northbound"]["connected"] == false).then_some(())
    });
    rig.lab.start_daemon(Daemon::Northbound).unwrap();
    steers_and_mirrors(&rig, "172.18.7.7");
    assert!(!has_begun_anew(agent.id()));
    assert!(is_logged(&log, "lines of this log were lost"));
    agent.kill().unwrap();
    agent.wait().unwrap();
}

#[test]
fn an_agent_that_is_blocked_still_ends_at_sigterm() {
    let rig = Rig::start(1, &[]);
    let (mut agent, _log) = with_log(&rig);
    let pid = Pid::from_raw(i32::try_from(agent.id()).unwrap());
    make_it_run(agent.id(), EACH_TURN, BLOCK);
    // It ends only after another turn of its loop, which it cannot make.
    kill(pid, Signal::SIGTERM).unwrap();
    let ended = wait_until(PATIENCE, "its end", || {
        agent.try_wait().unwrap().ok_or("it runs")
    });
    agent.kill().unwrap();
    assert!(ended.unwrap().success());
}

#[test]
fn an_agent_that_is_blocked_or_in_an_endless_loop_begins_anew_by_itself_and_says_so() {
    let rig = Rig::start(1, &[]);
    // A loop shares the CPU with other tests.
    for (code, deadline) in [
        (BLOCK, PATIENCE / 3),
        (&[WAIT_IN_THE_KERNEL, BLOCK].concat(), PATIENCE / 3),
        (LOOP, PATIENCE * 2 / 3),
    ] {
        let (mut agent, [log, _]) = with_log(&rig);
        make_it_run(agent.id(), EACH_TURN, code);
        wait_until_begun_anew(&mut agent, deadline);
        assert!(is_logged(&log, "the agent hung, and has begun anew"));
        wait_until_steered(&rig);
        agent.kill().unwrap();
        agent.wait().unwrap();
    }
}

#[test]
fn an_agent_whose_helper_thread_is_in_an_endless_loop_begins_anew() {
    let rig = Rig::start(1, &[]);
    let (mut agent, _log) = with_log(&rig);
    make_it_run(agent.id(), EACH_READING, LOOP);
    wait_until_begun_anew(&mut agent, PATIENCE * 2 / 3);
    wait_until_steered(&rig);
    agent.kill().unwrap();
    agent.wait().unwrap();
}

#[test]
fn an_agent_goes_on_while_the_kernel_does_not_say_what_is_attached() {
    let rig = Rig::start(1, &[]);
    let flags = [&["agent", "--check-interval", "1"], &STEER[..]].concat();
    let mut agent = rig.command(&flags).stderr(Stdio::null()).spawn().unwrap();
    wait_until_steered(&rig);
    make_it_run(agent.id(), EACH_SURVEY, BLOCK);
    let waits = |thread: &fs::DirEntry| {
        fs::read_to_string(thread.path().join("syscall")).is_ok_and(|it| it.starts_with(BLOCKED_IN))
    };
    wait_until(PATIENCE, "the survey and the reading to wait", || {
        let threads = fs::read_dir(format!("/proc/{}/task", agent.id())).unwrap();
        let waiting = threads.flatten().filter(waits).count();
        (waiting >= 2).then_some(()).ok_or(waiting)
    })
    .inspect_err(|_| agent.kill().unwrap())
    .unwrap();
    steers_and_mirrors(&rig, "172.18.7.7");
    assert!(!has_begun_anew(agent.id()));
    agent.kill().unwrap();
    agent.wait().unwrap();
}

#[test]
fn systemd_is_told_that_the_agent_is_up_and_not_stuck() {
    let mut rig = Rig::start(1, &[]);
    let path = rig.lab.directory().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = rig.command(&[&["agent"], &STEER[..]].concat());
    command
        .env("NOTIFY_SOCKET", &path)
        .env("WATCHDOG_USEC", "2000000");
    let mut agent = command.spawn().unwrap();
    let told = || {
        let mut text = [0; 64];
        let length = socket.recv(&mut text).unwrap();
        String::from_utf8_lossy(&text[..length]).trim().to_owned()
    };
    let is_told = |wanted: &str| {
        let start = Instant::now();
        while told() != wanted {
            assert!(start.elapsed() < PATIENCE, "{wanted}");
        }
    };
    let half_a_second = "WATCHDOG=1\nWATCHDOG_USEC=500000";
    is_told("READY=1");
    wait_until_steered(&rig);
    is_told(half_a_second);
    // Where others hang, the agent does not.
    let others = [Daemon::Vswitchd, Daemon::Southbound, Daemon::Northbound];
    for daemon in others {
        rig.lab.signal_daemon(daemon, Signal::SIGSTOP).unwrap();
    }
    assert_eq!(rig.status()["steering_gate"], true);
    // What it said before does not count.
    socket.set_nonblocking(true).unwrap();
    while socket.recv(&mut [0; 64]).is_ok() {}
    socket.set_nonblocking(false).unwrap();
    for _ in 0..10 {
        assert!(told().starts_with("WATCHDOG=1\n"));
    }
    for daemon in others {
        rig.lab.signal_daemon(daemon, Signal::SIGCONT).unwrap();
    }
    rig.lab.kill_daemon(Daemon::Southbound).unwrap();
    is_told(half_a_second);
    assert!(!has_begun_anew(agent.id()));
    let pid = Pid::from_raw(i32::try_from(agent.id()).unwrap());
    kill(pid, Signal::SIGSTOP).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(1)))
        .unwrap();
    // What was on its way comes; then it is silent, as systemd is to notice.
    while socket.recv(&mut [0; 64]).is_ok() {}
    agent.kill().unwrap();
    agent.wait().unwrap();
}
