//! The mirrors that the scenarios compare.

use neighsteer_tests::{
    lab::{AgentProcess, FlowSet, Lab},
    performance::variant,
};

use crate::{node, reference::Reference};

/// What writes the followers' MAC bindings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Nothing: the fan-out flows bring each frame to the routers.
    Legacy,
    /// Nothing, on a steered bridge.
    None,
    Reference,
    /// The agent with its default settings.
    Default,
    /// The agent with `--mirror asked`.
    Asked,
    /// The default settings without the redirect of a failover.
    RowsAlone,
}

impl Kind {
    /// Its name in figures.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Legacy => variant::LEGACY,
            Self::None => variant::OVN_ALONE,
            Self::Reference => variant::REFERENCE,
            Self::Default => variant::DEFAULT,
            Self::Asked => variant::ASKED,
            Self::RowsAlone => variant::ROWS_ALONE,
        }
    }

    /// How the agent's settings differ from the default.
    fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Asked => &["--mirror=asked"],
            Self::RowsAlone => &["--no-redirect"],
            _ => &[],
        }
    }
}

/// A running mirror.
pub(crate) enum Mirror<'a> {
    None,
    Reference(Reference),
    Agent(&'a Lab, AgentProcess),
}

impl<'a> Mirror<'a> {
    /// Resets the node, starts the mirror for rows with an age threshold of `age` seconds, and waits until it is idle.
    pub(crate) fn start(lab: &'a Lab, kind: Kind, age: u32) -> anyhow::Result<Self> {
        Self::with_flags(lab, kind, age, &[])
    }

    /// The same with more flags for an agent.
    pub(crate) fn with_flags(
        lab: &'a Lab,
        kind: Kind,
        age: u32,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        let flows = match kind {
            Kind::None | Kind::Reference => FlowSet::Steering,
            Kind::Legacy | Kind::Default | Kind::Asked | Kind::RowsAlone => FlowSet::Legacy,
        };
        node::reset(lab, flows)?;
        Ok(match kind {
            Kind::Legacy | Kind::None => Self::None,
            Kind::Reference => Self::Reference(Reference::start(lab, age)?),
            Kind::Default | Kind::Asked | Kind::RowsAlone => {
                Self::Agent(lab, node::agent(lab, &[kind.flags(), flags].concat())?)
            }
        })
    }

    /// Waits until it has written everything.
    pub(crate) fn settle(&mut self) -> anyhow::Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Reference(reference) => reference.settle(),
            Self::Agent(lab, _) => node::settled(lab, |_| true),
        }
    }

    /// The number of rows that it has written.
    pub(crate) fn written(&mut self) -> anyhow::Result<u64> {
        Ok(match self {
            Self::None => 0,
            Self::Reference(reference) => reference.status()?.written,
            Self::Agent(lab, _) => node::mirror(lab)?.written(),
        })
    }

    /// Its rows, without a query that would cost the database CPU time. For the reference mirror this holds until
    /// the first refresh.
    pub(crate) fn rows(&mut self) -> anyhow::Result<u64> {
        match self {
            Self::Agent(lab, _) => Ok(node::mirror(lab)?.rows.try_into()?),
            _ => self.written(),
        }
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        match self {
            Self::None => None,
            Self::Reference(reference) => Some(reference.pid()),
            Self::Agent(_, agent) => Some(agent.pid()),
        }
    }
}
