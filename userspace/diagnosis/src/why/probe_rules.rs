//! Decides whom `why` may ask for a neighbour's MAC, and words what it has not checked.
//!
//! Every router that gets a reply stores its MAC, and so does the host. A request is therefore
//! harmless only if the reply can name no other MAC than the one that they use.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::{neighbors::Record, words::names};
use neighsteer_ovn::model::gateway::known_macs::share_load_balancing_group;

use super::{Check, Part, comma_separated};

/// What the node knows about a neighbour's MAC.
#[derive(Clone, Debug)]
pub struct KnownMacs {
    /// The neighbour.
    pub address: IpAddr,
    /// The host's interface on the bridge.
    pub interface: String,
    /// The gateway routers that send to each MAC.
    pub routers: BTreeMap<Mac, Vec<String>>,
    /// The MAC in the host's neighbour entry, even if that is STALE.
    pub host: Option<Mac>,
    /// Whether that entry is in use, and so not STALE.
    pub is_host_sending: bool,
    /// The new MAC of a failover whose redirect is still active.
    pub redirect: Option<Mac>,
    /// `None` if no agent answers.
    pub agent: Option<SeenByAgent>,
}

/// What the running agent has seen of a neighbour.
#[derive(Clone, Debug, Default)]
pub struct SeenByAgent {
    /// Whether the agent can tell if IP traffic on the uplink is answered.
    pub sees_traffic: bool,
    /// The MACs that have claimed the address, and that of its Node object.
    pub macs: BTreeSet<Mac>,
    /// The MAC that has announced the address last.
    pub announced_by: Option<Mac>,
    /// The evidence about each MAC.
    pub record: Record,
}

/// Who gets the first request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// Neither a router nor the host has a MAC.
    AllHosts,
    /// The one MAC that is in use.
    Only(Mac),
    /// Several MACs are in use, as the check says.
    Nobody(Check),
}

impl KnownMacs {
    /// Follows a router's name in [`Self::routers`] if the MAC is from a static binding.
    pub const STATIC_SUFFIX: &str = " in Static_MAC_Binding";

    fn in_use(&self) -> BTreeSet<Mac> {
        let macs = self.routers.keys().copied();
        macs.chain(self.host).chain(self.redirect).collect()
    }

    fn users(&self, mac: Mac) -> String {
        let host = (self.host == Some(mac)).then_some("the host");
        let redirect = (self.redirect == Some(mac)).then_some("a redirect");
        let routers = self.routers.get(&mac).into_iter().flatten();
        let others = host.into_iter().chain(redirect);
        names(others.chain(routers.map(String::as_str)))
    }

    fn others_seen_by_agent(&self, mac: Mac) -> Option<String> {
        let others = self.agent.iter().flat_map(|agent| &agent.macs);
        Some(names(others.filter(|other| **other != mac))).filter(|text| !text.is_empty())
    }

    /// Whether the agent has seen `mac` answer the node's latest IP traffic.
    #[must_use]
    pub fn is_serving(&self, mac: Mac) -> bool {
        let agent = self.agent.as_ref();
        agent.is_some_and(|agent| agent.record.serving.contains(&mac))
    }

    /// Names the command that asks all hosts, and its risk.
    fn ask_all_advice(&self) -> String {
        let Self {
            address, interface, ..
        } = self;
        let command = match address {
            IpAddr::V4(_) => format!("arping -c 2 -I {interface} {address}"),
            IpAddr::V6(_) => format!("ndisc6 -m {address} {interface}"),
        };
        format!(
            "`{command}` asks all hosts, but any reply can move the routers and the host to its \
             MAC, even from one that works"
        )
    }

    /// Chooses who gets the first request.
    #[must_use]
    pub fn recipient(&self) -> Recipient {
        let macs = self.in_use();
        let Some(&first) = macs.first() else {
            return Recipient::AllHosts;
        };
        if macs.len() == 1 {
            return Recipient::Only(first);
        }

        let address = self.address;
        let list = macs
            .iter()
            .map(|mac| format!("{mac} ({})", self.users(*mac)));
        let found = format!(
            "this node uses {} MACs for {address}: {}; nothing was sent, because a reply would \
             replace one of them",
            macs.len(),
            comma_separated(list)
        );
        let arping = self.ask_all_advice();
        let agent = self.agent.as_ref();
        let is_shared = agent.is_some_and(|agent| macs.is_subset(&agent.record.shared_by))
            || macs
                .iter()
                .all(|mac| share_load_balancing_group(first, *mac));
        // Routers that take turns look like this until the agent has seen several changes.
        let may_be_shared = self.routers.keys().all(|mac| self.is_serving(*mac))
            && agent.is_some_and(|agent| {
                macs.is_subset(&agent.record.replied_from) && agent.record.duplicates.is_empty()
            });
        Recipient::Nobody(if is_shared {
            Part::Wire.unknown(found, format!("these MACs share the load; {arping}"))
        } else if may_be_shared {
            let advice = format!(
                "the routers' traffic is answered, so these MACs may share the load; if the host's \
                 traffic fails, have the address's holder announce it; {arping}"
            );
            Part::Wire.unknown(found, advice)
        } else if self
            .routers
            .values()
            .flatten()
            .any(|name| name.ends_with(Self::STATIC_SUFFIX))
        {
            let advice = "no reply changes a static binding: `neighsteer bindings` prints the command that deletes it";
            Part::Binding.failed(found, advice)
        } else if self.redirect.is_some() {
            Part::Wire.unknown(found, "a failover is under way: run this command again")
        } else {
            let advice = format!(
                "have the address's holder announce it, because some routers may have missed that; \
                 if both MACs are live, first remove the address or its proxy from all hosts but \
                 one; {arping}"
            );
            Part::Binding.failed(found, advice)
        })
    }

    /// Returns the finding if all hosts must not be asked although `silent` has not replied. `heard`
    /// are the MACs that have claimed the address during the probe. `inner_port` is the port by
    /// which the request has left, unless that is the uplink.
    #[must_use]
    pub fn refuse_broadcast(
        &self,
        silent: Mac,
        heard: &BTreeSet<Mac>,
        inner_port: Option<&str>,
    ) -> Option<Check> {
        let address = self.address;
        let mut new_macs = &self.in_use() | heard;
        new_macs.remove(&silent);
        if !new_macs.is_empty() {
            return Some(Part::Wire.unknown(
                format!(
                    "{silent} was asked for {address}, but {} claimed it meanwhile",
                    names(new_macs)
                ),
                "the address has just moved, or routers share the load: run this command again",
            ));
        }

        let reason = self.risk_of_broadcast(silent)?;
        let mut found = format!(
            "{address} does not answer at {silent} ({}); other hosts were not asked, because \
             {reason}",
            self.users(silent)
        );
        let mut advice =
            "check that the host is up; if it has a new MAC, have it announce the address"
                .to_owned();
        if let Some(port) = inner_port {
            found += &format!("; the FDB has that MAC on {port}");
            advice += "; if it has left that port, any frame from it corrects the FDB";
        }
        Some(Part::Wire.failed(found, format!("{advice}; {}", self.ask_all_advice())))
    }

    /// A gateway can forward packets while it ignores ARP, and a proxy's reply would take them.
    fn risk_of_broadcast(&self, silent: Mac) -> Option<String> {
        if self.is_serving(silent) {
            return Some("that MAC has answered this node's latest traffic".to_owned());
        }
        if self.routers.is_empty() && !self.is_host_sending {
            return None;
        }
        if let Some(others) = self.others_seen_by_agent(silent) {
            return Some(format!("the agent knows {others} for the address too"));
        }
        let reason = match &self.agent {
            None => "no agent runs that could tell whether that MAC still carries traffic",
            Some(agent) if agent.sees_traffic => return None,
            Some(_) => "the agent cannot see whether that MAC still carries traffic",
        };
        Some(reason.to_owned())
    }

    /// Says what remains unchecked after `mac` alone was asked, and has replied.
    #[must_use]
    pub fn unasked_hosts(&self, mac: Mac) -> Check {
        let address = self.address;
        let arping = self.ask_all_advice();
        let mut found = format!(
            "only {mac} was asked, so it is not checked whether another host answers for \
             {address}, or whether a broadcast is answered"
        );
        // A former holder can still reply to routers that have missed an announcement.
        if let Some(agent) = &self.agent
            && let Some(announcer) = agent.announced_by
            && agent.record.current.contains(&announcer)
            && !agent.record.current.contains(&mac)
            && !self.is_serving(mac)
        {
            found += &format!("; {announcer} has announced the address since");
            let advice = format!("have the address's holder announce it again; {arping}");
            return Part::Probe.unknown(found, advice);
        }
        if let Some(others) = self.others_seen_by_agent(mac) {
            found += &format!("; the agent knows {others} for it too");
        }
        Part::Probe.note(format!("{found}; {arping}"))
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_contract::why::Outcome;

    use super::*;

    const A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
    const B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

    /// A node whose agent sees the traffic, and knows no MAC.
    fn node(routers: &[Mac], host: Option<Mac>) -> KnownMacs {
        let routers = routers.iter().map(|mac| (*mac, vec!["GR_1".to_owned()]));
        KnownMacs {
            address: "172.18.0.9".parse().unwrap(),
            interface: "br-ex".to_owned(),
            routers: routers.collect(),
            host,
            is_host_sending: false,
            redirect: None,
            agent: Some(SeenByAgent {
                sees_traffic: true,
                ..SeenByAgent::default()
            }),
        }
    }

    fn agent(known: &mut KnownMacs) -> &mut SeenByAgent {
        known.agent.as_mut().unwrap()
    }

    fn outcome_without_probe(known: &KnownMacs) -> Outcome {
        match known.recipient() {
            Recipient::Nobody(check) => check.outcome,
            recipient => panic!("{recipient:?} is asked"),
        }
    }

    #[test]
    fn all_hosts_are_asked_first_only_if_no_mac_is_in_use() {
        assert_eq!(node(&[], None).recipient(), Recipient::AllHosts);
        for known in [node(&[A], None), node(&[], Some(A)), node(&[A], Some(A))] {
            assert_eq!(known.recipient(), Recipient::Only(A));
        }
    }

    #[test]
    fn disagreement_is_a_fault_unless_a_failover_or_load_sharing_explains_it() {
        for mut known in [node(&[A, B], None), node(&[A], Some(B))] {
            assert_eq!(outcome_without_probe(&known), Outcome::Wrong);
            agent(&mut known).record.shared_by = [A, B].into();
            assert_eq!(outcome_without_probe(&known), Outcome::Unknown);
        }
        let glbp = [1, 2].map(|number| Mac([0, 7, 0xb4, 0, 1, number]));
        assert_eq!(outcome_without_probe(&node(&glbp, None)), Outcome::Unknown);
        let mut known = node(&[A], Some(A));
        known.redirect = Some(B);
        assert_eq!(outcome_without_probe(&known), Outcome::Unknown);
    }

    #[test]
    fn disagreement_is_no_fault_if_the_macs_have_replied_in_turn_and_the_routers_get_answers() {
        let mut known = node(&[A, B], None);
        agent(&mut known).record.serving = [A].into();
        agent(&mut known).record.replied_from = [A, B].into();
        assert_eq!(outcome_without_probe(&known), Outcome::Wrong);
        known.host = known.routers.remove(&B).map(|_| B);
        assert_eq!(outcome_without_probe(&known), Outcome::Unknown);
        agent(&mut known).record.duplicates = [A, B].into();
        assert_eq!(outcome_without_probe(&known), Outcome::Wrong);
    }

    #[test]
    fn silent_mac_leads_to_a_broadcast_only_if_the_agent_sees_no_risk() {
        let risks: [fn(&mut KnownMacs); 5] = [
            |known| known.agent = None,
            |known| agent(known).sees_traffic = false,
            |known| agent(known).macs = [A, B].into(),
            |known| agent(known).record.serving = [A].into(),
            |known| known.host = Some(B),
        ];
        let mut host_only = node(&[], Some(A));
        host_only.is_host_sending = true;
        for mut known in [node(&[A], None), host_only] {
            agent(&mut known).macs = [A].into();
            assert_eq!(known.refuse_broadcast(A, &[].into(), None), None);
            assert!(known.refuse_broadcast(A, &[B].into(), None).is_some());
            for add_risk in risks {
                let mut known = known.clone();
                add_risk(&mut known);
                let finding = known.refuse_broadcast(A, &[].into(), None);
                assert!(finding.is_some(), "{known:?}");
            }
        }
    }

    #[test]
    fn unused_entry_of_the_host_does_not_prevent_a_broadcast() {
        let mut known = node(&[], Some(A));
        known.agent = None;
        assert_eq!(known.refuse_broadcast(A, &[].into(), None), None);
    }

    #[test]
    fn reply_of_a_former_holder_is_inconclusive_unless_it_serves() {
        let mut known = node(&[A], None);
        assert_eq!(known.unasked_hosts(A).outcome, Outcome::Note);
        agent(&mut known).announced_by = Some(B);
        agent(&mut known).record.current = [B].into();
        assert_eq!(known.unasked_hosts(A).outcome, Outcome::Unknown);
        agent(&mut known).record.serving = [A].into();
        assert_eq!(known.unasked_hosts(A).outcome, Outcome::Note);
    }
}
