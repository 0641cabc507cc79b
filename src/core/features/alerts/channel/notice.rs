//! Shortens a notice about incidents until it fits a service's size limit.
//!
//! Long lists of known tasks go first, then quotes, explanations, the commands for single tasks, and names. The names
//! of new tasks go last. The summary always stays, because it has the totals and the commands that repair everything.

use xcron_types::text::counted;

/// Begins the line with the ids of the tasks for which an incident's headline has no room.
pub(crate) const FURTHER_TASKS_PREFIX: &str = "Also: ";
/// Begins the line with the ids of the tasks that have begun to fail since the previous notice.
pub(crate) const NEW_TASKS_PREFIX: &str = "Newly affected: ";
/// The last item of a list of ids that is incomplete.
pub(crate) const LIST_IS_CUT: &str = "…";
/// So many known tasks of an incident are worth more than its details.
const FURTHER_TASKS_KEPT: usize = 10;
/// So many new tasks are in an incident's headline.
const NEW_TASKS_KEPT: usize = 3;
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
    pub(super) new_tasks: Vec<String>,
    pub(super) further_tasks: Vec<String>,
    pub(super) details: Vec<String>,
}

/// The paragraphs of a notice, the most important first, and the counts of what has been dropped.
struct Body {
    paragraphs: Vec<Paragraph>,
    dropped_tasks: u64,
    dropped_incidents: u64,
    /// Whether some tasks were left out before, so that more than `dropped_tasks` are missing.
    has_cut_list: bool,
}

/// Joins as much of the paragraphs as fits into `bytes_max`. Each paragraph begins with an empty line.
pub(super) fn fit(paragraphs: Vec<Paragraph>, bytes_max: usize) -> String {
    let mut ids = paragraphs
        .iter()
        .flat_map(|paragraph| paragraph.new_tasks.iter().chain(&paragraph.further_tasks));
    let mut body = Body {
        has_cut_list: ids.any(|id| id == LIST_IS_CUT),
        paragraphs,
        dropped_tasks: 0,
        dropped_incidents: 0,
    };
    loop {
        let text = body.text();
        if text.len() <= bytes_max || !body.shorten(bytes_max) {
            return text;
        }
    }
}

impl Body {
    fn text(&self) -> String {
        let mut lines = vec![String::new()];
        for paragraph in &self.paragraphs {
            lines.push(format!("\n{}", paragraph.headline));
            for (prefix, ids) in [
                (NEW_TASKS_PREFIX, &paragraph.new_tasks),
                (FURTHER_TASKS_PREFIX, &paragraph.further_tasks),
            ] {
                if !ids.is_empty() {
                    lines.push(format!("{prefix}{}", ids.join(", ")));
                }
            }
            lines.extend(paragraph.details.iter().cloned());
        }

        if self.dropped_tasks > 0 {
            let is_exact = !self.has_cut_list && self.dropped_incidents == 0;
            let at_least = if is_exact { "" } else { "at least " };
            lines.push(format!(
                "\nNot shown: {at_least}{}",
                counted(self.dropped_tasks, "more task")
            ));
        }
        if self.dropped_incidents > 0 {
            lines.push(format!(
                "\nNot shown: {}",
                counted(self.dropped_incidents, "more incident")
            ));
        }
        lines.join("\n")
    }

    /// Drops the least useful line or name. Returns false if nothing is left.
    fn shorten(&mut self, bytes_max: usize) -> bool {
        // New names may push other incidents out of the message, but leave a quarter of it to headlines.
        let new_ids = self.paragraphs.iter().flat_map(|paragraph| &paragraph.new_tasks);
        let new_id_bytes: usize = new_ids.map(|id| id.len() + ", ".len()).sum();
        let may_drop_new_task = 4 * new_id_bytes > 3 * bytes_max || self.paragraphs.len() == 1;

        self.drop_last_id(|paragraph| &mut paragraph.further_tasks, FURTHER_TASKS_KEPT)
            || self.drop_last_detail(|line| line.starts_with(QUOTE_PREFIX))
            || self.drop_last_detail(|line| split_command(line).is_none())
            || self.drop_last_detail(|_| true)
            || self.drop_last_id(|paragraph| &mut paragraph.further_tasks, 0)
            || (may_drop_new_task && self.drop_last_id(|paragraph| &mut paragraph.new_tasks, NEW_TASKS_KEPT))
            || self.drop_last_incident()
    }

    /// Shortens the last `list` that has more than `kept` ids.
    fn drop_last_id(&mut self, list: fn(&mut Paragraph) -> &mut Vec<String>, kept: usize) -> bool {
        let Some(ids) = self.paragraphs.iter_mut().map(list).rfind(|ids| ids.len() > kept) else {
            return false;
        };
        if ids.pop().is_some_and(|id| id != LIST_IS_CUT) {
            self.dropped_tasks += 1;
        }
        true
    }

    fn drop_last_incident(&mut self) -> bool {
        let has_dropped = self.paragraphs.pop().is_some();
        self.dropped_incidents += u64::from(has_dropped);
        has_dropped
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
