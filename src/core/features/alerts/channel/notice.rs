//! Shortens a notice about incidents until it fits a service's size limit.
//!
//! Quotes go first, then explanations, then the commands for single tasks, and names last. The summary always stays,
//! because it has the totals and the commands that repair everything.

use xcron_types::text::counted;

/// Begins the line with the ids of the tasks for which an incident's headline has no room.
pub(crate) const FURTHER_TASKS_PREFIX: &str = "Also: ";
/// Prefix for each quoted line of a response or job output, so that the line cannot be mistaken for xcron's own text.
pub(super) const QUOTE_PREFIX: &str = "| ";

/// Splits a line such as `Run: xcron task resume a` before its command. `None` if the line has no command.
pub(super) fn split_command(line: &str) -> Option<(&str, &str)> {
    if line.starts_with(QUOTE_PREFIX) {
        return None;
    }
    let colon = line.find(": xcron ")?;
    Some(line.split_at(colon + ": ".len()))
}

/// The escaped lines of one incident.
pub(super) struct Paragraph {
    pub(super) headline: String,
    pub(super) further_tasks: Vec<String>,
    pub(super) details: Vec<String>,
}

/// The paragraphs of a notice, the most important first, and the counts of what has been dropped.
struct Body {
    paragraphs: Vec<Paragraph>,
    dropped_tasks: u64,
    dropped_incidents: u64,
}

/// Joins as much of the paragraphs as fits into `bytes_max`. Each paragraph begins with an empty line.
pub(super) fn fit(paragraphs: Vec<Paragraph>, bytes_max: usize) -> String {
    let mut body = Body {
        paragraphs,
        dropped_tasks: 0,
        dropped_incidents: 0,
    };
    loop {
        let text = body.text();
        if text.len() <= bytes_max || !body.shorten() {
            return text;
        }
    }
}

impl Body {
    fn text(&self) -> String {
        let mut lines = vec![String::new()];
        for paragraph in &self.paragraphs {
            lines.push(format!("\n{}", paragraph.headline));
            if !paragraph.further_tasks.is_empty() {
                lines.push(format!("{FURTHER_TASKS_PREFIX}{}", paragraph.further_tasks.join(", ")));
            }
            lines.extend(paragraph.details.iter().cloned());
        }

        for (count, noun) in [
            (self.dropped_tasks, "more task"),
            (self.dropped_incidents, "more incident"),
        ] {
            if count > 0 {
                lines.push(format!("\nNot shown: {}", counted(count, noun)));
            }
        }
        lines.join("\n")
    }

    /// Drops the least useful line or name. Returns false if nothing is left.
    fn shorten(&mut self) -> bool {
        let has_dropped_detail = self.drop_last_detail(|line| line.starts_with(QUOTE_PREFIX))
            || self.drop_last_detail(|line| split_command(line).is_none())
            || self.drop_last_detail(|_| true);
        if has_dropped_detail {
            return true;
        }

        // An incident's headline is worth more than a further name in another incident.
        let mut from_the_end = self.paragraphs.iter_mut().rev();
        if from_the_end.any(|paragraph| paragraph.further_tasks.pop().is_some()) {
            self.dropped_tasks += 1;
            return true;
        }

        if self.paragraphs.pop().is_none() {
            return false;
        }
        // Only headlines are left, and each of them counts its own further tasks.
        self.dropped_tasks = 0;
        self.dropped_incidents += 1;
        true
    }

    fn drop_last_detail(&mut self, may_drop: fn(&String) -> bool) -> bool {
        for paragraph in self.paragraphs.iter_mut().rev() {
            if let Some(index) = paragraph.details.iter().rposition(may_drop) {
                paragraph.details.remove(index);
                return true;
            }
        }
        false
    }
}
