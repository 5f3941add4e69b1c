//! Integration tests for the OpenFlow client and the flow planner. They run against a real
//! ovs-vswitchd without OVN, and use ovs-ofctl and `ofproto/trace` as oracles.

mod equivalence;
mod faults;
mod flows;
mod meters;
mod ovs;
mod plans;
mod ports;
mod spacer;
mod trace;
mod watches;

use std::time::Duration;

use neighsteer_openflow::{error::SwitchError, switch::Switch};
use ovs::{BRIDGE, Ovs};

const TIMEOUT: Duration = Duration::from_secs(20);

fn client(ovs: &Ovs) -> Switch {
    Switch::new(ovs.rundir()).with_timeout(TIMEOUT)
}

/// Awaits `future`, panicking if it fails or takes longer than [`TIMEOUT`].
async fn within_timeout<T>(future: impl Future<Output = Result<T, SwitchError>>) -> T {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .expect("timed out")
        .unwrap()
}
