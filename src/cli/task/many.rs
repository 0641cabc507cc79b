//! The tasks that a command is for: one by its id, or all that match. For many tasks it shows what would be done, asks, and then
//! follows the operation of the node.

use std::io::{self, BufRead, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::ArgGroup;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::bench::{counted, thousands};
use crate::cli::online::Api;
use crate::cli::output::text;
use crate::cli::{complain, print, terminal};

/// How often the operation is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("which tasks").required(true).multiple(true).args(["id", "labels", "prefix", "status"])))]
pub(super) struct Chosen {
    /// The task; or name all that match with --label, --prefix and --status
    #[arg(conflicts_with_all = ["labels", "prefix", "status"])]
    id: Option<String>,
    /// All tasks with this label, such as team=billing; may be repeated
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<String>,
    /// All tasks whose ids begin like this
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// All `pending`, `paused` or `finished` tasks
    #[arg(long)]
    status: Option<String>,
    /// Do not ask before many tasks are changed
    #[arg(long, conflicts_with = "id")]
    yes: bool,
}

/// The answer to a dry run.
#[derive(Deserialize)]
struct Preview {
    count: u64,
    more: bool,
    samples: Vec<String>,
    confirm: String,
}

#[derive(Deserialize)]
struct Operation {
    id: String,
    status: String,
    done: u64,
    refused: u64,
    errors: Vec<Value>,
    reason: Option<String>,
}

impl Chosen {
    /// The only task. If many are meant, does the action to them and returns `None`.
    pub(super) async fn one(self, api: &Api, action: &str) -> anyhow::Result<Option<String>> {
        self.one_or_all(api, action, &Value::Null).await
    }

    /// The same with further fields of the action.
    pub(super) async fn one_or_all(self, api: &Api, action: &str, fields: &Value) -> anyhow::Result<Option<String>> {
        match &self.id {
            Some(_) => Ok(self.id),
            None => self.all(api, action, fields).await.map(|()| None),
        }
    }

    fn filter(&self, action: &str) -> Value {
        // The others cannot be paused, or need not be resumed.
        let status = self.status.as_deref().or(match action {
            "pause" => Some("pending"),
            "resume" => Some("paused"),
            _ => None,
        });
        let mut filter = serde_json::Map::new();
        if !self.labels.is_empty() {
            filter.insert("label".to_owned(), json!(self.labels));
        }
        filter.extend(self.prefix.iter().map(|prefix| ("id_prefix".to_owned(), json!(prefix))));
        filter.extend(status.map(|status| ("status".to_owned(), json!(status))));
        filter.into()
    }

    async fn all(&self, api: &Api, action: &str, fields: &Value) -> anyhow::Result<()> {
        let (path, filter) = ("/v1/tasks:bulk", self.filter(action));
        let order = json!({ "filter": filter, "action": action, "dry_run": true });
        let answer = api.send(Method::POST, path, order.to_string()).await?;
        let preview: Preview = serde_json::from_slice(&answer).context("the answer is not that of a dry run")?;
        if preview.count == 0 && !preview.more {
            print("no task matches\n")?;
            return Ok(());
        }
        if !self.yes && !is_wanted(&question(action, &preview))? {
            bail!("nothing was done");
        }
        let mut order = json!({ "filter": filter, "action": action, "confirm": preview.confirm });
        for (name, value) in fields.as_object().into_iter().flatten() {
            order[name] = value.clone();
        }
        let answer = api.send(Method::POST, path, order.to_string()).await?;
        let operation = follow(api, serde_json::from_slice(&answer)?).await?;
        for error in &operation.errors {
            complain(&format!("{}: {}", text(&error["id"]), text(&error["detail"])));
        }
        let refused = match operation.refused {
            0 => String::new(),
            refused => format!(", {} refused", thousands(refused)),
        };
        print(&format!(
            "{action}: {} done{refused}\n",
            counted(operation.done, "task")
        ))?;
        if operation.status != "done" {
            let reason = operation.reason.unwrap_or_default();
            bail!(
                "the operation ended before the last task ({}): {reason}",
                operation.status
            );
        }
        Ok(())
    }
}

fn question(action: &str, preview: &Preview) -> String {
    let least = if preview.more { "at least " } else { "" };
    let samples = preview.samples.join(", ");
    let further = if preview.count > preview.samples.len() as u64 {
        ", ..."
    } else {
        ""
    };
    format!(
        "{action} {least}{} ({samples}{further})? [y/N] ",
        counted(preview.count, "task")
    )
}

/// Asks on the terminal.
fn is_wanted(question: &str) -> anyhow::Result<bool> {
    if !io::stdin().is_terminal() {
        bail!("{question}\nthere is no terminal to answer on: give --yes");
    }
    let mut stderr = terminal::errors();
    write!(stderr, "{question}")?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Waits for the end of the operation.
async fn follow(api: &Api, mut operation: Operation) -> anyhow::Result<Operation> {
    while operation.status == "running" {
        tokio::time::sleep(POLL_INTERVAL).await;
        let answer = api.get(&format!("/v1/operations/{}", operation.id)).await;
        let answer =
            answer.context("the operation cannot be followed: it ends if its node does; the same command goes on")?;
        operation = serde_json::from_slice(&answer)?;
        terminal::progress(&counted(operation.done, "task"));
    }
    terminal::progress("");
    Ok(operation)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        chosen: Chosen,
    }

    #[test]
    fn one_task_or_all_that_match() {
        let parse = |words: &str| Cli::try_parse_from(["x"].into_iter().chain(words.split_whitespace()));
        let chosen = parse("--label a=b --label c=d --status pending").expect("right").chosen;
        assert_eq!(
            chosen.filter("delete"),
            json!({"label": ["a=b", "c=d"], "status": "pending"})
        );
        let chosen = parse("--label a=b").expect("right").chosen;
        let status = ["pause", "resume", "delete"].map(|action| chosen.filter(action)["status"].clone());
        assert_eq!(status, [json!("pending"), json!("paused"), Value::Null]);
        assert_eq!(parse("t-1").expect("right").chosen.id.as_deref(), Some("t-1"));
        for wrong in ["", "--yes", "t-1 --label a=b", "t-1 --yes"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_question_says_how_many() {
        let preview = Preview {
            count: 41_200,
            more: true,
            samples: vec!["a".to_owned(), "b".to_owned()],
            confirm: String::new(),
        };
        assert_eq!(
            question("pause", &preview),
            "pause at least 41,200 tasks (a, b, ...)? [y/N] "
        );
    }
}
