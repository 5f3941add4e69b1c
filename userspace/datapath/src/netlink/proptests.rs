//! Property tests that feed truncated and corrupted datagrams to the netlink parser.

use proptest::{collection::vec, prelude::*, sample::Index};

use super::message::{Request, attributes, parse_datagram};

type Attributes = Vec<(u16, Vec<u8>)>;

fn messages() -> impl Strategy<Value = Vec<Attributes>> {
    vec(vec((0..0x4000_u16, vec(any::<u8>(), 0..20)), 0..6), 1..5)
}

fn encode(attributes: &Attributes) -> Vec<u8> {
    let add = |request: Request, (kind, value): &(u16, Vec<u8>)| request.attribute(*kind, value);
    attributes.iter().fold(Request::new(16), add).bytes()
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
        let ends = encoded.iter().scan(0, |sum, message| {
            *sum += message.len();
            Some(*sum)
        });
        let complete_ends: Vec<_> = ends.filter(|message_end| *message_end <= end).collect();
        let mut bodies = Vec::new();
        let result = parse_datagram(&datagram[..end], &mut bodies).ok();
        let is_at_boundary = complete_ends.last().unwrap_or(&0) == &end;
        let expected = if is_at_boundary { Some(false) } else { None };
        prop_assert_eq!(result, expected);
        let decoded: Vec<_> = bodies.iter().map(|body| decode(body)).collect();
        prop_assert_eq!(&decoded[..], &messages[..complete_ends.len()]);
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
        drop(parse_datagram(&datagram, &mut bodies));
        prop_assert!(bodies.iter().map(|body| 16 + body.len()).sum::<usize>() <= datagram.len());
        for body in &bodies {
            let sizes = attributes(body).take(1_000).map(|(_, value)| 4 + value.len());
            prop_assert!(sizes.sum::<usize>() <= body.len());
        }
    }
}
