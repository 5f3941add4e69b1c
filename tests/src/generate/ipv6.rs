//! Proptest strategies for valid and malformed IPv6 packets, most of which carry a Neighbor
//! Discovery message.

use std::net::Ipv6Addr;

use proptest::{collection::vec, prelude::*};

use super::link::Body;
use crate::frames::{
    BRIDGE_MAC, HOST_IP6, HOST_MAC, NODE_IP6,
    ethernet::ETHERTYPE_IPV6,
    ipv6::{self, Extension, Ipv6},
    ndp::{self, Ndp, NdpOption},
};

pub(super) fn packet() -> impl Strategy<Value = Body> {
    let version = prop_oneof![20 => Just(6u8), 1 => 0..16u8];
    let hop_limit = prop_oneof![6 => Just(255u8), 1 => Just(64), 1 => any::<u8>()];
    let protocol = prop_oneof![
        12 => Just(ipv6::ICMPV6),
        // 17 is UDP, 135 is Mobility and 140 is Shim6.
        1 => prop::sample::select(vec![ipv6::TCP, ipv6::ESP, ipv6::NO_NEXT_HEADER, 17, 135, 140]),
        1 => any::<u8>(),
    ];
    (
        version,
        (address(), address()),
        hop_limit,
        payload_length(),
        extensions().boxed(),
        protocol,
        (message().boxed(), truncated_length()),
    )
        .prop_map(
            |(
                version,
                (source, destination),
                hop_limit,
                payload_length,
                extensions,
                protocol,
                (message, truncate_to),
            )| {
                let mut payload = message.to_bytes(source, destination);
                if let Some(length) = truncate_to {
                    payload.truncate(length);
                }
                Body {
                    ethertype: ETHERTYPE_IPV6,
                    bytes: Ipv6 {
                        version,
                        source,
                        destination,
                        hop_limit,
                        payload_length,
                        extensions,
                        protocol,
                        payload,
                    }
                    .to_bytes(),
                }
            },
        )
}

fn address() -> impl Strategy<Value = Ipv6Addr> {
    prop_oneof![
        3 => Just(HOST_IP6),
        3 => Just(NODE_IP6),
        1 => Just(ndp::ALL_NODES),
        1 => any::<Ipv6Addr>(),
    ]
}

/// Occasionally overrides the payload length field. `None` keeps the correct value.
fn payload_length() -> impl Strategy<Value = Option<u16>> {
    prop_oneof![
        16 => Just(None),
        1 => Just(Some(0)),
        2 => (0..80u16).prop_map(Some),
        1 => any::<u16>().prop_map(Some),
    ]
}

fn extensions() -> impl Strategy<Value = Vec<Extension>> {
    let header_type = prop::sample::select(vec![
        ipv6::HOP_BY_HOP,
        ipv6::ROUTING,
        ipv6::DESTINATION_OPTIONS,
    ]);
    let extra_8_byte_units = prop_oneof![8 => 0..4u8, 1 => 4..40u8, 1 => Just(255)];
    let extension = prop_oneof![
        8 => (header_type, extra_8_byte_units).prop_map(|(number, extra)| Extension::options(number, extra)),
        3 => (0..8u8).prop_map(Extension::authentication),
    ];
    // As `(offset, more)`: a first fragment, an atomic fragment, or any fragment.
    let fragment = prop_oneof![
        2 => Just((0, true)),
        2 => Just((0, false)),
        2 => (0..0x2000u16, any::<bool>()),
    ]
    .prop_map(|(offset, more)| Extension::fragment(offset, more));
    let short = Just(Extension::options(ipv6::DESTINATION_OPTIONS, 0));
    prop_oneof![
        10 => Just(Vec::new()),
        6 => vec(extension.clone(), 1..4),
        // Chain lengths close to the classifier's extension header limit.
        2 => vec(short, 9..16),
        2 => (vec(extension.clone(), 0..3), fragment, vec(extension, 0..2))
            .prop_map(|(before, fragment, after)| [before, vec![fragment], after].concat()),
    ]
}

fn message() -> impl Strategy<Value = Ndp> {
    let valid = prop_oneof![
        3 => Just(Ndp::solicitation(NODE_IP6, HOST_MAC)),
        4 => Just(Ndp::solicited_advertisement(HOST_IP6, HOST_MAC)),
        1 => Just(Ndp::unsolicited_advertisement(NODE_IP6, BRIDGE_MAC)),
        1 => Just(Ndp::unsolicited_advertisement(NODE_IP6, HOST_MAC)),
        1 => any::<Ipv6Addr>().prop_map(|ip| Ndp::unsolicited_advertisement(ip, HOST_MAC)),
        1 => Just(Ndp::unsolicited_advertisement(ndp::ALL_NODES, HOST_MAC)),
        1 => Just(Ndp::solicitation(ndp::ALL_ROUTERS, HOST_MAC)),
        1 => Just(Ndp::router_solicitation(HOST_MAC)),
        2 => Just(Ndp::router_advertisement(HOST_MAC)),
        1 => Just(Ndp::redirect(HOST_IP6, NODE_IP6, HOST_MAC)),
    ];

    // Occasionally override a field. Types 132 to 138 are those of NDP, plus one on each side.
    let kind = prop_oneof![14 => Just(None), 1 => any::<u8>().prop_map(Some), 1 => (132..139u8).prop_map(Some)];
    let code = prop_oneof![8 => Just(0u8), 1 => any::<u8>()];
    let options = prop_oneof![4 => Just(None), 1 => vec(option(), 0..4).prop_map(Some)];
    (valid, kind, code, options).prop_map(|(valid, kind, code, options)| Ndp {
        kind: kind.unwrap_or(valid.kind),
        code,
        options: options.unwrap_or(valid.options),
        body: valid.body,
    })
}

/// Generates an option whose length field may not match its content.
fn option() -> impl Strategy<Value = NdpOption> {
    (any::<u8>(), 0..4u8, vec(any::<u8>(), 0..30)).prop_map(|(kind, length, content)| NdpOption {
        kind,
        length,
        content,
    })
}

/// Occasionally generates a length that truncates the message within its header or fixed fields.
fn truncated_length() -> impl Strategy<Value = Option<usize>> {
    prop_oneof![
        10 => Just(None),
        1 => (0..10usize).prop_map(Some),
        1 => (8..42usize).prop_map(Some),
    ]
}
