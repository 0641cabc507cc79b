//! Divides the lines of an export into parts that are sent with one request each.

use std::io::{BufRead, Read};

use anyhow::{Context, bail};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::core::export::{LINE_V1, ReadLine};
use crate::id::Namespace;

/// Longest line in bytes: a task with the largest body.
const LINE_BYTES_MAX: u64 = 128 << 10;
/// Most tasks and bytes of one part.
const TASKS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;

/// The parts of the input. After an invalid line nothing follows.
pub(super) struct Parts<R> {
    input: R,
    /// Number of the last line that was read.
    line: u64,
    /// The error behind the part that was returned last.
    error: Option<anyhow::Error>,
    is_over: bool,
}

/// Tasks that are created together.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) tasks: Vec<ImportedTask>,
    bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ImportedTask {
    pub(super) id: String,
    pub(super) namespace: String,
    /// A body for `POST /v1/tasks`.
    pub(super) definition: Box<str>,
    /// The body for its `/pause`, if it is paused.
    pub(super) pause: Option<Box<str>>,
    /// The body for its `/touch`, if its next due time was moved.
    pub(super) touch: Option<Box<str>>,
}

/// The id of a task, and its namespace.
#[derive(Deserialize)]
struct Named {
    id: String,
    #[serde(default = "default_namespace")]
    namespace: String,
}

/// A line has the namespace only if it is another one.
fn default_namespace() -> String {
    Namespace::default().to_string()
}

impl<R: BufRead> Parts<R> {
    pub(super) fn new(input: R) -> Self {
        Self {
            input,
            line: 0,
            error: None,
            is_over: false,
        }
    }

    /// The next pending task; `None` at the end of the input.
    fn task(&mut self) -> anyhow::Result<Option<ImportedTask>> {
        loop {
            self.line += 1;
            let number = self.line;
            let mut text = Vec::new();
            let mut input = self.input.by_ref().take(LINE_BYTES_MAX + 1);
            let read = input.read_until(b'\n', &mut text)?;
            if read == 0 {
                return Ok(None);
            }
            if read as u64 > LINE_BYTES_MAX {
                bail!("line {number} is longer than {LINE_BYTES_MAX} bytes: is it an export?");
            }
            if text.trim_ascii().is_empty() {
                continue;
            }
            let is_line = || format!("line {number} is no line of xcron export; those before it are imported");
            let line: ReadLine<'_> = serde_json::from_slice(&text).with_context(is_line)?;
            if line.v != LINE_V1 {
                bail!("line {number} has version {}: this release reads {LINE_V1}", line.v);
            }
            let Named { id, namespace } = serde_json::from_str(line.task.get()).with_context(is_line)?;
            if line.state.life == "pending" {
                let raw = |raw: &RawValue| raw.get().into();
                return Ok(Some(ImportedTask {
                    id,
                    namespace,
                    definition: raw(line.task),
                    pause: line.state.paused.map(raw),
                    touch: line.state.touched.map(raw),
                }));
            }
        }
    }
}

impl<R: BufRead> Iterator for Parts<R> {
    type Item = anyhow::Result<Part>;

    fn next(&mut self) -> Option<anyhow::Result<Part>> {
        if let Some(error) = self.error.take() {
            return Some(Err(error));
        }
        let mut part = Part::default();
        while !self.is_over && part.tasks.len() < TASKS_MAX && part.bytes < BYTES_MAX {
            match self.task() {
                Ok(Some(task)) => {
                    part.bytes += task.definition.len();
                    part.tasks.push(task);
                }
                Ok(None) => self.is_over = true,
                Err(error) => (self.is_over, self.error) = (true, Some(error)),
            }
        }
        if part.tasks.is_empty() {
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

    #[test]
    fn the_parts_have_every_pending_task_before_an_invalid_line() {
        let mut text: String = (0..TASKS_MAX + 2)
            .map(|n| line(&n.to_string(), r#""pending""#))
            .collect();
        text += &line("over", r#""finished""#);
        text += &line("held", r#""pending","paused":{"note":"n"},"touched":{"at":"x"}"#);
        text += "{\n";
        text += &line("behind", r#""pending""#);
        let mut parts = Parts::new(text.as_bytes());
        let sizes = [(); 2].map(|()| parts.next().expect("a part").expect("valid").tasks);
        assert_eq!(sizes.each_ref().map(Vec::len), [TASKS_MAX, 3]);
        let held = &sizes[1][2];
        assert_eq!(
            (held.touch.as_deref(), held.pause.as_deref()),
            (Some(r#"{"at":"x"}"#), Some(r#"{"note":"n"}"#))
        );
        let error = parts.next().expect("an error").expect_err("no line").to_string();
        assert!(
            error.starts_with(&format!("line {} is no line", TASKS_MAX + 5)),
            "{error}"
        );
        assert!(parts.next().is_none());
    }
}
