//! Encodes and decodes netlink messages and attributes. All integers are in host byte order.

use std::io;

/// `NLM_F_REQUEST | NLM_F_ACK`, so that every reply is terminated by an ACK or an end-of-dump
/// message.
const REQUEST_AND_ACK: u16 = 0x1 | 0x4;
/// `NLM_F_ROOT | NLM_F_MATCH`.
const DUMP: u16 = 0x100 | 0x200;
/// Length of `struct nlmsghdr`.
const HEADER_LEN: usize = 16;
/// Length of `struct nlattr`.
const ATTRIBUTE_HEADER_LEN: usize = 4;
/// Offset of `nlmsg_type`.
const MESSAGE_TYPE_OFFSET: usize = 4;
/// Offset of `nlmsg_flags`.
const FLAGS_OFFSET: usize = 6;
/// `NLM_F_DUMP_INTR`: the objects changed during the dump, which may therefore lack some.
const DUMP_INTERRUPTED: u16 = 0x10;
/// Offset of `nla_type`.
const ATTRIBUTE_TYPE_OFFSET: usize = 2;
/// `NLMSG_NOOP`.
const NOOP: u16 = 1;
/// `NLMSG_ERROR`. An error code of 0 is an acknowledgement.
const ERROR: u16 = 2;
/// `NLMSG_DONE`.
const DONE: u16 = 3;
/// `NLA_F_NESTED | NLA_F_NET_BYTEORDER`: flags in an attribute's type.
const ATTRIBUTE_FLAGS: u16 = 0xc000;
/// `NLA_F_NESTED`.
const NESTED: u16 = 0x8000;

/// A netlink request under construction.
pub(super) struct Request {
    kind: u16,
    flags: u16,
    body: Vec<u8>,
}

impl Request {
    pub(super) const fn new(kind: u16) -> Self {
        Self {
            kind,
            flags: REQUEST_AND_ACK,
            body: Vec::new(),
        }
    }

    /// Requests every object that matches.
    pub(super) fn dump(mut self) -> Self {
        self.flags |= DUMP;
        self
    }

    /// Appends a fixed header.
    pub(super) fn header(mut self, parts: &[&[u8]]) -> Self {
        self.body.extend(parts.iter().copied().flatten());
        self
    }

    /// Appends an attribute.
    pub(super) fn attribute(mut self, kind: u16, value: &[u8]) -> Self {
        push_attribute(&mut self.body, kind, value);
        self
    }

    /// Appends a nested attribute.
    pub(super) fn nested(self, kind: u16, attributes: &[(u16, &[u8])]) -> Self {
        let mut value = Vec::new();
        for (kind, bytes) in attributes {
            push_attribute(&mut value, *kind, bytes);
        }
        self.attribute(kind | NESTED, &value)
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let length = u32::try_from(HEADER_LEN + self.body.len()).unwrap_or(u32::MAX);
        [
            &length.to_ne_bytes()[..],
            &self.kind.to_ne_bytes(),
            &self.flags.to_ne_bytes(),
            // The sequence number and port can be zero, since each socket is used for a single
            // request.
            &[0; 8],
            &self.body,
        ]
        .concat()
    }
}

fn push_attribute(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(ATTRIBUTE_HEADER_LEN + value.len()).unwrap_or(u16::MAX);
    body.extend_from_slice(&length.to_ne_bytes());
    body.extend_from_slice(&kind.to_ne_bytes());
    body.extend_from_slice(value);
    body.resize(align(body.len()), 0);
}

/// Appends the bodies of a datagram's messages to `bodies`. Returns whether the reply is complete.
pub(super) fn parse_datagram(mut datagram: &[u8], bodies: &mut Vec<Vec<u8>>) -> io::Result<bool> {
    while !datagram.is_empty() {
        let (kind, body, rest) = split_message(datagram).ok_or_else(malformed)?;
        let flags = datagram.get(FLAGS_OFFSET..).and_then(read_u16);
        if flags.is_some_and(|flags| flags & DUMP_INTERRUPTED != 0) {
            return Err(io::Error::new(
                io::ErrorKind::Interrupted,
                "the kernel's list changed while it was read",
            ));
        }
        datagram = rest;
        match kind {
            NOOP => {}
            DONE if body.is_empty() => return Ok(true),
            DONE | ERROR => match read_u32(body).ok_or_else(malformed)?.cast_signed() {
                0 => return Ok(true),
                negative_errno => {
                    return Err(io::Error::from_raw_os_error(
                        negative_errno.saturating_neg(),
                    ));
                }
            },
            _ => bodies.push(body.to_vec()),
        }
    }
    Ok(false)
}

/// Splits off the first message, returning `(type, body, remainder)`.
pub(super) fn split_message(datagram: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = usize::try_from(read_u32(datagram)?).ok()?;
    let kind = read_u16(datagram.get(MESSAGE_TYPE_OFFSET..)?)?;
    let body = datagram.get(HEADER_LEN..length)?;
    let rest = datagram.get(align(length)..).unwrap_or_default();
    Some((kind, body, rest))
}

/// Iterates over `(type, value)` pairs with the flag bits masked out, stopping at the first
/// malformed attribute.
pub(super) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(read_u16(bytes)?);
        let kind = read_u16(bytes.get(ATTRIBUTE_TYPE_OFFSET..)?)? & !ATTRIBUTE_FLAGS;
        let value = bytes.get(ATTRIBUTE_HEADER_LEN..length)?;
        bytes = bytes.get(align(length)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// Returns the first attribute with the given type.
pub(super) fn attribute(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes)
        .find(|(kind, _)| *kind == wanted)
        .map(|(_, value)| value)
}

pub(super) fn read_u16(bytes: &[u8]) -> Option<u16> {
    bytes.first_chunk().copied().map(u16::from_ne_bytes)
}

pub(super) fn read_u32(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_ne_bytes)
}

/// Reads a NUL-terminated string.
pub(super) fn read_text(bytes: &[u8]) -> String {
    let text = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(text).into_owned()
}

const fn align(length: usize) -> usize {
    length.next_multiple_of(4)
}

pub(super) fn malformed() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the kernel's reply is malformed",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_round_trips() {
        let bytes = Request::new(20)
            .header(&[&[1, 2, 3, 4]])
            .attribute(7, b"abc\0")
            .nested(9, &[(1, &[5]), (2, b"xy")])
            .bytes();
        let (kind, body, rest) = split_message(&bytes).unwrap();
        assert_eq!(kind, 20);
        assert!(rest.is_empty());
        assert_eq!(&body[..4], [1, 2, 3, 4]);
        assert_eq!(read_text(attribute(&body[4..], 7).unwrap()), "abc");
        let nested = attribute(&body[4..], 9).unwrap();
        let nested: Vec<_> = attributes(nested).collect();
        assert_eq!(nested, [(1, &[5][..]), (2, b"xy")]);
    }

    fn parse(datagram: &[u8]) -> (io::Result<bool>, Vec<Vec<u8>>) {
        let mut bodies = Vec::new();
        (parse_datagram(datagram, &mut bodies), bodies)
    }

    #[test]
    fn ack_done_and_error_terminate_reply() {
        let message = |kind, body: &[u8]| Request::new(kind).header(&[body]).bytes();
        let objects = [message(NOOP, &[]), message(16, &[8, 8, 8, 8])].concat();
        let bodies = vec![vec![8, 8, 8, 8]];
        let (is_complete, parsed_bodies) = parse(&objects);
        assert!(!is_complete.unwrap());
        assert_eq!(parsed_bodies, bodies);
        for end in [message(ERROR, &0i32.to_ne_bytes()), message(DONE, &[])] {
            let (is_complete, parsed_bodies) = parse(&[&objects[..], &end].concat());
            assert!(is_complete.unwrap());
            assert_eq!(parsed_bodies, bodies);
        }
        for kind in [ERROR, DONE] {
            let (result, _) = parse(&message(kind, &(-2i32).to_ne_bytes()));
            assert_eq!(result.unwrap_err().raw_os_error(), Some(2));
        }
    }

    #[test]
    fn interrupted_dump_is_not_taken_for_complete() {
        let mut done = Request::new(DONE).header(&[&[0; 4]]);
        done.flags |= DUMP_INTERRUPTED;
        let (result, _) = parse(&done.bytes());
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::Interrupted);
    }

    #[test]
    fn parsing_stops_at_malformed_input() {
        // Messages with a truncated header, an excessive length and a zero length.
        for bytes in [&[1, 2, 3][..], &[200, 0, 0, 0, 1, 0, 0, 0], &[0; 16]] {
            let (result, bodies) = parse(bytes);
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::InvalidData);
            assert!(bodies.is_empty(), "{bytes:?}");
        }
        // The same for attributes, plus a length that is shorter than the header.
        for bytes in [&[1][..], &[9, 0, 1, 0], &[0, 0, 1, 0], &[3, 0, 1, 0]] {
            assert_eq!(attributes(bytes).take(9).count(), 0, "{bytes:?}");
        }
    }
}
