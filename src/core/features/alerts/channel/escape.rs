//! Escapes users' text for a channel.
//!
//! Services interpret even plain text: most read mentions in angle brackets or after an `@`, and all of them turn URLs
//! into links and fetch previews.

use std::fmt::Write;

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::channel::notice::split_command;
use xcron_types::text::escaped;

/// Marks the place where text was truncated.
pub(super) const ELLIPSIS: &str = "…";

/// Escapes user-supplied text so that it cannot create mentions or links, as one line of at most `bytes_max` bytes.
pub(super) fn sanitized(text: &str, bytes_max: usize, kind: ChannelKind) -> String {
    let without_tabs = text.replace('\t', " ");
    // Line breaks and other control characters become visible escape sequences.
    let single_line = escaped(&without_tabs);

    let mut output = String::new();
    // Where to cut `output` if it gets too long: after the last character that leaves room for the ellipsis.
    let mut cut_at = 0;

    for c in single_line.chars() {
        push_escaped(&mut output, c, kind);

        if output.len() > bytes_max {
            output.truncate(cut_at);
            return output + ELLIPSIS;
        }
        if output.len() + ELLIPSIS.len() <= bytes_max {
            cut_at = output.len();
        }
    }
    output
}

/// Like [`sanitized`], but a command at the end of the line stays whole, and works when it is pasted.
pub(super) fn sanitized_line(line: &str, bytes_max: usize, kind: ChannelKind) -> String {
    let Some((words, command)) = split_command(line) else {
        return sanitized(line, bytes_max, kind);
    };

    let mut output = sanitized(words, bytes_max, kind);
    for c in escaped(command).chars() {
        push_escaped_for_shell(&mut output, c, kind);
    }
    output
}

/// Appends `c` to `output`, escaped if a channel of this `kind` could read it as part of a mention or a link.
fn push_escaped(output: &mut String, c: char, kind: ChannelKind) {
    match c {
        // A mail in plain text has neither mentions nor previews.
        _ if kind == ChannelKind::Email => output.push(c),
        // Look-alike characters keep the text readable, but form no mention.
        '<' => output.push('‹'),
        '>' => output.push('›'),
        '@' => output.push('＠'),
        '&' if kind == ChannelKind::Slack => output.push_str("&amp;"),
        // Backticks could end the code block that keeps Discord from reading the text as Markdown.
        '`' if kind == ChannelKind::Discord => output.push('ˋ'),
        // Break up URLs (`://`), bare host names (`www.`) and Markdown links (`](`).
        '/' if ends_with_ignore_case(output, ":/") => output.push_str(" /"),
        '.' if ends_with_ignore_case(output, "www") => output.push_str("[.]"),
        '(' if ends_with_ignore_case(output, "]") => output.push_str(" ("),
        _ => output.push(c),
    }
}

/// Like [`push_escaped`], but a shell reads the original character again. A command has users' text in single quotes,
/// unless that text is plain.
fn push_escaped_for_shell(output: &mut String, c: char, kind: ChannelKind) {
    match c {
        _ if kind == ChannelKind::Email => {}
        _ if matches!(c, '<' | '>' | '@') || (c == '`' && kind == ChannelKind::Discord) => {
            write!(output, r#"'"$(printf '\{:03o}')"'"#, u32::from(c)).expect("a string takes every text");
            return;
        }
        // A shell drops a pair of single quotes, both inside and outside of quoted text.
        '/' if ends_with_ignore_case(output, ":") => output.push_str("''"),
        '.' if ends_with_ignore_case(output, "www") => output.push_str("''"),
        '(' if ends_with_ignore_case(output, "]") => output.push_str("''"),
        _ => {}
    }
    push_escaped(output, c, kind);
}

fn ends_with_ignore_case(text: &str, suffix: &str) -> bool {
    let end = text.len().checked_sub(suffix.len()).and_then(|at| text.get(at..));
    end.is_some_and(|end| end.eq_ignore_ascii_case(suffix))
}
