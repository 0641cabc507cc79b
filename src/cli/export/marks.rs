//! Marks the first and the last line of an export, so that an import notices a missing end.
//!
//! The marks are fields of those lines, and not lines of their own, so every line still holds a task or a resource.

use std::io::{self, Write};

const FIRST: &[u8] = br#","first":true"#;
const LAST: &[u8] = br#","last":true"#;
/// Every line ends with this, and a mark goes in front of it.
const LINE_END: &[u8] = b"}\n";

/// Passes lines of JSON on to `out`, and adds the marks.
pub(super) struct MarkedLines<W> {
    out: W,
    /// The unfinished first line, or later the bytes that may be the end of the last line.
    held: Vec<u8>,
    has_marked_first: bool,
}

impl<W: Write> MarkedLines<W> {
    /// Writes the lines that `export` produces. The last one is marked only if `export` succeeds.
    pub(super) fn write_with(out: W, export: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut lines = Self {
            out,
            held: Vec::new(),
            has_marked_first: false,
        };
        let exported = export(&mut lines);

        let mark = if exported.is_ok() && lines.held == LINE_END {
            LAST
        } else {
            &[]
        };
        let written = lines.out.write_all(&[mark, &lines.held].concat());
        exported?;
        Ok(written?)
    }
}

impl<W: Write> Write for MarkedLines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.held.extend_from_slice(bytes);
        if !self.has_marked_first {
            let Some(end) = self.held.windows(LINE_END.len()).position(|pair| pair == LINE_END) else {
                return Ok(bytes.len());
            };
            self.held.splice(end..end, FIRST.iter().copied());
            self.has_marked_first = true;
        }

        let ready = self.held.len().saturating_sub(LINE_END.len());
        self.out.write_all(&self.held[..ready])?;
        self.held.drain(..ready);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the marked output for `text`, which arrives byte by byte.
    fn marked(text: &str, result: anyhow::Result<()>) -> String {
        let mut out = Vec::new();
        let _ = MarkedLines::write_with(&mut out, |lines| {
            text.bytes().try_for_each(|byte| lines.write_all(&[byte]))?;
            result
        });
        String::from_utf8(out).expect("UTF-8")
    }

    #[test]
    fn a_single_line_has_both_marks() {
        assert_eq!(
            marked("{\"v\":1}\n", Ok(())),
            "{\"v\":1,\"first\":true,\"last\":true}\n"
        );
    }

    #[test]
    fn a_failed_export_has_no_last_line() {
        let text = marked("{\"v\":1}\n{\"v\":2}\n", Err(anyhow::anyhow!("no leader")));
        assert_eq!(text, "{\"v\":1,\"first\":true}\n{\"v\":2}\n");
    }
}
