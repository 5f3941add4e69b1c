//! Measures the agent's overhead on an idle node: its own CPU and memory usage, and the load it
//! adds to ovs-vswitchd.

use std::{
    fs,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use neighsteer_tests::{
    demo::report_activity,
    lab::{AgentProcess, Daemon, Lab},
    performance::{Figure, variant},
};

use crate::{
    node,
    plan::{IdleLab, Plan},
};

/// Sampling interval for thread CPU time. The kernel updates the counter at least this often.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// Time allowed for a new agent to finish its initial checks.
const WARM_UP: Duration = Duration::from_secs(12);
/// Time allowed for the routers of a new lab to send their gratuitous ARPs.
const SETTLE_TIME: Duration = Duration::from_secs(45);

/// A lab and its label in the results.
pub(crate) struct Case {
    name: String,
    pub(crate) lab: Lab,
}

/// Starts all labs. They can run concurrently because they are nearly idle and only CPU time is
/// measured.
pub(crate) fn start_cases(plan: &Plan) -> anyhow::Result<Vec<Case>> {
    let mut cases = Vec::new();
    for &IdleLab { udns, services } in &plan.idle_labs {
        let name = match services {
            0 => udns.to_string(),
            _ => format!("{udns} with services"),
        };
        report_activity(format_args!("starting OVN, UDNs: {name}"));
        let lab = Lab::builder()
            .udns(udns)
            .version(plan.ovn)
            .release(plan.ovnkube)
            .start()?;
        let addresses: Vec<_> = (1..=services)
            .map(|number| {
                let [high, low] = number.to_be_bytes();
                IpAddr::from([172, 18, 100 + high, low])
            })
            .collect();
        lab.set_flows_with_service(&addresses)?;
        cases.push(Case { name, lab });
    }
    Ok(cases)
}

pub(crate) fn measure(
    cases: &[Case],
    plan: &Plan,
    figures: &mut Vec<Figure>,
) -> anyhow::Result<()> {
    let start_agents = |start_agent: fn(&Lab) -> anyhow::Result<AgentProcess>| {
        cases
            .iter()
            .map(|case| start_agent(&case.lab))
            .collect::<anyhow::Result<Vec<_>>>()
    };
    let observers = start_agents(node::spawn_observer)?;
    thread::sleep(SETTLE_TIME);
    // The routers have learnt the node's own address from each other. OVN probes those bindings in
    // bursts that are minutes apart, so a burst would be charged to just one of the variants.
    for case in cases {
        case.lab.clear_mac_bindings()?;
    }
    thread::sleep(WARM_UP);
    figures.extend(measure_window(
        cases,
        variant::OBSERVER,
        observers,
        plan.idle_window,
    )?);
    // Observers don't modify the bridge, so the same labs can provide the baseline, which has
    // no agents.
    figures.extend(measure_window(
        cases,
        variant::NO_AGENT,
        Vec::new(),
        plan.idle_window / 2,
    )?);

    let steering_agents = start_agents(|lab| node::start_agent(lab, &[]))?;
    thread::sleep(WARM_UP);
    figures.extend(measure_window(
        cases,
        variant::DEFAULT,
        steering_agents,
        plan.idle_window,
    )?);
    Ok(())
}

/// Measures all labs for `window`, then stops their agents.
fn measure_window(
    cases: &[Case],
    variant: &str,
    mut agents: Vec<AgentProcess>,
    window: Duration,
) -> anyhow::Result<Vec<Figure>> {
    report_activity(variant);
    let mut switches = Vec::new();
    for Case { lab, .. } in cases {
        switches.push(SwitchUsage {
            main_thread: MainThread::new(lab.pid(Daemon::Vswitchd)?)?,
            initial_process_cpu: lab.cpu(Daemon::Vswitchd)?,
        });
    }
    let agent_cpu_before: Vec<_> = agents.iter().map(AgentProcess::cpu).collect();

    let start = Instant::now();
    while start.elapsed() < window {
        thread::sleep(SAMPLE_INTERVAL);
        for switch in &mut switches {
            switch.main_thread.sample()?;
        }
    }

    let cpu_percent = |before: Duration, after: Duration| {
        after.saturating_sub(before).div_duration_f64(window) * 100.0
    };
    let figure = |case: &Case, chart, unit, value| {
        Figure::new(chart, variant, &*case.name, unit, vec![value])
    };
    let mut figures = Vec::new();
    for (case, switch) in cases.iter().zip(switches) {
        let main_thread = &switch.main_thread;
        let process_percent =
            cpu_percent(switch.initial_process_cpu, case.lab.cpu(Daemon::Vswitchd)?);
        figures.extend([
            figure(case, "rest-vswitchd", "% of a core", process_percent),
            figure(
                case,
                "rest-stall",
                "ms",
                main_thread.longest_stall.as_secs_f64() * 1e3,
            ),
        ]);
    }

    for ((case, agent), before) in cases.iter().zip(&mut agents).zip(agent_cpu_before) {
        ensure!(
            agent.try_wait()?.is_none(),
            "the agent has exited: {}",
            agent.log()
        );
        figures.extend([
            figure(
                case,
                "rest-agent-cpu",
                "% of a core",
                cpu_percent(before?, agent.cpu()?),
            ),
            figure(
                case,
                "rest-agent-memory",
                "MB",
                node::resident_mb(agent.pid())?,
            ),
        ]);
    }
    Ok(figures)
}

/// The CPU usage of one lab's ovs-vswitchd.
struct SwitchUsage {
    main_thread: MainThread,
    /// CPU time of all threads at the start of the measurement window.
    initial_process_cpu: Duration,
}

/// Tracks CPU time on the ovs-vswitchd main thread to detect stalls. Timing a request instead would
/// wake the thread.
struct MainThread {
    pid: u32,
    latest_cpu: Duration,
    /// CPU time when the thread was last seen idle, i.e. unchanged since the previous sample.
    cpu_when_idle: Duration,
    /// Longest busy stretch between two idle samples, in CPU time.
    longest_stall: Duration,
}

impl MainThread {
    fn new(pid: u32) -> anyhow::Result<Self> {
        let initial_cpu = thread_cpu_time(pid)?;
        Ok(Self {
            pid,
            latest_cpu: initial_cpu,
            cpu_when_idle: initial_cpu,
            longest_stall: Duration::ZERO,
        })
    }

    fn sample(&mut self) -> anyhow::Result<()> {
        let cpu = thread_cpu_time(self.pid)?;
        if cpu == self.latest_cpu {
            self.cpu_when_idle = cpu;
        }
        self.latest_cpu = cpu;
        self.longest_stall = self
            .longest_stall
            .max(cpu.saturating_sub(self.cpu_when_idle));
        Ok(())
    }
}

fn thread_cpu_time(thread_id: u32) -> anyhow::Result<Duration> {
    let file = format!("/proc/{thread_id}/schedstat");
    let text = fs::read_to_string(&file).with_context(|| format!("cannot read {file}"))?;
    let nanoseconds = text.split(' ').next().unwrap_or_default().parse();
    Ok(Duration::from_nanos(
        nanoseconds.with_context(|| format!("cannot parse {file}"))?,
    ))
}
