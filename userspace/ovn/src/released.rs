//! The paths under which earlier releases exported items that have moved since.

pub(crate) mod root {
    pub use crate::incidents as book;
}

pub(crate) mod audit {
    pub use crate::frames::{FrameError, Message, Neighbour};
}

pub(crate) mod incidents {
    pub use crate::incidents::{
        Diagnosis as Issue, FdbKey as Station, FdbSnapshot as Look, NeighborTable as Book,
        SenderCounts as Claimed, VlanAddress as Place,
    };
}

pub(crate) mod mirror {
    pub use crate::time::{Millis, Now};
}

pub(crate) mod topology {
    pub use crate::topology::{LocalRouter as Place, local_routers as places};
}

/// Methods that have other names now.
mod methods {
    use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

    use crate::{
        ids::Mac,
        mirror::{GroupMembers, Mirror, NextHopMoved},
        scans::Scanners,
        time::Now,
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
