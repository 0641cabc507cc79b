//! Reads text files in the forms that editors and spreadsheets save: UTF-8 with or without a byte order mark (BOM), or
//! UTF-16 with a BOM, and with any line endings.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

use crate::limits::TEXT_FILE_BYTES_MAX;

pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The comment syntax of a file. Invalid UTF-8 is tolerated inside comments, because nothing reads them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comments {
    None,
    /// Lines that begin with `#`.
    Lines,
    /// Whole-line comments, and trailing comments that start at a `#` after a space and outside quotes.
    Trailing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} {cause}: save the file as UTF-8")]
pub struct NotText {
    pub line: usize,
    cause: &'static str,
}

impl NotText {
    /// The error for a line that has a zero byte, which no text file has once it is decoded.
    pub fn zero_byte(line: usize) -> Self {
        let cause = "has a zero byte, as UTF-16 without a byte order mark does";
        Self { line, cause }
    }
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file with [`decode`].
pub fn read(path: &Path, comments: Comments) -> io::Result<String> {
    Ok(decode(&bytes_at(path)?, comments)?)
}

pub fn bytes_at(path: &Path) -> io::Result<Vec<u8>> {
    bytes_of(File::open(path)?)
}

/// Reads all of `input`. Fails if it exceeds `TEXT_FILE_BYTES_MAX`.
pub fn bytes_of(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(TEXT_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > TEXT_FILE_BYTES_MAX {
        let message = format!("it has more than {TEXT_FILE_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Decodes UTF-8 or UTF-16 text, and converts every line ending to a line feed.
///
/// `comments` is the file's comment syntax. Invalid bytes are an error, except inside a comment.
pub fn decode(bytes: &[u8], comments: Comments) -> Result<String, NotText> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");

    if let Some(index) = text.lines().position(|line| line.contains('\0')) {
        return Err(NotText::zero_byte(index + 1));
    }

    // The decoder has put a replacement character in place of each invalid sequence.
    let is_unreadable = |line: &str| {
        line.split_once(char::REPLACEMENT_CHARACTER)
            .is_some_and(|(before, _)| !comments.begin_in(before))
    };
    if is_malformed && let Some(index) = text.lines().position(is_unreadable) {
        return Err(NotText {
            line: index + 1,
            cause: "is not UTF-8 or UTF-16 text",
        });
    }
    Ok(text)
}

/// Like [`decode`], but returns the bytes unchanged if they are not text. For parsers with their own errors for binary
/// input, such as a PEM parser.
pub fn as_text_if_possible(bytes: Vec<u8>) -> Vec<u8> {
    decode(&bytes, Comments::Trailing).map_or(bytes, String::into_bytes)
}

/// Like [`decode`], but keeps the original line endings.
pub fn decode_exact(bytes: &[u8]) -> Result<String, NotText> {
    decode(bytes, Comments::None)?;
    Ok(UTF_8.decode(bytes).0.into_owned())
}

impl Comments {
    /// Whether a comment begins somewhere in `start_of_line`.
    fn begin_in(self, start_of_line: &str) -> bool {
        start_of_line
            .match_indices('#')
            .any(|(at, _)| self.may_follow(&start_of_line[..at]))
    }

    /// Whether a `#` starts a comment when `before` precedes it on its line.
    fn may_follow(self, before: &str) -> bool {
        let is_blank = before.trim().is_empty();
        let is_closed = |quote: char| before.matches(quote).count().is_multiple_of(2);

        match self {
            Self::None => false,
            Self::Lines => is_blank,
            Self::Trailing => is_blank || (before.ends_with([' ', '\t']) && is_closed('"') && is_closed('\'')),
        }
    }
}

/// A hint for the syntax error in `lines` if they have a space outside ASCII, which an editor shows like a plain one.
pub fn special_space_hint(lines: &str) -> Option<String> {
    let space = lines.chars().find(|c| c.is_whitespace() && !c.is_ascii())?;
    let name = if space == '\u{a0}' { "no-break" } else { "special" };
    Some(format!(
        "; replace the {name} space U+{:04X} with a plain one",
        u32::from(space)
    ))
}

/// Like [`special_space_hint`], for the line of `text` that has the byte at `offset`.
pub fn special_space_hint_at(text: &str, offset: usize) -> Option<String> {
    special_space_hint(text.lines().nth(text.get(..offset)?.matches('\n').count())?)
}

/// Whether JSON, which begins with an ASCII character, is in UTF-16. Only for naming the cause of a refusal.
pub fn is_utf16(json: &[u8]) -> bool {
    let has_zero_byte = json.iter().take(2).any(|byte| *byte == 0);
    has_zero_byte || Encoding::for_bom(json).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// Streams a UTF-8 or UTF-16 file of any length as UTF-8. Lone CR line endings become line feeds. UTF-8 passes through
/// unchecked, and the caller must skip its BOM.
#[derive(Debug)]
pub struct Utf8Stream<R> {
    input: DecodeReaderBytes<R, Vec<u8>>,
    /// Whether lines end with a lone CR; `None` until known. The first chunk with a line ending decides, because a
    /// later CR may be part of a value.
    lines_end_with_cr: Option<bool>,
    ready: io::Cursor<Vec<u8>>,
}

const CHUNK_BYTES: u64 = 64 << 10;

impl<R: Read> Utf8Stream<R> {
    pub fn new(input: R) -> Self {
        Self {
            input: DecodeReaderBytesBuilder::new().utf8_passthru(true).build(input),
            lines_end_with_cr: None,
            ready: io::Cursor::default(),
        }
    }

    fn next_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = Vec::new();
        self.input.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;

        // The last byte is ignored, because it may be half of a CRLF.
        let has_line_ending = chunk.iter().rev().skip(1).any(|byte| b"\r\n".contains(byte));
        if self.lines_end_with_cr.is_none() && has_line_ending {
            self.lines_end_with_cr = Some(!chunk.contains(&b'\n'));
        }

        if self.lines_end_with_cr == Some(true) {
            for byte in chunk.iter_mut().filter(|byte| **byte == b'\r') {
                *byte = b'\n';
            }
        }
        Ok(chunk)
    }
}

impl<R: Read> Read for Utf8Stream<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.ready.fill_buf()?.is_empty() {
            self.ready = io::Cursor::new(self.next_chunk()?);
        }
        self.ready.read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    fn encodings(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        [
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            marked.into(),
            text.into(),
        ]
    }

    #[test]
    fn every_saved_form_gives_the_clean_text() {
        let clean = "a = \"春节🧧\u{fffd}\"\n\n# b\n";
        for ending in ["\n", "\r\n", "\r"] {
            let saved = clean.replace('\n', ending);
            for bytes in encodings(&saved) {
                assert_eq!(decode(&bytes, Comments::None).as_deref(), Ok(clean), "{bytes:?}");
                assert_eq!(decode_exact(&bytes).as_ref(), Ok(&saved), "{bytes:?}");
            }
        }
    }

    #[test]
    fn utf16_without_a_byte_order_mark_is_named() {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes = utf16("# grüß\na = 1\n", unit);
            let error = decode(&bytes, Comments::Lines).expect_err("refused").to_string();
            assert!(error.contains("UTF-16 without a byte order mark"), "{error}");
            assert!(is_utf16(&bytes));
        }
    }

    #[test]
    fn truncated_utf16_is_refused() {
        let bytes = utf16("\u{feff}a\nb", u16::to_le_bytes);
        let error = decode(&bytes[..bytes.len() - 1], Comments::None).expect_err("refused");
        assert_eq!(error.line, 2);
    }

    #[test]
    fn a_stream_gives_the_clean_text_across_its_chunks() {
        let clean = "a🧧\n".repeat(40_000);
        for bytes in [encodings(&clean), encodings(&clean.replace('\n', "\r"))].concat() {
            let text = io::read_to_string(Utf8Stream::new(&bytes[..])).expect("UTF-8");
            assert!(text.trim_start_matches('\u{feff}') == clean, "{:?}", &bytes[..8]);
        }
    }

    #[test]
    fn another_encoding_is_accepted_in_comments_only() {
        let line = |bytes: &[u8], comments| decode(bytes, comments).err().map(|error| error.line);
        assert_eq!(line(b"a\r # \xb4\xba\xbd\xda\rb", Comments::Lines), None);
        assert_eq!(line(b"a\r # \xb4\xba\xbd\xda\rb", Comments::None), Some(2));
        assert_eq!(line(b"a = 1 # gr\xfc\xdf", Comments::Trailing), None);
        assert_eq!(line(b"a = 1 # gr\xfc\xdf", Comments::Lines), Some(1));
        assert_eq!(line(b"\r\n\r\na = \"1 # gr\xfc\xdf\"", Comments::Trailing), Some(3));
    }
}
