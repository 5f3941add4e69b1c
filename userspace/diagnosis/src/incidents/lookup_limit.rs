//! Detects `lookup-limit`, where Open vSwitch hits its resubmit limit before a fanned-out frame has
//! reached every gateway router.

use neighsteer_contract::words::names;

use super::{AgentMode, Cause, Diagnosis, Evidence, Figures, Finding, Inspection, Scope};

impl Inspection<'_> {
    pub(super) fn check_lookup_limit(&self) -> Option<Finding> {
        let Evidence { group, missed, .. } = self.evidence;
        let count = missed.len();
        let total = group.followers.len() + 1;
        if count == 0 {
            return None;
        }
        let networks = names(
            missed
                .iter()
                .map(|port| self.evidence.describe_network(port)),
        );
        let advice = match self.mode {
            AgentMode::Paused => "`neighsteer resume` steers this bridge again",
            AgentMode::StandingDown => {
                "another program steers this bridge: `neighsteer audit` names the flow that \
                 still fans out"
            }
            AgentMode::Observing => {
                "steer this bridge: start the agent with --steer (in the chart, `steer: true`)"
            }
            AgentMode::Steering { .. } => {
                "see `neighsteer status` for why the steering flows are missing"
            }
        };
        let diagnosis = Diagnosis {
            what: format!(
                "ARP or NDP from the uplink does not reach {count} of {total} networks, because \
                 copying a frame to every gateway router exceeds Open vSwitch's limit of 4,096 \
                 resubmits: {networks}"
            ),
            effect: "these networks cannot reach new neighbours".to_owned(),
            advice: advice.to_owned(),
            ..self.new_diagnosis(Cause::LookupLimit, Scope::Uplink)
        };
        Some(diagnosis.with_figures(Figures {
            limit: Some(total as u64),
            networks: self.network_names(missed),
            ..Figures::new(count, "routers")
        }))
    }
}
