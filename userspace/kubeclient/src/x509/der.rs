//! Splits DER into elements. Unlike yasna, and like Go, the reader ignores what follows the fields that it is asked for.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;

/// The tag `[number]` of a primitive element.
pub(super) const fn primitive(number: u8) -> u8 {
    0x80 | number
}

/// The tag `[number]` of an element that holds further elements.
pub(super) const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// The bytes of DER that are not read yet. Each method returns `None` if the next element is malformed or of another type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Der<'a>(pub(super) &'a [u8]);

impl<'a> Der<'a> {
    pub(super) const fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn starts_with(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// The tag and the content of the next element.
    pub(super) fn any(&mut self) -> Option<(u8, &'a [u8])> {
        const MULTI_BYTE_TAG: u8 = 0x1f;
        let (&[tag, first], mut rest) = self.0.split_first_chunk()?;
        let mut length = usize::from(first);
        if first >= 0x80 {
            let digits = rest.split_off(..length - 0x80)?;
            let append =
                |sum: usize, digit: &u8| sum.checked_mul(256)?.checked_add((*digit).into());
            length = digits.iter().try_fold(0, append)?;
            // DER has only the shortest form of a length.
            if length < 0x80 || digits.first() == Some(&0) {
                return None;
            }
        }
        let content = rest.split_off(..length)?;
        self.0 = rest;
        (tag & MULTI_BYTE_TAG != MULTI_BYTE_TAG).then_some((tag, content))
    }

    /// The content of the next element, which must have this tag.
    pub(super) fn take(&mut self, tag: u8) -> Option<Self> {
        let (found, content) = self.any()?;
        (found == tag).then_some(Self(content))
    }

    /// The content of the next element if it has this tag, or else no bytes.
    pub(super) fn take_or_empty(&mut self, tag: u8) -> Option<Self> {
        if self.starts_with(tag) {
            self.take(tag)
        } else {
            Some(Self(&[]))
        }
    }

    /// The next element with its tag and length.
    pub(super) fn encoded(&mut self) -> Option<&'a [u8]> {
        let before = self.0;
        self.any()?;
        before.get(..before.len() - self.0.len())
    }

    /// Parses all remaining elements, each with `parse`, which must read at least one.
    pub(super) fn each<T>(
        mut self,
        mut parse: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        std::iter::from_fn(|| (!self.is_empty()).then(|| parse(&mut self))).collect()
    }

    /// An optional BOOLEAN whose default is false.
    pub(super) fn flag(&mut self) -> Option<bool> {
        if !self.starts_with(BOOLEAN) {
            return Some(false);
        }
        match self.take(BOOLEAN)?.0 {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// The big-endian digits of an integer that is not negative, without leading zeros.
    pub(super) fn unsigned(&mut self, tag: u8) -> Option<&'a [u8]> {
        match self.take(tag)?.0 {
            [] | [0x80..=0xff, ..] | [0, 0..0x80, ..] => None,
            [0, digits @ ..] | digits => Some(digits),
        }
    }

    /// An integer from 0 to `i64::MAX`.
    pub(super) fn number(&mut self, tag: u8) -> Option<u64> {
        let append = |sum: i64, digit: &u8| sum.checked_mul(256)?.checked_add((*digit).into());
        let number = self.unsigned(tag)?.iter().try_fold(0, append)?;
        number.try_into().ok()
    }

    /// The bytes of a BIT STRING, and the number of unused bits in the last byte.
    pub(super) fn bits(&mut self) -> Option<(&'a [u8], u8)> {
        let (&unused, bytes) = self.take(BIT_STRING)?.0.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(unused) <= zeros).then_some((bytes, unused))
    }

    /// The content of an OBJECT IDENTIFIER whose arcs may have any size, as those of certificate policies may.
    pub(super) fn long_oid(&mut self) -> Option<&'a [u8]> {
        let oid = self.take(OID)?.0;
        let is_shortest = arcs(oid).all(|arc| arc.first() != Some(&0x80));
        (is_shortest && *oid.last()? < 0x80).then_some(oid)
    }

    /// The content of an OBJECT IDENTIFIER whose arcs have at most 31 bits.
    pub(super) fn oid(&mut self) -> Option<&'a [u8]> {
        let fits = |arc: &[u8]| arc.len() < 5 || matches!(arc, [0..0x88, _, _, _, _]);
        self.long_oid().filter(|oid| arcs(oid).all(fits))
    }

    /// A UTCTime or GeneralizedTime in whole seconds of UTC, as seconds since the epoch.
    pub(super) fn time(&mut self) -> Option<i64> {
        let encoded = self.encoded()?;
        let time = match encoded {
            [0x17, 13, .., b'0'..=b'5', _, b'Z'] => {
                yasna::parse_der(encoded, |reader| Ok(*reader.read_utctime()?.datetime()))
            }
            [0x18, 15, .., b'0'..=b'5', _, b'Z'] => yasna::parse_der(encoded, |reader| {
                Ok(*reader.read_generalized_time()?.datetime())
            }),
            _ => return None,
        };
        Some(time.ok()?.unix_timestamp())
    }
}

fn arcs(oid: &[u8]) -> impl Iterator<Item = &[u8]> {
    oid.split_inclusive(|byte| *byte < 0x80)
}

/// `Some` if the condition holds, for use with `?`.
pub(super) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
