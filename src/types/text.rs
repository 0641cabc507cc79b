//! Escapes and formats users' text, so that a terminal, a log or a shell cannot interpret it as commands.

use std::borrow::Cow;
use std::fmt::Write;

/// The control characters that JSON allows between its tokens, and nowhere else.
pub const JSON_BLANKS: [char; 3] = ['\t', '\n', '\r'];

/// Whether a character is a command to whatever displays it: C0, DEL and C1, the separators of lines and paragraphs, and those with
/// Unicode's property `Bidi_Control`.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text on one line, with an escape for each [control character](is_control). The escapes are valid in strings of JSON and YAML.
pub fn escaped(text: &str) -> Cow<'_, str> {
    escaped_except(text, &[])
}

/// Like [`escaped`], but leaves the characters in `kept` unescaped.
pub fn escaped_except<'t>(text: &'t str, kept: &[char]) -> Cow<'t, str> {
    let needs_escape = |c: char| is_control(c) && !kept.contains(&c);
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            _ if !needs_escape(c) => escaped.push(c),
            '\t' => escaped.push_str(r"\t"),
            '\n' => escaped.push_str(r"\n"),
            '\r' => escaped.push_str(r"\r"),
            _ => write!(escaped, "\\u{:04x}", u32::from(c)).expect("a string takes every text"),
        }
    }
    Cow::Owned(escaped)
}

/// Rewrites JSON on one line and escapes its [control characters](is_control), without changing its value.
pub fn escaped_json(json: &str) -> String {
    escaped_except(json, &JSON_BLANKS).replace(JSON_BLANKS, " ")
}

/// Quotes text as one POSIX shell word that contains no raw [control character](is_control). A zero byte cannot be
/// represented.
///
/// Ordinary text is put in single quotes. Text with control characters becomes `"$(printf %b '...')"` with escapes.
/// Some shells still lack the simpler `$'...'`, so that is used only as a last resort, for trailing line feeds.
pub fn shell_word(text: &str) -> String {
    if !text.contains(is_control) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }

    let body = text.trim_end_matches('\n');
    let mut word = String::from("\"$(printf %b '");
    for c in body.chars() {
        push_printf_escaped(&mut word, c);
    }
    word.push_str("')\"");

    // `$(...)` drops trailing line feeds, so only `$'\n'` can express them.
    let trailing_line_feeds = text.len() - body.len();
    word + &r"$'\n'".repeat(trailing_line_feeds)
}

/// Appends `c` to a single-quoted argument of `printf %b`, with an escape if it needs one.
fn push_printf_escaped(argument: &mut String, c: char) {
    // `'` would end the argument, and an interactive bash may treat `!` as a history expansion.
    let needs_octal_escape = is_control(c) || matches!(c, '\'' | '!');

    if c == '\\' {
        argument.push_str(r"\\");
    } else if needs_octal_escape {
        for byte in c.encode_utf8(&mut [0; 4]).bytes() {
            write!(argument, "\\0{byte:03o}").expect("a string takes every text");
        }
    } else {
        argument.push(c);
    }
}

/// Returns the last line that is not blank, which is usually where a command prints why it failed.
pub fn last_line(output: &str) -> &str {
    output.trim_end().rsplit(['\n', '\r']).next().unwrap_or_default()
}

/// Replaces full-width forms and Unicode spaces with ASCII, and drops invisible characters. Input methods and word
/// processors insert these.
pub fn plain(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let ascii = |c: char| match c {
        '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}' => None,
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0),
        c if c.is_whitespace() && !c.is_ascii() => Some(' '),
        c => Some(c),
    };
    text.chars().filter_map(ascii).collect()
}

/// Formats a count with its noun: `1 task`, `2,000 tasks`.
pub fn counted(count: u64, what: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {what}{plural}", thousands(count))
}

/// Formats a number with thousands separators, such as `1,234,567`.
pub fn thousands(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    #[test]
    fn control_and_direction_characters_are_escaped_and_no_others() {
        assert_eq!(
            escaped("a\t\r\n\0\u{1b}[2J\u{7f}\u{9b}\u{61c}\u{200f}\u{2028}\u{202e}\u{2069}"),
            r"a\t\r\n\u0000\u001b[2J\u007f\u009b\u061c\u200f\u2028\u202e\u2069"
        );
        let plain = "zürich 料金 שלום 👩\u{200d}💻 \"a\\b\"";
        assert_eq!(escaped(plain), plain);
    }

    #[test]
    fn a_word_of_a_shell_has_octal_escapes() {
        assert_eq!(shell_word("it's"), r"'it'\''s'");
        assert_eq!(
            shell_word("\u{1b}1\u{9b}'\\!\n"),
            r#""$(printf %b '\00331\0302\0233\0047\\\0041')"$'\n'"#
        );
    }

    proptest! {
        #[test]
        fn escaped_json_means_the_same(name in "[\\x00-\\xa0\u{2020}-\u{2070}]{0,20}", text in "[\\\\\"\\x7f-\\xa0u\u{202e}]{0,20}") {
            let value = serde_json::json!({ name: [text] });
            let json = escaped_json(&format!("\t{value:#}\r\n"));
            prop_assert!(!json.contains(is_control), "{}", json);
            prop_assert_eq!(serde_json::from_str::<Value>(&json).expect("JSON"), value);
        }
    }

    #[test]
    fn the_last_line_is_not_blank() {
        assert_eq!(["", "a\r\n10%\rFATAL\r\n\n"].map(super::last_line), ["", "FATAL"]);
    }
}
