//! Replays a few event histories on the kernel datapath, with and without the agent, and checks
//! that the agent does not hurt reachability or latency. `cargo xtask vm twins` runs twenty
//! histories.

use std::time::Duration;

use neighsteer_tests::lab::{OvnVersion, Release};
use neighsteer_tests::twins::{Campaign, Case, Mode};
use neighsteer_tests::vm;

const HISTORIES: [&str; 3] = [
    "agent start; move a4 h1; ping a4 1-3 x4; move a4 h2; send a4 h2 announcement; ping a4 0-3",
    "agent start; ping gateway6 0-3 x2; noise 200; move gateway6 h3; \
     send gateway6 h3 announcement; ping gateway6 0-3",
    "agent start; move a4 h1; agent kill; wait 3; ping a4 1; agent start; move a6 h2; \
     agent stop; ping a6 2",
];

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn no_regression_on_kernel_datapath() {
    if vm::skip_outside_vm() {
        return;
    }
    let campaign = Campaign {
        version: OvnVersion::newest(),
        ovnkube: Release::V1_3,
        modes: vec![Mode::Auto],
        jobs: 1,
        shrink_timeout: Duration::ZERO,
    };
    let cases = HISTORIES.map(|text| Case {
        name: text.to_owned(),
        history: text.parse().unwrap(),
    });
    let summary = campaign
        .run(&cases, |outcome| println!("{outcome}"))
        .unwrap();
    assert!(summary.passes(), "\n{summary}");
}
