//! Shows the abort of ovs-vswitchd that the steering lease's spacer prevents.

use std::fs;

use neighsteer_openflow::{flow::Flow, unixctl::UnixCtl};
use neighsteer_ovn::steering::plan::{COOKIE, idle_timeout, lease_and_spacer, steering_lease_flow};
use neighsteer_tests::lab::wait_until;

use crate::{BRIDGE, Ovs, TIMEOUT, client};

/// Adds `lease` and then a flow that it owns, and lets them all expire at once, as a stall does.
async fn expire_together(lease: &[Flow]) -> Ovs {
    let ovs = Ovs::start();
    let control = UnixCtl::for_vswitchd(ovs.rundir()).unwrap();
    control.call("time/stop", &[]).await.unwrap();
    let owned = Flow {
        cookie: COOKIE,
        .."priority=52, arp, actions=NORMAL".parse().unwrap()
    };
    client(&ovs)
        .with_lasting_flows(|flow| u16::from(flow.cookie == COOKIE))
        .with_idle_timeout(idle_timeout)
        .add_flows(BRIDGE, &[lease, &[owned]].concat())
        .await
        .unwrap();
    // ovs-vswitchd may abort before it replies.
    drop(control.call("time/warp", &["10000"]).await);
    ovs
}

#[tokio::test]
async fn vswitchd_aborts_if_a_lease_without_spacer_expires_with_its_flow() {
    let ovs = expire_together(&[steering_lease_flow()]).await;
    wait_until(TIMEOUT, "ovs-vswitchd to abort", || {
        let log = fs::read_to_string(ovs.rundir().join("ovs-vswitchd.log")).unwrap();
        if log.contains("rule->state == RULE_INSERTED") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .unwrap();
}

#[tokio::test]
async fn vswitchd_survives_if_a_lease_with_spacer_expires_with_its_flow() {
    let ovs = expire_together(&lease_and_spacer()).await;
    wait_until(TIMEOUT, "all flows to expire", || {
        ovs.dump().pop().map_or(Ok(()), Err)
    })
    .unwrap();
}
