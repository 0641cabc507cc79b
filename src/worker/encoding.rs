//! Decodes a command's output as UTF-8 or GBK. Each line is judged separately, because one script can run programs
//! that use different encodings.

use std::borrow::Cow;
use std::collections::BTreeMap;

use encoding_rs::GBK;

#[derive(Default)]
pub(crate) struct Decoder {
    /// Whether the locale or an earlier line points to GBK. This decides short lines that are valid in both encodings.
    expects_gbk: bool,
}

impl Decoder {
    pub(crate) fn new(environment: &BTreeMap<String, String>) -> Self {
        let mut locales = ["LC_ALL", "LC_CTYPE", "LANG"]
            .into_iter()
            .filter_map(|name| environment.get(name));
        let locale = locales.find(|locale| !locale.is_empty());
        Self {
            expects_gbk: locale.is_some_and(|locale| locale.to_ascii_uppercase().contains(".GB")),
        }
    }

    /// Decodes `bytes`, without any incomplete character at their end.
    pub(crate) fn decode(&mut self, bytes: &[u8]) -> String {
        if !self.expects_gbk
            && let Ok(text) = str::from_utf8(bytes)
        {
            return text.to_owned();
        }

        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        self.expects_gbk = self.expects_gbk || lines.clone().any(|line| self.is_gbk(line));
        lines.map(|line| self.decode_line(line)).collect()
    }

    fn decode_line<'l>(&self, line: &'l [u8]) -> Cow<'l, str> {
        if self.is_gbk(line) {
            return GBK.decode_without_bom_handling(whole_gbk(line)).0;
        }

        match line {
            // One byte is too little to recognise GBK, but it may be half of the line's first Chinese character.
            [start @ .., 0x81..=0xfe] if start.is_ascii() => String::from_utf8_lossy(start),
            _ => String::from_utf8_lossy(whole_utf8(line)),
        }
    }

    /// Returns the last character boundary in `start`, which is the start of a line.
    pub(crate) fn last_boundary(&self, start: &[u8]) -> usize {
        if self.is_gbk(start) {
            whole_gbk(start).len()
        } else {
            whole_utf8(start).len()
        }
    }

    fn is_gbk(&self, line: &[u8]) -> bool {
        if line.is_ascii() || looks_like_utf8(whole_utf8(line)) {
            return false;
        }
        if self.expects_gbk {
            return true;
        }

        // Common Chinese characters have two high bytes, unlike an accented letter of Latin-1 and its neighbour.
        let has_chinese = line.windows(2).any(|pair| pair[0] > 0xa0 && pair[1] > 0xa0);
        let (_, has_gbk_errors) = GBK.decode_without_bom_handling(whole_gbk(line));
        has_chinese && !has_gbk_errors && str::from_utf8(whole_utf8(line)).is_err()
    }
}

/// Guesses whether a line is UTF-8, possibly damaged, rather than the Chinese encoding GBK.
///
/// Validation alone cannot tell, because GBK is often valid UTF-8 by accident. For example, the GBK bytes of "一" are
/// also the UTF-8 bytes of the Cyrillic letter "һ".
fn looks_like_utf8(line: &[u8]) -> bool {
    let as_utf8 = Utf8Reading::of(line);

    // GBK forms two-byte UTF-8 characters by accident, but rarely longer ones.
    if as_utf8.has_more_long_characters_than_errors() {
        return true;
    }

    // A byte that is rare in GBK is evidence for UTF-8, so a few errors are tolerated. Without one, be strict.
    if has_byte_rare_in_gbk(line) {
        as_utf8.is_mostly_valid()
    } else {
        as_utf8.is_flawless_western_text()
    }
}

/// Whether the line has a byte from 0x80 to 0xa0. Such bytes are frequent in Cyrillic or Greek UTF-8, whereas common
/// Chinese characters in GBK consist of higher bytes only.
fn has_byte_rare_in_gbk(line: &[u8]) -> bool {
    line.iter().any(|byte| (0x80..=0xa0).contains(byte))
}

/// What a line contains besides ASCII, if it is read as UTF-8.
struct Utf8Reading {
    non_ascii: Vec<char>,
    /// The number of byte sequences that are not valid UTF-8.
    errors: usize,
}

impl Utf8Reading {
    fn of(line: &[u8]) -> Self {
        let errors = line.utf8_chunks().filter(|chunk| !chunk.invalid().is_empty()).count();
        let characters = line.utf8_chunks().flat_map(|chunk| chunk.valid().chars());
        let non_ascii = characters.filter(|c| !c.is_ascii()).collect();
        Self { non_ascii, errors }
    }

    /// Whether characters of three or four bytes, such as "中" or an emoji, outnumber the errors.
    fn has_more_long_characters_than_errors(&self) -> bool {
        let long_characters = self.non_ascii.iter().filter(|c| c.len_utf8() > 2).count();
        long_characters > self.errors
    }

    /// Whether valid non-ASCII characters outnumber the errors by more than two to one.
    fn is_mostly_valid(&self) -> bool {
        self.non_ascii.len() > 2 * self.errors
    }

    /// Whether the line has no errors, and only characters from the Latin-1 range, as in "café".
    fn is_flawless_western_text(&self) -> bool {
        const LAST_LATIN_1_CHARACTER: char = 'ÿ';
        self.errors == 0 && self.non_ascii.iter().all(|c| *c <= LAST_LATIN_1_CHARACTER)
    }
}

/// Removes an incomplete UTF-8 character from the end.
fn whole_utf8(bytes: &[u8]) -> &[u8] {
    let end = bytes.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
    match str::from_utf8(end) {
        Err(error) if error.error_len().is_none() => &bytes[..bytes.len() - end.len()],
        _ => bytes,
    }
}

/// Removes an incomplete GBK character from the end. A low byte always ends a character, so the high bytes after the
/// last one must form pairs.
fn whole_gbk(bytes: &[u8]) -> &[u8] {
    let high_bytes = bytes.iter().rev().take_while(|byte| **byte > 0x80).count();
    &bytes[..bytes.len() - high_bytes % 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_is_cut_at_any_byte_decodes_to_its_start() {
        let text = "错误: 数据库连接失败\n目录\n第 3 行";
        for bytes in [text.as_bytes(), &GBK.encode(text).0] {
            for end in 0..bytes.len() {
                let decoded = Decoder::default().decode(&bytes[..end]);
                assert!(text.starts_with(&decoded), "{decoded}");
            }
            assert_eq!(Decoder::default().decode(bytes), text);
        }
    }

    #[test]
    fn each_line_has_its_own_encoding() {
        let bytes = [&GBK.encode("开始清算\n").0, "清算完成\ncafé\nошибка сети\n".as_bytes()].concat();
        assert_eq!(
            Decoder::default().decode(&bytes),
            "开始清算\n清算完成\ncafé\nошибка сети\n"
        );
    }

    #[test]
    fn the_locale_decides_a_line_that_is_valid_in_both_encodings() {
        let bytes = GBK.encode("目录").0;
        let environment = BTreeMap::from([("LANG".to_owned(), "zh_CN.gbk".to_owned())]);
        assert_eq!(Decoder::new(&environment).decode(&bytes), "目录");
        assert_eq!(Decoder::default().decode(&bytes), "Ŀ¼");
    }

    #[test]
    fn one_damaged_letter_does_not_turn_russian_into_chinese() {
        let bytes = ["ошибка сети".as_bytes(), b"\xd0x\n", "да\n".as_bytes()].concat();
        assert_eq!(Decoder::default().decode(&bytes), "ошибка сети\u{fffd}x\nда\n");
    }

    #[test]
    fn latin_1_and_damaged_utf8_are_not_taken_for_gbk() {
        let bytes = [b"M\xfcller\n", &"清算完".as_bytes()[..8], b"\n"].concat();
        assert_eq!(Decoder::default().decode(&bytes), "M\u{fffd}ller\n清算\u{fffd}\n");
    }
}
