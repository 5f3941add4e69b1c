//! The mark that the program gives frames for others (`--tag`), on the kernel's datapath.

use neighsteer::datapath::{self, AttachOptions, Hook};

use crate::{
    bridge::*,
    steering::{SHAPE, unicast},
};

const TAG: u32 = 0x5200;
const TIMES: usize = 10;

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn flows_of_others_match_the_tag_and_the_decision_and_nothing_without_a_tag() {
    let Some(mut bridge) = KernelBridge::start(SHAPE, &[]).await else {
        return;
    };
    for (decision, _) in unicast() {
        let mark = TAG + decision as u32;
        bridge.add_flow(&format!("priority=200,pkt_mark={mark},actions=drop"));
    }
    for tag in [None, Some(TAG)] {
        let options = bridge.options(Hook::Tc);
        datapath::attach(&AttachOptions { tag, ..options }).unwrap();
        for (decision, frame) in unicast() {
            let before = bridge.marked().await;
            bridge.receive(&vec![frame; TIMES]).await;
            let marked = tag.map(|tag| (tag + decision as u32, TIMES as u64));
            let expected = marked.into_iter().collect();
            assert_eq!(
                growth(&before, &bridge.marked().await),
                expected,
                "{decision}"
            );
        }
    }
}
