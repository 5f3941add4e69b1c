//! OVSDB framing: a stream must yield the same messages however it is split into reads.
//!
//! Input: one byte for the read size, one for the max message size in units of 16 bytes, then the
//! stream.

use bytes::{Bytes, BytesMut};
use neighsteer_ovsdb::wire::{
    frame::{FrameError, Framer},
    message::Incoming,
    outcome::parse_outcome,
};

/// Splits a stream into messages, reading `chunk` bytes at a time.
fn split_messages(stream: &[u8], chunk: usize, limit: usize) -> (Vec<Bytes>, Option<FrameError>) {
    let mut framer = Framer::new(limit);
    let mut input = BytesMut::new();
    let mut frames = Vec::new();
    for piece in stream.chunks(chunk) {
        input.extend_from_slice(piece);
        loop {
            match framer.take(&mut input) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            }
        }
        assert!(
            input.len() <= limit,
            "the buffer exceeds the max message size"
        );
    }
    (frames, None)
}

pub(super) fn run(data: &[u8]) {
    let [chunk, limit, stream @ ..] = data else {
        return;
    };
    let limit = (usize::from(*limit) + 1) * 16;
    let (frames, error) = split_messages(stream, usize::from(*chunk) + 1, limit);
    let (unlimited_frames, _) =
        split_messages(stream, stream.len().max(1), limit.max(stream.len()));
    let bytewise = split_messages(stream, 1, limit);
    assert_eq!(
        bytewise,
        (frames.clone(), error),
        "the result depends on the read size"
    );
    assert!(
        unlimited_frames.starts_with(&frames),
        "a larger limit changed the messages"
    );
    for frame in &frames {
        assert!(frame.len() <= limit && frame.starts_with(b"{"));
        parse_message(frame);
    }
}

/// Reads a message as a session would.
fn parse_message(frame: &Bytes) {
    match Incoming::parse(frame) {
        Ok(Incoming::Reply {
            result: Ok(result), ..
        }) => {
            for operations in 0..3 {
                let _ = parse_outcome(&result, operations);
            }
        }
        Ok(message) => {
            let _ = format!("{message:?}");
        }
        Err(error) => {
            let _ = error.to_string();
        }
    }
}
