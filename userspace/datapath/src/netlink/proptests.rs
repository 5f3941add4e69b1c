//! Property tests that feed truncated and corrupted datagrams to the netlink parser.

use proptest::{collection::vec, prelude::*, sample::Index};

use super::message::{Request, attributes, parse_datagram};

/// Any type that is not a control message.
const MESSAGE_TYPE: u16 = 16;
const MESSAGE_HEADER_LEN: usize = 16;
const ATTRIBUTE_HEADER_LEN: usize = 4;

/// The type and value of each attribute in one message.
type Attributes = Vec<(u16, Vec<u8>)>;

fn messages() -> impl Strategy<Value = Vec<Attributes>> {
    // The top two bits of an attribute type are flags.
    let attribute = (0..0x4000_u16, vec(any::<u8>(), 0..20));
    let message = vec(attribute, 0..6);
    vec(message, 1..5)
}

fn encode(attributes: &Attributes) -> Vec<u8> {
    let mut request = Request::new(MESSAGE_TYPE);
    for (kind, value) in attributes {
        request = request.attribute(*kind, value);
    }
    request.bytes()
}

fn decode(body: &[u8]) -> Attributes {
    attributes(body)
        .map(|(kind, value)| (kind, value.to_vec()))
        .collect()
}

proptest! {
    #[test]
    fn truncation_errors_but_keeps_complete_messages(
        messages in messages(),
        end in any::<Index>(),
        is_truncated: bool,
    ) {
        let encoded: Vec<_> = messages.iter().map(encode).collect();
        let datagram = encoded.concat();
        let end = if is_truncated { end.index(datagram.len()) } else { datagram.len() };
        // Count the messages that lie entirely before the cut.
        let mut intact_count = 0;
        let mut intact_bytes = 0;
        for message in &encoded {
            if intact_bytes + message.len() > end {
                break;
            }
            intact_count += 1;
            intact_bytes += message.len();
        }
        let mut bodies = Vec::new();
        let is_complete = parse_datagram(&datagram[..end], &mut bodies).ok();

        // A cut between messages parses as an incomplete reply. Any other cut is an error.
        let is_at_boundary = intact_bytes == end;
        let expected = if is_at_boundary { Some(false) } else { None };
        prop_assert_eq!(is_complete, expected);
        let decoded: Vec<_> = bodies.iter().map(|body| decode(body)).collect();
        prop_assert_eq!(&decoded[..], &messages[..intact_count]);
    }

    #[test]
    fn corrupt_datagram_output_is_bounded_by_input(
        messages in messages(),
        changes in vec((any::<Index>(), prop_oneof![any::<u8>(), 0..20_u8]), 1..8),
    ) {
        let mut datagram: Vec<_> = messages.iter().flat_map(encode).collect();
        for (at, byte) in changes {
            *at.get_mut(&mut datagram) = byte;
        }
        let mut bodies = Vec::new();
        // Parsing may fail. Only the bodies that it has collected matter here.
        drop(parse_datagram(&datagram, &mut bodies));
        let parsed_len: usize = bodies.iter().map(|body| MESSAGE_HEADER_LEN + body.len()).sum();
        prop_assert!(parsed_len <= datagram.len());
        for body in &bodies {
            // The cap keeps the test from hanging if the parser stops advancing.
            let sizes = attributes(body)
                .take(1_000)
                .map(|(_, value)| ATTRIBUTE_HEADER_LEN + value.len());
            prop_assert!(sizes.sum::<usize>() <= body.len());
        }
    }
}
