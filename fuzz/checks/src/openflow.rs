//! Decodes arbitrary bytes as OpenFlow messages from a bridge.

use bytes::BytesMut;
use neighsteer_openflow::{
    flow::Flow,
    wire::{Message, Received},
};

pub(super) fn run(data: &[u8]) {
    let mut stream = BytesMut::from(data);
    while let Ok(Some(received)) = Received::take(&mut stream) {
        let Message::Flows(flows) = received.message else {
            continue;
        };
        for flow in flows.into_iter().map(|installed| installed.flow) {
            if super::flow_text::is_fully_parsed(&flow) {
                assert_eq!(flow.to_string().parse::<Flow>().as_ref(), Ok(&flow));
            }
        }
    }
}
