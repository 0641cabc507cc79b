//! Standard output and standard error for all commands. Every control character except the line feed is escaped, so
//! text from a user or a node cannot inject terminal escape sequences.
//!
//! Callers must escape line feeds inside values themselves, because only they can tell those from their own line
//! breaks.

use std::io::{self, IsTerminal, Write};

use xcron_types::text::escaped_except;

/// The width, in columns, that is assumed for a terminal that does not report its size.
const DEFAULT_WIDTH: u16 = 80;

/// A writer that escapes control characters. Each write must end on a UTF-8 character boundary, as those of `write!`
/// do.
struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        self.0.write_all(escaped_except(&text, &['\n']).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

pub(super) fn out() -> impl Write {
    Escaping(io::stdout().lock())
}

pub(super) fn errors() -> impl Write {
    Escaping(io::stderr().lock())
}

/// Standard output without escaping, for scripts and exports that must reach a file byte for byte. If the output is a
/// terminal, it is still escaped.
pub(super) fn exact() -> Box<dyn Write> {
    if io::stdout().is_terminal() {
        Box::new(out())
    } else {
        Box::new(io::stdout().lock())
    }
}

/// The terminal's width in columns, or `None` if standard output is not a terminal. `COLUMNS` overrides the reported
/// width.
pub(super) fn width() -> Option<u16> {
    if !io::stdout().is_terminal() {
        return None;
    }
    if let Ok(variable) = std::env::var("COLUMNS")
        && let Ok(columns @ 1..) = variable.parse::<u16>()
    {
        return Some(columns);
    }

    let size = terminal_size::terminal_size_of(io::stdout());
    Some(size.map_or(DEFAULT_WIDTH, |(width, _)| width.0))
}

/// Shows progress by overwriting the current line of standard error, if that is a terminal. Write errors are ignored.
pub(super) fn progress(text: &str) {
    if io::stderr().is_terminal() {
        drop(io::stderr().write_all(b"\r"));
        drop(errors().write_all(text.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn nothing_but_a_line_feed_reaches_the_terminal() {
        let mut out = Escaping(Vec::new());
        out.write_all("ü\u{1b}]0;\u{7}\r\u{9b}\u{202e}\n".as_bytes())
            .and_then(|()| out.write_all(b"\x9b"))
            .expect("memory");
        let text = String::from_utf8(out.0).expect("UTF-8");
        assert_eq!(text, "ü\\u001b]0;\\u0007\\r\\u009b\\u202e\n\u{fffd}");
    }

    #[test]
    fn no_command_writes_past_this_file() {
        let mut paths = vec![PathBuf::from(env!("CARGO_MANIFEST_DIR"))];
        while let Some(path) = paths.pop() {
            if let Ok(entries) = path.read_dir() {
                paths.extend(entries.map(|entry| entry.expect("readable").path()));
            } else if !path.ends_with("terminal.rs") {
                let code = std::fs::read_to_string(&path).expect("text");
                let ways = ["io::stdout(", "stderr().lock(", "stderr().write", "!(io::stderr()"];
                assert!(!ways.iter().any(|way| code.contains(way)), "{}", path.display());
            }
        }
    }
}
