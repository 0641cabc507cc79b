//! Divides the lines of an export into parts that are sent with one request each.

use std::io::BufRead;

use anyhow::Context;

use crate::import::ledgers::NamedLedger;
use crate::import::lines::{Line, Lines, invalid};
use crate::import::named::Named;
use crate::import::requests::TaskLine;
use xcron_core::directory::resource::RESOURCES;
use xcron_core::export::{FlowLine, ImportPlan, MoveLine, NamedLine, QuotaLine, ReadLine};
use xcron_types::json::{JsonMembers, RawJson};

/// Most lines and bytes of one part.
const LINES_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;

/// The parts of the input. After an invalid line nothing follows.
pub(super) struct Parts<R> {
    lines: Lines<R>,
    /// The error behind the part that was returned last.
    error: Option<anyhow::Error>,
    is_over: bool,
}

/// What is imported together.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) flows: Vec<(FlowLine, Option<String>)>,
    pub(super) quotas: Vec<QuotaLine>,
    pub(super) moves: Vec<MoveLine>,
    pub(super) named: Vec<Named>,
    pub(super) tasks: Vec<TaskLine>,
    /// The names of the tasks whose lines only count their unfinished runs and open failures.
    pub(super) with_only_counts: Vec<String>,
    /// The names of the tasks whose lines lack some of their open failures.
    pub(super) with_unlisted_failures: Vec<String>,
    pub(super) ledgers: Vec<NamedLedger>,
    lines: usize,
    bytes: usize,
}

impl<R: BufRead> Parts<R> {
    pub(super) fn new(input: R) -> Self {
        Self {
            lines: Lines::new(input),
            error: None,
            is_over: false,
        }
    }

    /// Adds the next line to the part. `false` at the end of the input.
    fn add_line(&mut self, part: &mut Part) -> anyhow::Result<bool> {
        let Some(line) = self.lines.read()? else {
            return Ok(false);
        };
        let (is_task, Line { number, text, envelope }) = (line.is_task(), line);
        let is_line = || invalid(number);
        if is_task {
            let line = ReadLine::from_json(&text).with_context(is_line)?;
            if !line.state.has_known_life() {
                return Err(anyhow::anyhow!("`state.life` must be pending or finished").context(is_line()));
            }
            let plan = ImportPlan::of(&line).with_context(is_line)?;
            if plan.has_only_counts {
                part.with_only_counts.push(plan.name());
            }
            if line.state.unlisted_failures > 0 {
                part.with_unlisted_failures.push(plan.name());
            }
            if line.task.get().contains(r#""ledger""#)
                && JsonMembers::parse(line.task.get().as_bytes())?.get("ledger").is_some()
            {
                let ledger = serde_json::from_str(line.task.get()).with_context(is_line)?;
                part.ledgers.push(NamedLedger {
                    task_name: plan.name(),
                    ledger,
                    has_task: plan.is_imported,
                });
            }
            if plan.is_imported {
                let text = str::from_utf8(&text).with_context(is_line)?.to_owned();
                part.tasks.push(TaskLine { plan, text });
            }
        } else {
            let members = JsonMembers::parse(&text)?;
            let owner: Option<String> =
                serde_json::from_str(members.get("owner").map_or("null", |json| json.get())).with_context(is_line)?;
            let named = RESOURCES
                .iter()
                .find_map(|kind| Some((kind, members.get(kind.word).filter(|json| json.get() != "null")?)));
            part.quotas.extend(envelope.quota);
            part.moves.extend(envelope.moved);
            if let Some(flow) = envelope.flow {
                part.flows.push((flow, owner));
            } else if let Some((kind, json)) = named {
                let mut line: NamedLine<RawJson> = serde_json::from_str(json.get())?;
                line.definition = (kind.extract)(line.definition.as_str())?;
                part.named.push(Named { kind, line, owner });
            }
        }
        (part.lines, part.bytes) = (part.lines + 1, part.bytes + text.len());
        Ok(true)
    }
}

impl<R: BufRead> Iterator for Parts<R> {
    type Item = anyhow::Result<Part>;

    fn next(&mut self) -> Option<anyhow::Result<Part>> {
        let mut part = Part::default();
        while !self.is_over && part.lines < LINES_MAX && part.bytes < BYTES_MAX {
            match self.add_line(&mut part) {
                Ok(has_more) => self.is_over = !has_more,
                Err(error) => (self.is_over, self.error) = (true, Some(error)),
            }
        }
        if part.lines == 0 {
            return self.error.take().map(Err);
        }
        Some(Ok(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(id: &str, state: &str) -> String {
        format!("{{\"v\":1,\"task\":{{\"id\":\"{id}\"}},\"state\":{{\"life\":{state}}}}}\n")
    }

    fn parts(text: &[u8]) -> Vec<anyhow::Result<Part>> {
        Parts::new(text).collect()
    }

    #[test]
    fn the_parts_have_every_pending_task_before_an_invalid_line() {
        let mut text: String = (0..LINES_MAX + 2)
            .map(|n| line(&n.to_string(), r#""pending""#))
            .collect();
        text += &line("over", r#""finished""#);
        text += &line("held", r#""pending","paused":{"note":"n"}"#);
        text += "{\n";
        text += &line("behind", r#""pending""#);
        let mut parts = parts(text.as_bytes()).into_iter();
        let sizes = [(); 2].map(|()| parts.next().expect("a part").expect("valid").tasks);
        assert_eq!(sizes.each_ref().map(Vec::len), [LINES_MAX, 3]);
        assert_eq!(sizes[1][2].plan.id, "held");
        let error = parts.next().expect("an error").expect_err("no line").to_string();
        assert!(
            error.starts_with(&format!("line {} is not valid", LINES_MAX + 5)),
            "{error}"
        );
        assert!(parts.next().is_none());
    }

    #[test]
    fn a_body_with_line_breaks_is_read_from_an_export_of_the_first_release() {
        let task = "{\"id\":\"a\",\"callback\":{\"body\":{\n \"a\": {\"b\":{}}\n\n}}}";
        let text = line("a", r#""pending""#).replace(r#"{"id":"a"}"#, task) + &line("b", r#""pending""#);
        let tasks = parts(text.as_bytes()).remove(0).expect("valid").tasks;
        assert_eq!(tasks.len(), 2);
        assert!(tasks[0].text.contains(task), "{}", tasks[0].text);
    }

    #[test]
    fn a_task_of_an_unknown_life_is_not_skipped() {
        let error = parts(line("a", r#""Pending""#).as_bytes())
            .remove(0)
            .expect_err("refused");
        assert!(format!("{error:#}").contains("state.life"), "{error:#}");
    }

    #[test]
    fn a_file_that_was_saved_on_windows_is_read() {
        let clean = line("a", r#""pending""#) + &line("b", r#""pending""#);
        let tasks = |text: &str| -> Vec<ImportPlan> {
            let part = parts(text.as_bytes()).remove(0).expect("valid");
            part.tasks.into_iter().map(|task| task.plan).collect()
        };
        let saved = format!("\u{feff}{}", clean.replace('\n', "\r\n\r\n").trim_end());
        assert_eq!(tasks(&saved), tasks(&clean));
    }
}
