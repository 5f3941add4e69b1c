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
/// Disabled because [`Unxz`] starts each xz stream itself, to charge it to the budget.
const ALLOW_MULTIPLE_STREAMS: bool = false;

/// A remaining quota of bytes or streams that several readers can share. Holds `None` once
/// exceeded.
#[derive(Debug)]
pub(crate) struct Quota {
    remaining: Cell<Option<u64>>,
}

impl Quota {
    pub(crate) const fn new(amount: u64) -> Self {
        Self {
            remaining: Cell::new(Some(amount)),
        }
    }

    pub(crate) fn set(&self, amount: u64) {
        self.remaining.set(Some(amount));
    }

    pub(crate) fn spend(&self, amount: u64) -> io::Result<()> {
        let left = self
            .remaining
            .get()
            .and_then(|left| left.checked_sub(amount));
        self.remaining.set(left);
        if left.is_none() {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(())
    }

    /// Runs `work` with the quota temporarily raised by `amount`. Usage beyond that is charged
    /// to the base quota, and any unused extra is discarded.
    fn with_extra<T>(&self, amount: u64, work: impl FnOnce() -> T) -> T {
        let before = self.remaining.get().unwrap_or(0);
        self.set(before.saturating_add(amount));
        let result = work();
        self.set(self.remaining.get().unwrap_or(0).min(before));
        result
    }

    /// Wraps `reader` so that every byte read is charged to this quota.
    pub(crate) const fn limit<R>(&self, reader: R) -> LimitedReader<'_, R> {
        LimitedReader {
            reader,
            quota: self,
            position: 0,
            final_state: None,
        }
    }
}

/// Guards against decompression bombs by limiting the bytes and compressed streams that are
/// unpacked from one input.
#[derive(Debug)]
pub(crate) struct Budget {
    /// Decompressed bytes, summed over all layers.
    pub(crate) bytes: Quota,
    /// The number of gzip members, xz streams, zip files and deflated zip entries.
    pub(crate) streams: Quota,
}

impl Budget {
    pub(crate) const fn new() -> Self {
        Self {
            bytes: Quota::new(MAX_UNPACKED_BYTES),
            streams: Quota::new(SHARED_STREAMS),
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
                // An exceeded budget takes precedence over the read error that it caused.
                self.check().and(result)
            })
        })
    }

    /// Fails if the current file has exceeded the budget.
    pub(crate) fn check(&self) -> Result<(), Error> {
        // Spending nothing fails only if the quota is already exceeded.
        self.bytes.spend(0).map_err(|_| Error::Expands)?;
        self.streams.spend(0).map_err(|_| Error::EmptyStreams)
    }

    pub(crate) fn gunzip<R: Read>(&self, compressed: R) -> io::Result<impl Read> {
        let member = Some(GzDecoder::new(self.start_stream(compressed)?));
        Ok(self.bytes.limit(Gunzip { member }))
    }

    pub(crate) fn inflate<R: Read>(&self, compressed: R) -> io::Result<impl Read> {
        let decoder = DeflateDecoder::new(self.start_stream(compressed)?);
        Ok(self.bytes.limit(Inflate { decoder }))
    }

    pub(crate) fn unxz<R: Read>(&self, compressed: R) -> io::Result<impl Read> {
        self.streams.spend(1)?;
        let decoder = XzReader::new_mem_limit(
            BufReader::new(compressed),
            ALLOW_MULTIPLE_STREAMS,
            MAX_XZ_KIB,
        );
        Ok(self.bytes.limit(Unxz {
            stream: Some(decoder),
            stream_quota: &self.streams,
        }))
    }

    fn start_stream<R: Read>(&self, reader: R) -> io::Result<BufReader<CompressedInput<'_, R>>> {
        self.streams.spend(1)?;
        Ok(BufReader::new(CompressedInput {
            reader,
            stream_quota: &self.streams,
            bytes_since_output: 0,
        }))
    }
}

/// A reader that fails once its quota of bytes is exceeded.
pub(crate) struct LimitedReader<'a, R> {
    reader: R,
    quota: &'a Quota,
    /// The number of bytes that were read.
    pub(crate) position: u64,
    /// `Ok` after EOF, or the first error. Later reads repeat the error so that it also reaches any
    /// enclosing archive.
    final_state: Option<Result<(), ErrorKind>>,
}

impl<R> LimitedReader<'_, R> {
    /// Returns `true` at EOF, even an unexpected one, but not after invalid data or an exceeded
    /// quota.
    pub(crate) const fn is_at_end(&self) -> bool {
        matches!(
            self.final_state,
            Some(Ok(()) | Err(ErrorKind::UnexpectedEof))
        )
    }
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(Err(kind)) = self.final_state {
            return Err(kind.into());
        }
        let result = self
            .reader
            .read(buffer)
            .and_then(|length| self.quota.spend(length as u64).map(|()| length));
        match &result {
            Ok(0) if !buffer.is_empty() => self.final_state = Some(Ok(())),
            Ok(length) => self.position += *length as u64,
            Err(error) => self.final_state = Some(Err(error.kind())),
        }
        result
    }
}

/// The compressed input of a gzip or deflate decoder. Reading fails once the decoder has consumed
/// more than [`MAX_BYTES_WITHOUT_OUTPUT`] bytes without output, because empty gzip members and
/// deflate blocks still cost time.
struct CompressedInput<'a, R> {
    reader: R,
    stream_quota: &'a Quota,
    /// The bytes that the decoder has read since its last output.
    bytes_since_output: usize,
}

impl<R: Read> Read for CompressedInput<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes_since_output > MAX_BYTES_WITHOUT_OUTPUT {
            // Exhausts the quota, so that `Budget::check` reports `EmptyStreams`.
            self.stream_quota.spend(u64::MAX)?;
        }
        let length = self.reader.read(buffer)?;
        self.bytes_since_output += length;
        Ok(length)
    }
}

/// Decompresses a zip entry.
struct Inflate<'a, R> {
    decoder: DeflateDecoder<BufReader<CompressedInput<'a, R>>>,
}

impl<R: Read> Read for Inflate<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let input = self.decoder.get_mut().get_mut();
        input.bytes_since_output = 0;
        self.decoder.read(buffer)
    }
}

/// Decompresses all members of a gzip file and ignores trailing data, as `gzip` does. flate2's
/// `MultiGzDecoder` rejects the padding that some transfers add.
struct Gunzip<'a, R> {
    /// The decoder of the current member; `None` after the last one.
    member: Option<GzDecoder<BufReader<CompressedInput<'a, R>>>>,
}

impl<R: Read> Read for Gunzip<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let length = member.read(buffer)?;
            let compressed = member.get_mut();
            if length > 0 || buffer.is_empty() {
                compressed.get_mut().bytes_since_output = 0;
                return Ok(length);
            }
            // This member has ended. Charge one stream if another member follows.
            let has_more = compressed.fill_buf()?.first() == GZIP_MAGIC.first();
            let new_streams = u64::from(has_more);
            compressed.get_ref().stream_quota.spend(new_streams)?;
            if let Some(finished) = self.member.take()
                && has_more
            {
                self.member = Some(GzDecoder::new(finished.into_inner()));
            }
        }
        Ok(0)
    }
}

/// Decompresses all streams in an xz file and ignores trailing data.
struct Unxz<'a, R: Read> {
    stream: Option<XzReader<BufReader<R>>>,
    stream_quota: &'a Quota,
}

impl<R: Read> Read for Unxz<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(stream) = &mut self.stream {
            let length = stream.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let Some(mut compressed) = self.stream.take().map(XzReader::into_inner) else {
                break;
            };
            // The format allows zeros between streams.
            while compressed.fill_buf()?.first() == Some(&0) {
                compressed.consume(1);
            }
            if compressed.fill_buf()?.first() == XZ_MAGIC.first() {
                self.stream_quota.spend(1)?;
                self.stream = Some(XzReader::new_mem_limit(
                    compressed,
                    ALLOW_MULTIPLE_STREAMS,
                    MAX_XZ_KIB,
                ));
            }
        }
        Ok(0)
    }
}
