//! Standard output and standard error of every command. What is written here has no control character but the line feed, so no text
//! of a user or of a node can command the terminal.
//!
//! Only the caller knows whether a line feed is its own, so callers escape those in values.

use std::io::{self, IsTerminal, Write};

use xcron_types::text::escaped_except;

/// The width of a terminal that does not report one.
const DEFAULT_WIDTH: u16 = 80;

/// Escapes what is written. Each write must end with a whole character, as those of `write!` do.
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

/// Standard output for what a file must get byte for byte: scripts and exports. On a terminal it is escaped like everything else.
pub(super) fn exact() -> Box<dyn Write> {
    if io::stdout().is_terminal() {
        Box::new(out())
    } else {
        Box::new(io::stdout().lock())
    }
}

/// The columns of standard output, or `None` if it is not a terminal. `COLUMNS` overrides what the terminal reports.
pub(super) fn width() -> Option<u16> {
    io::stdout().is_terminal().then(|| {
        let variable = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
        let reported = || terminal_size::terminal_size_of(io::stdout()).map(|(width, _)| width.0);
        variable
            .filter(|columns| *columns > 0)
            .or_else(reported)
            .unwrap_or(DEFAULT_WIDTH)
    })
}

/// Writes over the current line of standard error, if that is a terminal. It is for people, and may be lost.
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
            } else if !path.ends_with("terminal.rs") && !path.ends_with("worker/guard.rs") {
                // A guard's standard streams are its worker's pipe and status file, never a terminal.
                let code = std::fs::read_to_string(&path).expect("text");
                let ways = ["io::stdout(", "stderr().lock(", "stderr().write", "!(io::stderr()"];
                assert!(!ways.iter().any(|way| code.contains(way)), "{}", path.display());
            }
        }
    }
}
