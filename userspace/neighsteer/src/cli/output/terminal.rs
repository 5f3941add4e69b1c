//! Sanitises standard output and standard error for display on a terminal. Names from the databases
//! and messages from other programs may contain escape sequences.

use std::io::{self, Write};

use crate::one_line::{escape, is_terminal_control, on_one_line};

/// Prints one line on standard error, with terminal controls escaped.
pub(crate) fn print_to_stderr(text: &str) {
    // If standard error is closed, there is nowhere left to report that.
    let _ = writeln!(io::stderr(), "{}", on_one_line(text));
}

fn needs_escaping(c: char) -> bool {
    is_terminal_control(c) && !matches!(c, '\n' | '\t')
}

/// Escapes terminal controls in `text`, except for colour sequences, newlines and tabs.
fn escape_except_colours(text: &str) -> String {
    let is_parameter = |c: char| c.is_ascii_digit() || c == ';';
    let is_colour = |rest: &str| {
        rest.strip_prefix('[')
            .is_some_and(|rest| rest.trim_start_matches(is_parameter).starts_with('m'))
    };
    let mut parts = text.split('\x1b');
    let mut escaped = escape(parts.next().unwrap_or_default(), needs_escaping).into_owned();
    for part in parts {
        escaped += if is_colour(part) { "\x1b" } else { "\\u001b" };
        escaped += &escape(part, needs_escaping);
    }
    escaped
}

/// A writer that escapes terminal controls other than newlines and tabs as `\uXXXX`. Escaped JSON
/// still parses to the same value.
#[derive(Debug)]
pub(crate) struct Terminal<W> {
    inner: W,
    is_pipe_broken: bool,
    has_colours: bool,
}

impl<W: Write> Terminal<W> {
    pub(crate) const fn new(inner: W) -> Self {
        Self {
            inner,
            is_pipe_broken: false,
            has_colours: false,
        }
    }

    /// Sets whether to let colour sequences through, for use by the logger.
    pub(crate) const fn with_colours(mut self, has_colours: bool) -> Self {
        self.has_colours = has_colours;
        self
    }

    /// Whether a write has failed with a broken pipe, because the reader has closed the output.
    pub(crate) const fn is_pipe_broken(&self) -> bool {
        self.is_pipe_broken
    }

    fn record_broken_pipe<T>(&mut self, result: io::Result<T>) -> io::Result<T> {
        let is_broken = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
        self.is_pipe_broken |= result.as_ref().is_err_and(is_broken);
        result
    }
}

impl<W: Write> Write for Terminal<W> {
    /// `bytes` must not end inside a UTF-8 character. All our callers write whole strings.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let text = if self.has_colours {
            escape_except_colours(&text).into()
        } else {
            escape(&text, needs_escaping)
        };
        let result = self.inner.write_all(text.as_bytes());
        self.record_broken_pipe(result).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let result = self.inner.flush();
        self.record_broken_pipe(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sanitised(parts: &[&[u8]]) -> String {
        let mut terminal = Terminal::new(Vec::new());
        for part in parts {
            terminal.write_all(part).unwrap();
        }
        String::from_utf8(terminal.inner).unwrap()
    }

    #[test]
    fn only_terminal_controls_are_escaped() {
        let text = "GR_\x1b]0;evil\x07\x1b[31m\u{9b}1m \u{202e}net 😀 ü\tx\r\n";
        assert_eq!(
            sanitised(&[text.as_bytes()]),
            "GR_\\u001b]0;evil\\u0007\\u001b[31m\\u009b1m \\u202enet 😀 ü\tx\\u000d\n"
        );
    }

    #[test]
    fn colour_mode_still_escapes_other_controls() {
        let mut terminal = Terminal::new(Vec::new()).with_colours(true);
        let text = "\x1b[2mtime\x1b[0m \x1b[1;32mINFO\x1b[0m a\x1b]0;evil\x07 \x1b[2J\n";
        terminal.write_all(text.as_bytes()).unwrap();
        let sanitised = String::from_utf8(terminal.inner).unwrap();
        let expected =
            "\x1b[2mtime\x1b[0m \x1b[1;32mINFO\x1b[0m a\\u001b]0;evil\\u0007 \\u001b[2J\n";
        assert_eq!(sanitised, expected);
    }

    #[test]
    fn invalid_utf8_is_replaced() {
        assert_eq!(sanitised(&[b"a\xffb"]), "a\u{fffd}b");
    }

    #[test]
    fn escaped_json_round_trips() {
        let value = serde_json::json!({ "name": "\x1b[31m\u{7f}\u{9b}\n😀" });
        let text = serde_json::to_vec_pretty(&value).unwrap();
        let parsed: serde_json::Value = serde_json::from_str(&sanitised(&[&text])).unwrap();
        assert_eq!(parsed, value);
    }

    #[test]
    fn broken_pipe_is_recorded() {
        struct Closed;
        impl Write for Closed {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut terminal = Terminal::new(Closed);
        assert!(!terminal.is_pipe_broken());
        terminal.write_all(b"x").unwrap_err();
        assert!(terminal.is_pipe_broken());
    }
}
