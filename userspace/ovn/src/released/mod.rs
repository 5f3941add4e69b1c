//! The paths under which earlier releases exported items that have moved since, and the items that the agent no longer
//! uses.

mod mirror_mode;
pub mod relay;
mod request_drops;
pub(crate) mod why;

pub(crate) mod root {
    pub use super::relay;
    pub use crate::{
        base::{lenient, time},
        diagnosis::{audit, incidents, incidents as book, why},
        mirroring::{mirror, statics, writer},
        model::{frames, gateway, nodes, representor, rows, topology},
        resolving::scans,
        steering::{plan, redirect, stand_down},
    };
}

pub(crate) mod audit {
    pub use crate::diagnosis::audit::{
        Delivery as Sight, RESUBMIT_LIMIT as LOOKUP_LIMIT, TracedFrame as Question,
        deliveries as sights,
    };
    pub use crate::model::frames::{FrameError, Message, Neighbour};
}

pub(crate) mod incidents {
    pub use crate::diagnosis::incidents::{
        Diagnosis as Issue, FdbKey as Station, FdbSnapshot as Look, NeighborTable as Book,
        SenderCounts as Claimed, VlanAddress as Place,
    };
    use crate::{
        base::time::{Millis, Now},
        diagnosis::incidents::{
            AgentMode, Evidence, Finding, Incident, Incidents, Inspection, KernelTable, Listed,
            MeterDrops, MeterHistory, OwnAddresses,
        },
        model::gateway::Gateway,
    };

    fn inspect<T>(evidence: Evidence<'_>, now: Now, take: impl FnOnce(&Inspection<'_>) -> T) -> T {
        take(&Inspection {
            evidence,
            gateway: &Gateway::of(evidence.group),
            bindings: evidence.mirror.map(Into::into),
            requests: None,
            attempts: &[],
            own: &OwnAddresses::default(),
            mode: match evidence.mirror {
                Some(_) => AgentMode::Steering {
                    limits_scans: false,
                },
                None => AgentMode::Observing,
            },
            stalled: Millis(0),
            now,
        })
    }

    /// Everything that is wrong on a bridge at this moment.
    #[deprecated = "use `Inspection::findings`"]
    #[must_use]
    pub fn examine(evidence: Evidence<'_>, now: Now) -> Vec<Issue> {
        let findings = inspect(evidence, now, |inspection| inspection.findings());
        findings
            .into_iter()
            .map(|finding| finding.diagnosis)
            .collect()
    }

    /// The neighbours of a bridge, by VLAN and address.
    #[deprecated = "use `Inspection::list`"]
    #[must_use]
    pub fn list(evidence: Evidence<'_>, now: Now) -> Vec<Listed> {
        inspect(evidence, now, |inspection| inspection.list())
    }

    impl Incidents {
        /// Updates the incidents from `issues`, which must be all current faults. Returns those that began or ended.
        #[deprecated = "use `update`"]
        pub fn take(&mut self, issues: Vec<Issue>, now: Now) -> Vec<Incident> {
            self.update(issues.into_iter().map(Finding::from), now)
        }
    }

    impl KernelTable {
        /// An issue if this kernel neighbour table is nearly full.
        #[deprecated = "use `finding`"]
        #[must_use]
        pub fn issue(&self) -> Option<Issue> {
            Some(self.finding()?.diagnosis)
        }
    }

    impl MeterDrops {
        /// An issue for these drops, if the OVN meter limits ARP or NDP.
        #[deprecated = "use `MeterHistory`"]
        #[must_use]
        pub fn issue(&self) -> Option<Issue> {
            let mut history = MeterHistory::default();
            history.read(std::slice::from_ref(self), &[].into(), Millis(0));
            Some(
                history
                    .findings(AgentMode::StandingDown, None)
                    .pop()?
                    .diagnosis,
            )
        }
    }
}

pub(crate) mod mirror {
    pub use super::{mirror_mode::AUTO_MAX_ROWS, request_drops::RequestDrops};
    pub use crate::{
        base::time::{Millis, Now},
        mirroring::writer::{BatchId, Errors, Failure, FailureKind},
    };
}

pub(crate) mod plan {
    pub use crate::model::topology::host_endpoint::host_port;
}

pub(crate) mod redirect {
    pub use crate::model::{
        gateway::{announcement::Announcement, known_macs::Bindings},
        routes::Routing,
    };
}

pub(crate) mod statics {
    pub use crate::mirroring::writer::{BatchId, Errors, Failure, FailureKind, Guard};
    pub use crate::model::masquerade::Masquerade;
}

pub(crate) mod topology {
    pub use crate::model::prefix::{ParsePrefixError, Prefix};
    pub use crate::model::topology::{LocalRouter as Place, local_routers as places};
}

/// Methods that have other names now.
mod methods {
    use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

    use crate::{
        base::time::Now,
        ids::Mac,
        mirroring::mirror::{GroupMembers, Mirror, NextHopMoved},
        resolving::scans::Scanners,
    };

    impl Mirror {
        /// See [`Self::request`].
        #[deprecated(note = "renamed to `request`")]
        pub fn ask(&mut self, port: &str, ip: IpAddr, is_probe: bool, now: Now) -> Option<Mac> {
            self.request(port, ip, is_probe, now)
        }

        /// See [`Self::macs_by_router`].
        #[deprecated(note = "renamed to `macs_by_router`")]
        pub fn beliefs(&self, ip: IpAddr) -> impl Iterator<Item = (&Arc<str>, Mac)> {
            self.macs_by_router(ip)
        }

        /// See [`Self::ignored_requests`].
        #[deprecated(note = "renamed to `ignored_requests`")]
        #[must_use]
        pub fn ask_too_much(&self) -> BTreeMap<Arc<str>, u64> {
            self.ignored_requests()
        }

        /// See [`Self::take_next_hop_moves`].
        #[deprecated(note = "renamed to `take_next_hop_moves`")]
        pub fn take_news(&mut self) -> Vec<NextHopMoved> {
            self.take_next_hop_moves()
        }
    }

    impl GroupMembers {
        /// See [`Self::is_for_all`].
        #[deprecated(note = "renamed to `is_for_all`")]
        #[must_use]
        pub fn are_all_told(&self, ip: IpAddr) -> bool {
            self.is_for_all(ip)
        }
    }

    impl Scanners {
        /// See [`Self::request`].
        #[deprecated(note = "renamed to `request`")]
        pub fn ask(&mut self, router: &Arc<str>, ip: IpAddr) {
            self.request(router, ip)
        }
    }
}
