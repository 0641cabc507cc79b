//! Turns successive tails of a job's output into a stream that has each line once.
//!
//! A live tail comes with the job's line count, which says exactly which lines are new. The final output has no count,
//! so it is aligned with the previous tail by its text.

use xcron_types::job_output::CUT_MARK;
use xcron_types::text::counted;

/// Marks a place where the job repeats its lines, so that two tails can be aligned in several ways.
const REPEATS_MARK: &str = "[repeated lines may be omitted]\n";

#[derive(Default)]
pub(super) struct NewLines {
    /// The newest tail, whose complete lines have all been returned.
    last_tail: Tail,
    /// How many lines the job had written up to the end of `last_tail`. `None` if that is unknown.
    line_count: Option<u64>,
}

#[derive(Default, PartialEq, Eq)]
struct Tail {
    is_start_cut_off: bool,
    /// The complete lines, each with its line feed.
    lines: Vec<String>,
    /// The text after the last line feed. It is held back, because a progress bar can still rewrite it.
    unfinished: String,
}

impl Tail {
    fn parse(output: &str) -> Self {
        let text = output.strip_prefix(CUT_MARK).unwrap_or(output);
        let mut lines: Vec<String> = text.split_inclusive('\n').map(str::to_owned).collect();
        let unfinished = lines.pop_if(|line| !line.ends_with('\n')).unwrap_or_default();

        Self {
            is_start_cut_off: output.starts_with(CUT_MARK),
            lines,
            unfinished,
        }
    }

    /// Appends the text after the tail's last line feed to `text`, as a line of its own.
    fn append_unfinished_line_to(&self, text: &mut String) {
        // A tail without any line feed is all one line. If the tail has lost its start, so has that line.
        let has_line_feed = !self.lines.is_empty();
        if self.is_start_cut_off && !has_line_feed {
            text.push_str(CUT_MARK);
        }

        if !self.unfinished.is_empty() {
            text.push_str(&self.unfinished);
            text.push('\n');
        }
    }

    /// The last `count` lines of the job, with a mark for those that the tail no longer has.
    fn last_lines(&self, count: u64) -> String {
        let kept = self.lines.len();
        let wanted = usize::try_from(count).unwrap_or(usize::MAX);
        let text = self.lines[kept.saturating_sub(wanted)..].concat();

        if wanted > kept {
            format!("[{} omitted]\n{text}", counted(count - kept as u64, "line"))
        } else if self.is_start_cut_off && kept == 1 && wanted == 1 {
            // A single line that fills the tail may have lost its start.
            format!("{CUT_MARK}{text}")
        } else {
            text
        }
    }

    /// Returns the lines that are new since `previous`. Both tails are the end of the same growing output, so they
    /// usually overlap: after the lines `a b c`, the tail `b c d` yields `d`.
    ///
    /// If lines may be missing, the result starts with a line that says so.
    fn lines_after(&self, previous: &Self) -> String {
        // An overlap is the number of this tail's first lines that are not new. The likeliest overlap comes first.
        let mut overlaps = self.possible_seen_line_counts(previous);
        let Some(best_overlap) = overlaps.next() else {
            // All lines are new. If this tail has lost its start, other lines may be missing before them.
            let may_have_gap = self.is_start_cut_off && !self.lines.is_empty();
            let mark = if may_have_gap { CUT_MARK } else { "" };
            return format!("{mark}{}", self.lines.concat());
        };

        // If the job repeats its lines, several overlaps fit, and new lines may be mistaken for old ones. That cannot
        // happen if this tail still has the output from its very beginning.
        let is_ambiguous = self.is_start_cut_off
            // A second overlap that is much shorter, such as one blank line, is probably a coincidence.
            && overlaps
                .next()
                .is_some_and(|second_best| is_at_least_half_as_long(second_best, best_overlap));
        let mark = if is_ambiguous { REPEATS_MARK } else { "" };
        format!("{mark}{}", self.lines[best_overlap..].concat())
    }

    /// Yields each count for which this tail's first lines end as `previous` does, the likeliest first.
    fn possible_seen_line_counts(&self, previous: &Self) -> impl Iterator<Item = usize> {
        let overlap_max = previous.lines.len().min(self.lines.len());
        // Usually this tail starts within the previous one, as `b c d` does after `a b c`.
        let starting_within = (1..=overlap_max).rev();
        // A job's final output can reach further back than its live tail, as `a b c d` does after `b c`.
        let starting_earlier = overlap_max + 1..=self.lines.len();

        starting_within.chain(starting_earlier).filter(move |&end| {
            let start = end.saturating_sub(overlap_max);
            start < end && previous.lines.ends_with(&self.lines[start..end])
        })
    }
}

/// Whether a second way to align two tails covers at least half as many lines as the best one. A much shorter match,
/// such as a single blank line, is probably a coincidence.
fn is_at_least_half_as_long(line_count: usize, best_line_count: usize) -> bool {
    line_count * 2 >= best_line_count
}

impl NewLines {
    /// Returns the complete lines of a live tail that were not returned before.
    pub(super) fn update(&mut self, output: &str, line_count: Option<u64>) -> String {
        let tail = Tail::parse(output);
        let new_lines = match (self.line_count, line_count) {
            // A delayed request has replaced a newer tail on the node.
            (Some(before), Some(now)) if now < before => return String::new(),
            (Some(before), Some(now)) => tail.last_lines(now - before),
            _ if tail == self.last_tail => String::new(),
            _ => tail.lines_after(&self.last_tail),
        };

        self.last_tail = tail;
        self.line_count = line_count;
        new_lines
    }

    /// Returns the output of an ended job that has not been printed yet, including an unfinished last line.
    ///
    /// `final_output` is the end of the job's output as the history has kept it, if it has. It usually overlaps with
    /// the lines that were printed while the job ran.
    pub(super) fn take_unprinted(&mut self, final_output: Option<&str>) -> String {
        let mut unprinted = String::new();
        if let Some(output) = final_output {
            let final_tail = Tail::parse(output);
            unprinted = final_tail.lines_after(&self.last_tail);
            self.last_tail = final_tail;
            // The job may yet resume. Its live output must then be aligned by its text too.
            self.line_count = None;
        }

        // The text after the last line feed was held back while the job could still add to it.
        self.last_tail.append_unfinished_line_to(&mut unprinted);
        unprinted
    }

    pub(super) fn unfinished(&self) -> &str {
        &self.last_tail.unfinished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(text: &str) -> String {
        format!("{CUT_MARK}{text}")
    }

    fn after(output: &str, line_count: u64) -> NewLines {
        let mut lines = NewLines::default();
        lines.update(output, Some(line_count));
        lines
    }

    #[test]
    fn identical_lines_are_told_apart_by_their_count() {
        let mut lines = after(&cut("a\na\na\n"), 7);
        assert_eq!(lines.update(&cut("a\na\na\n"), Some(7)), "");
        assert_eq!(lines.update(&cut("a\na\na\n"), Some(9)), "a\na\n");
    }

    #[test]
    fn a_gap_says_how_many_lines_it_has() {
        assert_eq!(
            after("1\n", 1).update(&cut("5\n6\n"), Some(6)),
            "[3 lines omitted]\n5\n6\n"
        );
    }

    #[test]
    fn an_older_tail_is_ignored() {
        let mut lines = after("1\n2\n", 2);
        assert_eq!(lines.update("1\n", Some(1)), "");
        assert_eq!(lines.update("1\n2\n3\n", Some(3)), "3\n");
    }

    #[test]
    fn a_progress_bar_is_printed_in_its_last_state() {
        let mut lines = after("start\n10%", 1);
        assert_eq!(lines.update("start\n100%\n5%", Some(2)), "100%\n");
        assert_eq!(lines.take_unprinted(None), "5%\n");
    }

    #[test]
    fn tails_without_a_count_are_aligned_by_their_text() {
        let mut lines = NewLines::default();
        assert_eq!(lines.update("1\n2\n", None), "1\n2\n");
        assert_eq!(lines.update(&cut("2\n3\n"), None), "3\n");
    }

    #[test]
    fn the_final_output_adds_only_what_is_new() {
        for output in [cut("3\n4\nerror"), cut("4\nerror\n"), "1\n2\n3\n4\nerror".to_owned()] {
            assert_eq!(
                after(&cut("3\n4\n"), 4).take_unprinted(Some(&output)),
                "error\n",
                "{output}"
            );
        }
        assert_eq!(after("a\na\n", 2).take_unprinted(Some("a\na\na\n")), "a\n");
    }

    #[test]
    fn a_gap_before_the_final_output_is_marked() {
        assert_eq!(after("1\n", 1).take_unprinted(Some(&cut("8\n9\n"))), cut("8\n9\n"));
        assert_eq!(
            after("1\n", 1).take_unprinted(Some(&cut("long line"))),
            cut("long line\n")
        );
        assert_eq!(
            after(&cut("a\na\n"), 9).take_unprinted(Some(&cut("a\na\n"))),
            REPEATS_MARK
        );
    }
}
