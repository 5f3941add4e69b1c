//! Reads hex-encoded frames from stdin, one per line, and prints the verdicts for each. The test
//! suite runs this on other architectures.

use std::{io::stdin, net::Ipv6Addr};

use neighsteer_common::{
    classify::classify, frame::Bytes, node_addresses::NodeAddresses, policy::Policy,
};

/// Classifies a frame three ways: with no policy, with a policy, and with a policy that has a
/// gateway VLAN.
pub fn classify_hex_frame(line: &str) -> String {
    let digits = line.as_bytes().chunks(2).map(str::from_utf8);
    let bytes = digits.map(|pair| u8::from_str_radix(pair.unwrap_or_default(), 16));
    let Ok(frame) = bytes.collect::<Result<Vec<u8>, _>>() else {
        return "not hex digits".to_owned();
    };
    let policy = |gateway_vlan| Policy {
        bridge_mac: [0x02, 0x42, 0xac, 0x12, 0x00, 0x03],
        gateway_vlan,
        node_addresses: NodeAddresses::new(
            [172, 18, 0, 3].into(),
            [[0xfd00, 0, 0, 0, 0, 0, 0, 3].into(), Ipv6Addr::UNSPECIFIED],
        ),
    };
    let frame = Bytes::from(&*frame);
    let policies = [None, Some(policy(None)), Some(policy(Some(5)))];
    let verdicts = policies.map(|policy| classify(&frame, policy.as_ref()));
    format!("{verdicts:?}")
}

fn main() {
    for line in stdin().lines().map_while(Result::ok) {
        println!("{}", classify_hex_frame(&line));
    }
}
