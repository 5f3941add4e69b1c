//! Parses a single line of hex, either plain bytes or a dump row from tcpdump, Wireshark, xxd,
//! hexdump or od.

/// The offset width of od and of plain hexdump, in digits.
pub(super) const OD_OFFSET_DIGITS: usize = 7;
/// The offset width of `od -Ax`, in digits.
const OD_HEX_OFFSET_DIGITS: usize = 6;
/// The widest ASCII column: 16 characters between two delimiters.
const MAX_ASCII_COLUMN: usize = 18;
const XXD_DIGITS_PER_LINE: usize = 60;
const OD_BYTES_PER_LINE: usize = 16;
const OD_DIGITS_PER_LINE: usize = 2 * OD_BYTES_PER_LINE;

/// A hex dump row: an offset, groups of bytes and an optional ASCII column.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row<'a> {
    /// The offset digits, in hex or (for od) octal.
    pub(super) offset: &'a str,
    /// Everything after the offset, including the gap.
    rest: &'a str,
}

fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Whether `text` is as wide as the ASCII column for `byte_count` bytes: one character per byte,
/// optionally between two delimiters.
fn has_ascii_column_width(text: &str, byte_count: usize) -> bool {
    let width = text.chars().count();
    width == byte_count || width == byte_count + 2
}

impl<'a> Row<'a> {
    /// Parses `line` as a dump row. Returns `None` if it looks more like plain hex, such as the
    /// VRRP MAC `0000 5e00 0101`. Set `in_dump` if the previous line was a row.
    pub(super) fn parse(line: &'a str, in_dump: bool) -> Option<Self> {
        let line = line.trim();
        let (first, rest) = line.split_at(line.find(char::is_whitespace).unwrap_or(line.len()));
        let digits = first.strip_suffix(':').unwrap_or(first);
        let offset = digits.strip_prefix("0x").unwrap_or(digits);
        if !is_hex(offset) || !(4..=8).contains(&offset.len()) {
            return None;
        }
        let group = rest.split_whitespace().next().unwrap_or_default();
        let has_wide_gap = rest.starts_with("  ") || rest.starts_with('\t');
        let is_zero_offset = offset.bytes().all(|digit| digit == b'0');

        // A run of hex digits that is too long for the ASCII column must be plain hex.
        let has_only_short_groups = rest
            .split_whitespace()
            .all(|group| group.len() <= MAX_ASCII_COLUMN || !is_hex(group));

        // The number of digits in the first group indicates the tool.
        let is_row = match group.len() {
            // hexdump and od end with a row that contains only the total length.
            0 => in_dump,
            _ if !is_hex(group) => false,
            // Only a dump starts with a colon-terminated or seven-digit number.
            _ if first.ends_with(':') || offset.len() == OD_OFFSET_DIGITS => true,
            // Single bytes, as in Wireshark and `hexdump -C`.
            2 => in_dump || has_wide_gap || (is_zero_offset && has_only_short_groups),
            // 32-bit words from od.
            8 => offset.len() == OD_HEX_OFFSET_DIGITS && (in_dump || is_zero_offset),
            // 16-bit groups, as in tcpdump and od.
            4 if has_wide_gap => in_dump || is_zero_offset,
            4 => offset.len() == OD_HEX_OFFSET_DIGITS && is_zero_offset,
            _ => false,
        };
        if is_row {
            Some(Self { offset, rest })
        } else {
            None
        }
    }

    /// Returns `true` if the row uses multi-byte words, as hexdump and od do by default. Their byte
    /// order depends on the machine that printed them.
    pub(super) fn has_words(self) -> bool {
        let group = self.rest.split_whitespace().next().unwrap_or_default();
        // hexdump and od put only one space between the offset and the first word.
        matches!(self.offset.len(), OD_HEX_OFFSET_DIGITS | OD_OFFSET_DIGITS)
            && group.len() > 2
            && !self.rest.starts_with("  ")
    }

    /// Decodes the row's bytes, ignoring the offset and ASCII column.
    pub(super) fn bytes(self) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let mut rest = self.rest.trim_start();
        while !rest.is_empty() {
            let (group, after) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
            if !is_hex(group) || !group.len().is_multiple_of(2) {
                // Pasting through a web page or chat can collapse the gap before the ASCII column.
                if has_ascii_column_width(rest, bytes.len()) {
                    break;
                }
                return Err(format!("byte {} of the row is not hex", bytes.len() + 1));
            }
            bytes.extend(parse_plain(group)?);
            rest = after.trim_start();
            // A wide gap ends the hex columns, but hexdump and Wireshark also add an extra space
            // mid-row.
            let is_middle = group.len() == 2 && bytes.len() % 16 == 8;
            let max_gap = if is_middle { 2 } else { 1 };
            let gap = after.len() - rest.len();
            if gap > max_gap {
                break;
            }
        }
        Ok(bytes)
    }
}

/// Parses a line of plain hex. Bytes may be separated by whitespace, `:`, `-`, `.` or `,`, and
/// prefixed with `0x` or `\x`.
pub(super) fn parse_plain(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut high_nibble = None;
    // Append a space so that a trailing lone digit is detected.
    let mut characters = (1..).zip(text.chars().chain([' '])).peekable();
    while let Some((column, character)) = characters.next() {
        let may_start_prefix = high_nibble.is_none() && matches!(character, '0' | '\\');
        // Skip both characters of a `0x` or `\x` prefix.
        if may_start_prefix
            && characters
                .next_if(|(_, next)| matches!(next, 'x' | 'X'))
                .is_some()
        {
            continue;
        }
        let is_separator = character.is_whitespace() || ":-.,".contains(character);
        if let Some(digit) = character.to_digit(16) {
            match high_nibble.take() {
                None => high_nibble = Some(digit),
                // Two hex digits are at most 0xff.
                Some(high) => bytes.push(u8::try_from(high * 16 + digit).unwrap_or(u8::MAX)),
            }
        } else if !is_separator {
            return Err(format!("column {column} contains {character:?}"));
        } else if high_nibble.is_some() {
            let digit_column: usize = column - 1;
            return Err(format!(
                "the byte that ends at column {digit_column} has only one digit"
            ));
        }
    }
    Ok(bytes)
}

/// The format of a hex dump without offsets, which wraps one frame over several lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WrapStyle {
    /// `xxd -p`: 30 bytes per line, without separators.
    Digits,
    /// `od -An -tx1`: 16 space-separated bytes per line.
    Bytes,
}

impl WrapStyle {
    /// Detects a full-width line of `xxd -p` or `od -An -tx1` output. No ARP or NDP frame is that
    /// short, so the frame may continue on the next line.
    pub(super) fn detect_full_line(line: &str) -> Option<Self> {
        let digits = line.bytes().filter(u8::is_ascii_hexdigit).count();
        let style = match digits {
            XXD_DIGITS_PER_LINE => Self::Digits,
            OD_DIGITS_PER_LINE => Self::Bytes,
            _ => return None,
        };
        if style.fits(line) { Some(style) } else { None }
    }

    /// Returns `true` if `line` is a full or partial line in this format.
    pub(super) fn fits(self, line: &str) -> bool {
        let mut groups = line.split_whitespace();
        match self {
            Self::Digits => is_hex(line.trim()) && line.trim().len() <= XXD_DIGITS_PER_LINE,
            Self::Bytes => {
                (1..=OD_BYTES_PER_LINE).contains(&groups.clone().count())
                    && groups.all(|group| group.len() == 2 && is_hex(group))
            }
        }
    }
}
