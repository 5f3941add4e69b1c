//! Decides whether the agent is ready. Until it is, `/readyz` fails and rollouts wait for this
//! node.

use super::agent_status::AgentStatus;

impl AgentStatus {
    /// Returns the reason the node isn't ready, or `None` if it is.
    pub(crate) fn not_ready_reason(&self) -> Option<String> {
        if let Some((name, _)) = self
            .databases
            .iter()
            .find(|(_, database)| !database.connected)
        {
            return Some(format!("database {name} is disconnected"));
        }
        if let Some((bridge, reason)) = self.suspended.first_key_value() {
            return Some(format!(
                "steering of {bridge} is suspended, because the agent cannot mirror: {reason}"
            ));
        }
        if let Some(reason) = self.all_left_out() {
            return Some(reason);
        }
        // A bridge is not steered until its manager, ovnkube-node, has installed its own flows.
        if let Some(waiting) = self
            .steering
            .iter()
            .find(|steering| steering.waits_for_manager)
        {
            let reason = waiting.last_error.as_deref().unwrap_or_default();
            return Some(format!("bridge {}: {reason}", waiting.bridge));
        }
        (!self.settled).then(|| "a bridge has not converged".to_owned())
    }

    /// Returns the reason if the node has bridges, and the agent can use none of them.
    pub(super) fn all_left_out(&self) -> Option<String> {
        let skipped = self.skipped.first().filter(|_| self.groups.is_empty())?;
        Some(format!("all bridges are left out; {skipped}"))
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::{Value, json};

    use super::*;

    fn parse_status(json: &Value) -> AgentStatus {
        AgentStatus::deserialize(json).unwrap()
    }

    #[test]
    fn readiness_requires_connected_databases_and_convergence() {
        let not_ready_reason = |status| parse_status(&status).not_ready_reason();
        let connected = json!({ "OVN_Southbound": { "connected": true } });
        let disconnected = json!({ "OVN_Southbound": { "connected": false } });

        let ready = json!({ "settled": true, "databases": connected });
        assert_eq!(not_ready_reason(ready), None);
        let offline = json!({ "settled": true, "databases": disconnected });
        assert!(
            not_ready_reason(offline)
                .unwrap()
                .contains("OVN_Southbound")
        );
        let converging = json!({ "settled": false, "databases": connected });
        assert!(not_ready_reason(converging).is_some());
    }

    #[test]
    fn missing_fields_default_to_not_ready() {
        // The unknown fields `converged` and `up` do not stand in for `settled` and `connected`.
        assert!(
            parse_status(&json!({ "converged": true }))
                .not_ready_reason()
                .is_some()
        );
        let status = json!({ "settled": true, "databases": { "OVN_Southbound": { "up": true } } });
        assert!(parse_status(&status).not_ready_reason().is_some());
    }
}
