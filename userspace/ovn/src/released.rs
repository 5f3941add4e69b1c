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
