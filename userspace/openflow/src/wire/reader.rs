//! Reads big-endian numbers from a byte slice, with bounds checks.

/// An OpenFlow message is truncated or inconsistent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} is truncated or inconsistent")]
pub struct WireError {
    /// The structure that cannot be read.
    pub(crate) what: &'static str,
}

/// A cursor over the unread bytes of one structure.
#[derive(Clone, Debug)]
pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    what: &'static str,
}

impl<'a> Reader<'a> {
    /// Creates a reader over `bytes`. `what` describes the structure in error messages.
    pub(super) const fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self { bytes, what }
    }

    pub(super) const fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    pub(super) const fn error(&self) -> WireError {
        WireError { what: self.what }
    }

    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self
            .bytes
            .split_at_checked(length)
            .ok_or_else(|| self.error())?;
        self.bytes = rest;
        Ok(taken)
    }

    /// Splits off a reader for the rest of a nested structure. `length` is the structure's total
    /// size, including the `consumed` bytes that have already been read.
    pub(super) fn sub_reader(
        &mut self,
        what: &'static str,
        length: u16,
        consumed: u16,
    ) -> Result<Self, WireError> {
        let remaining = length.checked_sub(consumed).ok_or(WireError { what })?;
        Ok(Reader::new(what, self.take(remaining.into())?))
    }

    pub(super) fn skip(&mut self, length: usize) -> Result<(), WireError> {
        self.take(length).map(drop)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (taken, rest) = self.bytes.split_first_chunk().ok_or_else(|| self.error())?;
        self.bytes = rest;
        Ok(*taken)
    }

    pub(super) fn u8(&mut self) -> Result<u8, WireError> {
        self.array().map(u8::from_be_bytes)
    }

    pub(super) fn u16(&mut self) -> Result<u16, WireError> {
        self.array().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32, WireError> {
        self.array().map(u32::from_be_bytes)
    }

    pub(super) fn u64(&mut self) -> Result<u64, WireError> {
        self.array().map(u64::from_be_bytes)
    }

    /// Calls `read_item` until no bytes are left, and collects the results.
    pub(super) fn read_all<T>(
        mut self,
        read_item: impl Fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let mut all = Vec::new();
        while !self.bytes.is_empty() {
            all.push(read_item(&mut self)?);
        }
        Ok(all)
    }
}
