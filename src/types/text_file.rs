//! Reads text files in the forms that editors and spreadsheets save: UTF-8 with or without a byte order mark (BOM), or
//! UTF-16, with any line endings.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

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
#[error("line {line} is not UTF-8 or UTF-16 text: save the file as UTF-8")]
pub struct NotText {
    pub line: usize,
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
    let mut text = String::with_capacity(bytes.len());

    for (line_number, line) in (1..).zip(lines(&as_utf8(bytes))) {
        if !is_text(line, comments) {
            return Err(NotText { line: line_number });
        }

        if line_number > 1 {
            text.push('\n');
        }
        text += &String::from_utf8_lossy(line);
    }

    Ok(text)
}

/// Whether a line has no zero byte, and is valid UTF-8 up to its end or up to the start of a comment.
fn is_text(line: &[u8], comments: Comments) -> bool {
    let valid_prefix = line.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let is_all_valid = valid_prefix.len() == line.len();
    let is_readable = is_all_valid || comments.begin_in(valid_prefix);
    is_readable && !line.contains(&0)
}

/// Like [`decode`], but returns the bytes unchanged if they are not text. For parsers with their own errors for binary
/// input, such as a PEM parser.
pub fn as_text_if_possible(bytes: Vec<u8>) -> Vec<u8> {
    decode(&bytes, Comments::Trailing).map_or(bytes, String::into_bytes)
}

/// Like [`decode`], but keeps the original line endings.
pub fn decode_exact(bytes: &[u8]) -> Result<String, NotText> {
    decode(bytes, Comments::None)?;
    Ok(String::from_utf8_lossy(&as_utf8(bytes)).into_owned())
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

fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut previous = 0;
    // A CRLF is split at its CR, so the LF must be stripped from the start of the next line.
    let is_end = move |byte: &u8| std::mem::replace(&mut previous, *byte) != b'\r' && *byte == b'\n' || *byte == b'\r';
    bytes.split(is_end).map(|line| line.strip_prefix(b"\n").unwrap_or(line))
}

/// Detects UTF-16 from a file's first bytes, and returns the function that decodes a code unit in its byte order.
/// Without a BOM, detection requires an ASCII first character.
fn detect_utf16(start: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match start {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

pub fn is_utf16(start: &[u8]) -> bool {
    detect_utf16(start).is_some()
}

/// Converts a file to UTF-8 without a BOM. Invalid UTF-16 becomes the byte 0xff, so that UTF-8 validation rejects it
/// later.
fn as_utf8(bytes: &[u8]) -> Vec<u8> {
    let mut utf8 = detect_utf16(bytes).map_or_else(|| bytes.to_vec(), |unit| utf16_to_utf8(bytes, unit));
    if utf8.starts_with(BYTE_ORDER_MARK) {
        utf8.drain(..BYTE_ORDER_MARK.len());
    }
    utf8
}

/// A byte that never occurs in valid UTF-8.
const INVALID_UTF8: u8 = 0xff;

/// Converts UTF-16 to UTF-8. `decode_unit` reads two bytes in the input's byte order.
///
/// Invalid input becomes an invalid byte at the same place, so that a later check can report its line.
fn utf16_to_utf8(bytes: &[u8], decode_unit: fn([u8; 2]) -> u16) -> Vec<u8> {
    let (units, odd_byte) = bytes.as_chunks();
    let mut utf8 = Vec::with_capacity(bytes.len());

    for decoded in char::decode_utf16(units.iter().copied().map(decode_unit)) {
        match decoded {
            Ok(c) => utf8.extend(c.encode_utf8(&mut [0; 4]).bytes()),
            Err(_) => utf8.push(INVALID_UTF8),
        }
    }

    if !odd_byte.is_empty() {
        utf8.push(INVALID_UTF8);
    }
    utf8
}

/// Streams a UTF-8 or UTF-16 file of any length as UTF-8. Lone CR line endings become line feeds. The caller must skip
/// any BOM.
#[derive(Debug)]
pub struct Utf8Stream<R> {
    input: R,
    /// `None` until the first chunk has been read.
    format: Option<FileFormat>,
    ready: io::Cursor<Vec<u8>>,
}

#[derive(Clone, Copy, Debug)]
enum Encoding {
    Utf8,
    Utf16 {
        /// Decodes a code unit in the byte order of the input.
        decode_unit: fn([u8; 2]) -> u16,
    },
}

#[derive(Clone, Copy, Debug)]
struct FileFormat {
    encoding: Encoding,
    /// Whether lines end with a lone CR; `None` until known. Decided at the first line ending, because later ones may
    /// be part of a value.
    lines_end_with_cr: Option<bool>,
}

impl FileFormat {
    /// Detects the encoding from the start of a file. Its line endings are detected later.
    fn detect(first_chunk: &[u8]) -> Self {
        let encoding = match detect_utf16(first_chunk) {
            Some(decode_unit) => Encoding::Utf16 { decode_unit },
            None => Encoding::Utf8,
        };
        Self {
            encoding,
            lines_end_with_cr: None,
        }
    }

    /// Replaces each CR in `chunk` with a line feed, if the file's lines end with a lone CR. The first chunk with a
    /// line break decides that for the whole file.
    fn convert_line_endings(&mut self, chunk: &mut [u8]) {
        if self.lines_end_with_cr.is_none() && has_line_break_before_end(chunk) {
            self.lines_end_with_cr = Some(!chunk.contains(&b'\n'));
        }

        if self.lines_end_with_cr == Some(true) {
            for byte in chunk {
                if *byte == b'\r' {
                    *byte = b'\n';
                }
            }
        }
    }
}

/// Whether `chunk` has a CR or LF before its last byte. The last byte is ignored, because it may be half of a CRLF.
fn has_line_break_before_end(chunk: &[u8]) -> bool {
    chunk.iter().rev().skip(1).any(|byte| b"\r\n".contains(byte))
}

/// Whether UTF-16 text ends with the first of the two code units of a surrogate pair.
fn ends_inside_surrogate_pair(utf16: &[u8], decode_unit: fn([u8; 2]) -> u16) -> bool {
    let high_surrogates = 0xd800..0xdc00;
    let last_unit = utf16.last_chunk().copied().map(decode_unit);
    last_unit.is_some_and(|unit| high_surrogates.contains(&unit))
}

/// The size of each read. Must be even, so that no UTF-16 code unit is split.
const CHUNK_BYTES: u64 = 64 << 10;

impl<R: BufRead> Utf8Stream<R> {
    pub fn new(input: R) -> Self {
        Self {
            input,
            format: None,
            ready: io::Cursor::default(),
        }
    }

    /// Reads the next chunk of the input, and converts it to UTF-8 whose lines end with line feeds.
    fn next_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = Vec::new();
        self.input.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;

        // The first chunk determines the format of the whole file.
        let format = self.format.get_or_insert_with(|| FileFormat::detect(&chunk));

        if let Encoding::Utf16 { decode_unit } = format.encoding {
            if ends_inside_surrogate_pair(&chunk, decode_unit) {
                // Read the two bytes that complete the character.
                self.input.by_ref().take(2).read_to_end(&mut chunk)?;
            }
            chunk = utf16_to_utf8(&chunk, decode_unit);
        }

        format.convert_line_endings(&mut chunk);
        Ok(chunk)
    }
}

impl<R: BufRead> Read for Utf8Stream<R> {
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

    fn saved_forms(clean: &str) -> Vec<Vec<u8>> {
        let texts = [clean.to_owned(), format!("\u{feff}{clean}"), clean.replace('\n', "\r")];
        let forms = |text: &String| {
            let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
            [
                text.clone().into_bytes(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ]
        };
        texts.iter().flat_map(forms).collect()
    }

    #[test]
    fn every_saved_form_gives_the_clean_text() {
        let clean = "a = \"春节🧧\"\n\n# b\n";
        for bytes in [
            saved_forms(clean),
            saved_forms(&clean.replace('\n', "\r\n"))[..6].to_vec(),
        ]
        .concat()
        {
            assert_eq!(decode(&bytes, Comments::None).as_deref(), Ok(clean), "{bytes:?}");
        }
    }

    #[test]
    fn a_stream_gives_the_clean_text_across_its_chunks() {
        let clean = "a🧧\n".repeat(40_000);
        for bytes in saved_forms(&clean) {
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
