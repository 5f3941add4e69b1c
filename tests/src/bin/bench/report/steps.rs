//! One measurement after the other: each on a lab that may have served the one before, and each with an end.

use std::time::{Duration, Instant};

use neighsteer::datapath::DEFAULT_BPFFS;
use neighsteer_tests::{
    demo::Progress,
    lab::{self, FlowSet, Lab, LabError, OvnVersion, Versions},
    performance::{Failure, Figure, Machine, Run, SECTIONS},
};

use super::machine;

/// What a run measures.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) quick: bool,
    /// Numbers of networks besides the default one, a lab each.
    pub(crate) networks: Vec<u16>,
    /// Those of them at which all is measured that takes minutes; and rows, which take longest.
    pub(crate) main: Vec<u16>,
    pub(crate) rows: Vec<u16>,
    /// How often what takes seconds is measured.
    pub(crate) rounds: u8,
    /// Pings of each kind.
    pub(crate) pings: u16,
    /// Neighbours, whose rows are counted.
    pub(crate) neighbours: &'static [u8],
    /// How much faster rows age than on a node, and how long they are watched.
    pub(crate) speed: u32,
    pub(crate) time: Duration,
    /// How long one measurement may take at one size.
    limit: Duration,
    /// How long all of them may take.
    all: Duration,
}

impl Plan {
    /// All sizes, or fewer.
    pub(crate) fn new(quick: bool) -> Self {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        if quick {
            return Self {
                quick,
                networks: vec![5, 60, 150],
                main: vec![5, 60, 150],
                rows: vec![60, 150],
                rounds: 1,
                pings: 3,
                neighbours: &[50],
                speed: 30,
                time: Duration::from_secs(6),
                limit: minutes(3),
                // What is left is for the labs to end.
                all: Duration::from_secs(570),
            };
        }
        Self {
            quick,
            networks: vec![1, 5, 20, 60, 200, 500],
            main: vec![5, 60, 200, 500],
            rows: vec![60, 500],
            rounds: 3,
            pings: 12,
            neighbours: &[10, 50],
            speed: 10,
            time: Duration::from_secs(30),
            limit: minutes(30),
            all: minutes(600),
        }
    }

    /// The same at these numbers of networks, for as long as they take.
    pub(crate) fn at(self, networks: &[u16]) -> Self {
        let Self {
            pings, limit, all, ..
        } = Self::new(false);
        Self {
            pings,
            networks: networks.to_vec(),
            main: networks.to_vec(),
            rows: networks.to_vec(),
            limit,
            all,
            ..self
        }
    }

    /// The numbers of networks at which a section is measured; none where it needs no such lab.
    fn sizes(&self, section: &str) -> &[u16] {
        match section {
            "frames" => &self.networks,
            "rows" => &self.rows,
            "gateway" | "pings" => &self.main,
            "start" => self.networks.last().map_or(&[], std::slice::from_ref),
            _ => &[],
        }
    }

    /// Whether first pings are measured there while others appear and are refreshed, too.
    pub(crate) fn is_busy_at(&self, networks: u16) -> bool {
        !self.quick || self.networks.last() == Some(&networks)
    }
}

/// Where a run is.
pub(crate) struct Steps<W> {
    pub(crate) plan: Plan,
    ovn: OvnVersion,
    wanted: W,
    progress: Progress,
    start: Instant,
    machine: Machine,
    lab: Option<Lab>,
    figures: Vec<Figure>,
    failures: Vec<Failure>,
}

impl<W: Fn(&str) -> bool> Steps<W> {
    /// Looks at the machine, which nothing of ours keeps busy yet.
    ///
    /// # Errors
    /// When the machine does not say what it is.
    pub(crate) fn new(plan: Plan, ovn: OvnVersion, wanted: W) -> anyhow::Result<Self> {
        let machine = machine::read()?;
        let mut progress = Progress::new();
        let sections = SECTIONS.iter().filter(|section| wanted(section.name));
        let steps = sections.map(|section| plan.sizes(section.name).len().max(1));
        let steps: usize = steps.sum();
        progress.begin(u64::try_from(steps)?);
        Ok(Self {
            plan,
            ovn,
            wanted,
            progress,
            start: Instant::now(),
            machine,
            lab: None,
            figures: Vec::new(),
            failures: Vec::new(),
        })
    }

    /// Measures something without a lab.
    ///
    /// # Errors
    /// When the run is interrupted.
    pub(crate) fn alone(
        &mut self,
        section: &'static str,
        measure: impl FnOnce(&Plan, &mut Vec<Figure>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !(self.wanted)(section) {
            return Ok(());
        }
        self.progress.step(section);
        self.limited();
        let measured = measure(&self.plan, &mut self.figures);
        self.take(section, section, measured)
    }

    /// Measures something on a lab with so many networks, which has no binding and today's flows.
    ///
    /// # Errors
    /// When the run is interrupted.
    pub(crate) fn on_lab(
        &mut self,
        section: &'static str,
        networks: u16,
        measure: impl FnOnce(&Lab, &Plan, &mut Vec<Figure>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !(self.wanted)(section) || !self.plan.sizes(section).contains(&networks) {
            return Ok(());
        }
        let what = format!("{networks} networks");
        self.progress.step(format_args!("{section}, {what}"));
        self.limited();
        // A lab that fails to come up fails this measurement, and the next one tries again.
        let measured = self.lab(networks).and_then(|lab| {
            let measured = measure(&lab, &self.plan, &mut self.figures);
            // What a failed measurement leaves behind is not known.
            self.lab = measured.is_ok().then_some(lab);
            measured
        });
        self.take(section, &what, measured)
    }

    /// The lab of the measurement before, or a new one.
    fn lab(&mut self, networks: u16) -> anyhow::Result<Lab> {
        if let Some(lab) = self.lab.take()
            && lab.state().udns == networks
        {
            return Ok(lab);
        }
        neighsteer_tests::demo::say("bringing up OVN");
        let lab = Lab::builder()
            .for_measuring()
            .udns(networks)
            .pods((0..=talkers(networks)).chain([networks]))
            .version(self.ovn)
            .start()?;
        let Versions { ovn, open_vswitch } = lab.versions()?;
        self.machine.ovn = ovn;
        self.machine.open_vswitch = open_vswitch;
        Ok(lab)
    }

    /// From now on waits end when the time of one measurement is over, or that of the whole run.
    fn limited(&self) {
        let end = (Instant::now() + self.plan.limit).min(self.start + self.plan.all);
        lab::limit(Some(end));
    }

    fn take(
        &mut self,
        section: &str,
        what: &str,
        measured: anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        lab::limit(None);
        let Err(error) = measured else {
            return Ok(());
        };
        let mut causes = error.chain().filter_map(|it| it.downcast_ref());
        if causes.any(|cause| matches!(cause, LabError::Interrupted)) {
            return Err(error);
        }
        self.failures.push(Failure {
            section: section.to_owned(),
            what: what.to_owned(),
            error: format!("{error:#}"),
        });
        Ok(())
    }

    /// Everything that was measured.
    pub(crate) fn finish(mut self) -> Run {
        self.lab = None;
        self.progress.end();
        Run {
            machine: self.machine,
            quick: self.plan.quick,
            seconds: self.start.elapsed().as_secs(),
            figures: self.figures,
            failures: self.failures,
        }
    }
}

/// How many of the networks talk to neighbours: a tenth.
pub(crate) fn talkers(networks: u16) -> u16 {
    networks.div_ceil(10)
}

/// Gives a node back what it has today: no agent has been there, and OVN-Kubernetes copies frames.
///
/// # Errors
/// When lab or agent do not do their part.
pub(crate) fn legacy(lab: &Lab) -> anyhow::Result<()> {
    // Programs of others on this machine are not ours to take off.
    let pins = format!("{DEFAULT_BPFFS}/neighsteer-bench-{}", lab.state().id);
    let mut cleanup = lab.neighsteer(&["cleanup", "--bpffs", &pins])?;
    let output = cleanup.args(lab.agent_flags()).output()?;
    anyhow::ensure!(
        // 1: it is done, and something was found.
        matches!(output.status.code(), Some(0 | 1)),
        "neighsteer cleanup: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    lab.clear_mac_bindings()?;
    Ok(lab.set_flows(FlowSet::Legacy)?)
}
