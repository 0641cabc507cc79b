//! Turns what a job has written for a terminal into bounded, plain text.

use std::borrow::Cow;

/// The first line of output whose start was cut off.
pub const CUT_MARK: &str = "[earlier output omitted]\n";

/// Removes colour codes and other terminal commands. Of a line that was redrawn with carriage returns, such as a
/// progress bar, only the last version remains. The number of line feeds does not change.
pub fn plain_text(output: &str) -> String {
    let mut plain = String::with_capacity(output.len());

    // Each line is parsed by itself, so that an unfinished escape sequence cannot swallow the lines after it.
    for line in output.split_inclusive('\n') {
        let content = line.trim_end_matches('\n');
        let stripped: String = anstream::adapter::strip_str(content).collect();
        let last_version = stripped.rsplit('\r').find(|version| !version.is_empty());

        plain.push_str(last_version.unwrap_or_default());
        plain.push_str(&line[content.len()..]);
    }
    plain
}

/// Returns the end of `output`, in at most `bytes_max` bytes. If the start is cut off, the [`CUT_MARK`] replaces it.
///
/// The cut is at the start of a line, because half of a secret could no longer be recognised and redacted. The only
/// exception is a last line that is too long by itself.
pub fn tail(output: &str, bytes_max: usize) -> Cow<'_, str> {
    if output.len() <= bytes_max {
        return Cow::Borrowed(output);
    }
    let Some(room) = bytes_max.checked_sub(CUT_MARK.len()) else {
        return Cow::Borrowed("");
    };

    let cut_at = output.ceil_char_boundary(output.len() - room);
    let (dropped, end) = output.split_at(cut_at);
    let is_cut_at_line_start = dropped.ends_with('\n');
    let kept = if is_cut_at_line_start {
        end
    } else {
        skip_partial_line(end)
    };
    Cow::Owned(format!("{CUT_MARK}{kept}"))
}

/// Removes the first line of `text`, unless nothing but whitespace would remain.
fn skip_partial_line(text: &str) -> &str {
    match text.split_once('\n') {
        Some((_, whole_lines)) if !whole_lines.trim().is_empty() => whole_lines,
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn colours_and_links_leave_their_text() {
        let output = "\x1b[1;31m错误\x1b(B\x1b[m:\t\x1b]8;;http://a\x07ledger\x1b]8;;\x07\r\n";
        assert_eq!(plain_text(output), "错误:\tledger\n");
    }

    #[test]
    fn a_progress_bar_leaves_its_last_state() {
        assert_eq!(plain_text("10%\r\x1b[K50%\r\x1b[K"), "50%");
    }

    #[test]
    fn an_unfinished_escape_hides_no_later_line() {
        assert_eq!(plain_text("a\x1b]0;title\nFATAL\n"), "a\nFATAL\n");
    }

    #[test]
    fn a_cut_drops_the_partial_line() {
        let output = format!("{}secret\nlast\n", "x".repeat(100));
        assert_eq!(tail(&output, CUT_MARK.len() + 9), format!("{CUT_MARK}last\n"));
    }

    proptest! {
        #[test]
        fn plain_text_keeps_the_line_count(output in "[\x1b\\[\\]0m;\r\n账]{0,40}") {
            prop_assert_eq!(plain_text(&output).matches('\n').count(), output.matches('\n').count());
        }

        #[test]
        fn a_tail_is_a_bounded_suffix(output in "[a账\n]{0,80}", bytes_max in 0..100_usize) {
            let kept = tail(&output, bytes_max);
            prop_assert!(kept.len() <= bytes_max);
            prop_assert!(output.ends_with(kept.trim_start_matches(CUT_MARK)));
        }
    }
}
