//! Helpers shared by the encoders: an error type, and a way to write length-prefixed structures.

use bytes::BytesMut;

/// The offset of the length field in a message, match, instruction or action.
const LENGTH_OFFSET: usize = 2;

/// An encoding error. Describes the unsupported field or action, or the oversized message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncodeError(pub(crate) String);

/// Appends a structure with `write`, then fills in its 16-bit length field in the header. Returns
/// the length.
pub(super) fn with_length(
    to: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<u16, EncodeError> {
    let start = to.len();
    write(to)?;
    let length = to.len() - start;
    let length = u16::try_from(length)
        .map_err(|_| EncodeError(format!("a message of {length} bytes or more")))?;
    let offset = start + LENGTH_OFFSET;
    if let Some(field) = to.get_mut(offset..offset + 2) {
        field.copy_from_slice(&length.to_be_bytes());
    }
    Ok(length)
}
