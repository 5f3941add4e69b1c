//! Readers for gzip, deflate and xz that enforce a shared budget to guard against decompression
//! bombs.

use std::{
    cell::Cell,
    io::{self, BufRead as _, BufReader, ErrorKind, Read},
};

use flate2::bufread::{DeflateDecoder, GzDecoder};
use lzma_rust2::XzReader;

use crate::{
    error::Error,
    limits::{
        BYTES_PER_STREAM, MAX_BYTES_WITHOUT_OUTPUT, MAX_LAYERS, MAX_RATIO, MAX_UNPACKED_BYTES,
        MAX_XZ_KIB, SHARED_STREAMS,
    },
};

pub(crate) const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
pub(crate) const XZ_MAGIC: &[u8] = b"\xfd7zXZ\0";

/// A remaining quota of bytes or streams that several readers can share. Holds `None` once
/// exceeded.
#[derive(Debug)]
pub(crate) struct Allowance(Cell<Option<u64>>);

impl Allowance {
    pub(crate) const fn new(amount: u64) -> Self {
        Self(Cell::new(Some(amount)))
    }

    pub(crate) fn set(&self, amount: u64) {
        self.0.set(Some(amount));
    }

    pub(crate) fn spend(&self, amount: u64) -> io::Result<()> {
        let left = self.0.get().and_then(|left| left.checked_sub(amount));
        self.0.set(left);
        if left.is_none() {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(())
    }

    /// Runs `work` with the allowance temporarily raised by `amount`. Usage beyond that is charged
    /// to the base allowance, and any unused extra is discarded.
    fn with_extra<T>(&self, amount: u64, work: impl FnOnce() -> T) -> T {
        let before = self.0.get().unwrap_or(0);
        self.set(before.saturating_add(amount));
        let result = work();
        self.set(self.0.get().unwrap_or(0).min(before));
        result
    }

    pub(crate) const fn limit<R>(&self, reader: R) -> Limited<'_, R> {
        Limited {
            reader,
            allowance: self,
            position: 0,
            final_state: None,
        }
    }
}

/// How many more bytes and compressed streams may be unpacked from one input: the guard against
/// decompression bombs.
#[derive(Debug)]
pub(crate) struct Budget {
    /// Decompressed bytes, summed over all layers.
    pub(crate) bytes: Allowance,
    /// gzip members, zip files and zip entries.
    pub(crate) streams: Allowance,
}

impl Budget {
    pub(crate) const fn new() -> Self {
        Self {
            bytes: Allowance::new(MAX_UNPACKED_BYTES),
            streams: Allowance::new(SHARED_STREAMS),
        }
    }

    /// Runs `unpack` with extra budget proportional to the compressed `size`, and fails if the
    /// budget is exceeded. Unused extra budget does not carry over to other archives.
    pub(crate) fn with_file_budget(
        &self,
        size: u64,
        unpack: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let streams = size / BYTES_PER_STREAM + MAX_LAYERS as u64;
        self.bytes.with_extra(size.saturating_mul(MAX_RATIO), || {
            self.streams.with_extra(streams, || {
                let result = unpack();
                self.check().and(result)
            })
        })
    }

    /// Fails if the current file has exceeded the budget.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.bytes.spend(0).map_err(|_| Error::Expands)?;
        self.streams.spend(0).map_err(|_| Error::EmptyStreams)
    }

    pub(crate) fn gunzip<R: Read>(&self, packed: R) -> io::Result<impl Read> {
        let member = Some(GzDecoder::new(self.start_stream(packed)?));
        Ok(self.bytes.limit(Gunzip(member)))
    }

    pub(crate) fn inflate<R: Read>(&self, packed: R) -> io::Result<impl Read> {
        let decoder = DeflateDecoder::new(self.start_stream(packed)?);
        Ok(self.bytes.limit(Inflate(decoder)))
    }

    pub(crate) fn unxz<R: Read>(&self, packed: R) -> io::Result<impl Read> {
        self.streams.spend(1)?;
        let decoder = XzReader::new_mem_limit(BufReader::new(packed), false, MAX_XZ_KIB);
        Ok(self.bytes.limit(Unxz {
            stream: Some(decoder),
            streams: &self.streams,
        }))
    }

    fn start_stream<R: Read>(&self, reader: R) -> io::Result<BufReader<Packed<'_, R>>> {
        self.streams.spend(1)?;
        Ok(BufReader::new(Packed {
            reader,
            streams: &self.streams,
            since_output: 0,
        }))
    }
}

/// A reader that fails once its allowance of bytes is exceeded.
pub(crate) struct Limited<'a, R> {
    reader: R,
    allowance: &'a Allowance,
    /// The number of bytes that were read.
    pub(crate) position: u64,
    /// `Ok` after EOF, or the first error. Later reads repeat the error so that it also reaches any
    /// enclosing archive.
    final_state: Option<Result<(), ErrorKind>>,
}

impl<R> Limited<'_, R> {
    /// Returns `true` at EOF, even an unexpected one, but not after invalid data or an exceeded
    /// allowance.
    pub(crate) const fn is_at_end(&self) -> bool {
        matches!(
            self.final_state,
            Some(Ok(()) | Err(ErrorKind::UnexpectedEof))
        )
    }
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(Err(kind)) = self.final_state {
            return Err(kind.into());
        }
        let read = self
            .reader
            .read(buffer)
            .and_then(|length| self.allowance.spend(length as u64).map(|()| length));
        match &read {
            Ok(0) if !buffer.is_empty() => self.final_state = Some(Ok(())),
            Ok(length) => self.position += *length as u64,
            Err(error) => self.final_state = Some(Err(error.kind())),
        }
        read
    }
}

/// The compressed input of a gzip or deflate decoder. Reading fails once the decoder has consumed
/// more than [`MAX_BYTES_WITHOUT_OUTPUT`] bytes without output, because empty gzip members and
/// deflate blocks still cost time.
struct Packed<'a, R> {
    reader: R,
    streams: &'a Allowance,
    /// The bytes that the decoder has read since its last output.
    since_output: usize,
}

impl<R: Read> Read for Packed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.since_output > MAX_BYTES_WITHOUT_OUTPUT {
            // Exhausts the allowance, so that `Budget::check` reports `EmptyStreams`.
            self.streams.spend(u64::MAX)?;
        }
        let length = self.reader.read(buffer)?;
        self.since_output += length;
        Ok(length)
    }
}

/// Decompresses a zip entry.
struct Inflate<'a, R>(DeflateDecoder<BufReader<Packed<'a, R>>>);

impl<R: Read> Read for Inflate<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.get_mut().get_mut().since_output = 0;
        self.0.read(buffer)
    }
}

/// Decompresses all members of a gzip file and ignores trailing data, as `gzip` does. flate2's
/// `MultiGzDecoder` rejects the padding that some transfers add.
struct Gunzip<'a, R>(Option<GzDecoder<BufReader<Packed<'a, R>>>>);

impl<R: Read> Read for Gunzip<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let length = member.read(buffer)?;
            let packed = member.get_mut();
            if length > 0 || buffer.is_empty() {
                packed.get_mut().since_output = 0;
                return Ok(length);
            }
            let has_more = packed.fill_buf()?.first() == GZIP_MAGIC.first();
            packed.get_ref().streams.spend(has_more.into())?;
            if let Some(finished) = self.0.take()
                && has_more
            {
                self.0 = Some(GzDecoder::new(finished.into_inner()));
            }
        }
        Ok(0)
    }
}

/// Decompresses all streams in an xz file and ignores trailing data.
struct Unxz<'a, R: Read> {
    stream: Option<XzReader<BufReader<R>>>,
    streams: &'a Allowance,
}

impl<R: Read> Read for Unxz<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(stream) = &mut self.stream {
            let length = stream.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let Some(mut packed) = self.stream.take().map(XzReader::into_inner) else {
                break;
            };
            // The format allows zeros between streams.
            while packed.fill_buf()?.first() == Some(&0) {
                packed.consume(1);
            }
            if packed.fill_buf()?.first() == XZ_MAGIC.first() {
                self.streams.spend(1)?;
                self.stream = Some(XzReader::new_mem_limit(packed, false, MAX_XZ_KIB));
            }
        }
        Ok(0)
    }
}
