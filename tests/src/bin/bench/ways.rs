//! The ways to mirror that benches compare.

use neighsteer_tests::lab::{AgentProcess, Lab};
use serde::Serialize;

use crate::{mirror::node, usual::Usual};

/// Who writes the row that a ping waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
pub(crate) enum Way {
    /// The default network's own pod pings, and nobody mirrors
    Nobody,
    /// One transaction a neighbour, as newer sources of OVN-Kubernetes do it
    Usual,
    /// `--mirror all`
    All,
    /// `--mirror asked`
    Asked,
}

impl Way {
    /// As charts call it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nobody => "OVN alone",
            Self::Usual => "usual way",
            Self::All => "mirror all",
            Self::Asked => "mirror asked",
        }
    }
}

/// One way at work on a steered bridge.
pub(crate) enum Mirror<'a> {
    Nobody,
    Usual(Usual<'a>),
    Agent(&'a Lab, AgentProcess),
}

impl<'a> Mirror<'a> {
    /// Starts it where rows live for `age` seconds, and waits until there is nothing left for it to do.
    ///
    /// # Errors
    /// When it does not start or settle.
    pub(crate) fn start(lab: &'a Lab, way: Way, age: u32) -> anyhow::Result<Self> {
        let flags: &[&str] = match way {
            Way::Asked => &["--scan-limit", "--mirror=asked"],
            _ => &["--scan-limit"],
        };
        let agent = node::agent(lab, flags)?;
        Ok(match way {
            Way::All | Way::Asked => Self::Agent(lab, agent),
            // The agent ends, and its flows go on steering.
            Way::Nobody => Self::Nobody,
            Way::Usual => {
                drop(agent);
                Self::Usual(Usual::start(lab, age)?)
            }
        })
    }

    /// Waits until it has written everything.
    ///
    /// # Errors
    /// When that takes too long.
    pub(crate) fn settle(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Nobody => Ok(()),
            Self::Usual(usual) => usual.settle(),
            Self::Agent(lab, _) => node::settled(lab, |_| true).map(drop),
        }
    }

    /// Rows that it has written.
    ///
    /// # Errors
    /// When it does not answer.
    pub(crate) fn written(&mut self) -> anyhow::Result<u64> {
        Ok(match self {
            Self::Nobody => 0,
            Self::Usual(usual) => usual.status()?.written,
            Self::Agent(lab, _) => node::mirror(lab)?.written().rows,
        })
    }

    /// From a question to the row of the router that asked, median; of an agent.
    ///
    /// # Errors
    /// When it does not answer.
    pub(crate) fn answer_ms(&self) -> anyhow::Result<Option<u64>> {
        match self {
            Self::Agent(lab, _) => Ok(node::mirror(lab)?.answer_ms()),
            _ => Ok(None),
        }
    }

    /// Its process, where it has one.
    pub(crate) fn pid(&self) -> Option<u32> {
        match self {
            Self::Nobody => None,
            Self::Usual(usual) => Some(usual.pid()),
            Self::Agent(_, agent) => Some(agent.pid()),
        }
    }
}
