//! Tests that `--tag` sets a packet mark which other programs' flows can match on in the kernel
//! datapath.

use neighsteer_datapath::{attach::AttachOptions, hook::Hook};

use crate::{
    bridge::*,
    steering::{CONFIG, unicast_frames},
};

const TAG: u32 = 0x5200;
const FRAMES: usize = 10;

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn packets_are_marked_with_decision_only_when_tag_is_set() {
    let Some(mut bridge) = KernelBridge::start(CONFIG, &[]).await else {
        return;
    };
    for (decision, _) in unicast_frames() {
        let mark = TAG + decision as u32;
        bridge.add_flow(&format!("priority=200,pkt_mark={mark},actions=drop"));
    }

    for tag in [None, Some(TAG)] {
        let options = bridge.attach_options(Hook::Tc);
        neighsteer_datapath::attach::attach(&AttachOptions { tag, ..options }).unwrap();
        for (decision, frame) in unicast_frames() {
            let before = bridge.marked_frames().await;
            bridge.inject(&vec![frame; FRAMES]).await;
            let expected = tag
                .map(|tag| (tag + decision as u32, FRAMES as u64))
                .into_iter()
                .collect();
            assert_eq!(
                counter_deltas(&before, &bridge.marked_frames().await),
                expected,
                "{decision}"
            );
        }
    }
}
