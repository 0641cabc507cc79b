//! `xcron task list`: the tasks of the cluster, page by page.

use anyhow::Context;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::cli::complain;
use crate::cli::exit::{CliError, Exit};
use crate::cli::online::Api;
use crate::cli::output::{Column, Listing, Show, text};

/// Most tasks on a page of the API.
const PAGE_TASKS_MAX: usize = 1_000;

#[derive(Debug, clap::Args)]
pub(super) struct List {
    /// Only `pending`, `paused` or `finished` tasks
    #[arg(long)]
    status: Option<String>,
    /// Only tasks whose ids begin like this
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Only tasks with this label, such as team=billing; may be repeated
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<String>,
    /// Only `periodic` or `one_shot` tasks
    #[arg(long)]
    kind: Option<String>,
    /// Only tasks that call this scheme, host and port
    #[arg(long, value_name = "URL")]
    target: Option<String>,
    /// Only tasks of this flow
    #[arg(long, value_name = "NAME")]
    flow: Option<String>,
    /// In the order of the next due times, the soonest first
    #[arg(long)]
    due: bool,
    /// Most tasks that are shown
    #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// A page of `GET /v1/tasks`.
#[derive(Deserialize)]
struct Page {
    tasks: Vec<Box<RawValue>>,
    next_page_token: Option<String>,
    #[serde(default)]
    incomplete: Vec<Value>,
}

/// How tasks are listed.
const TASKS: Listing = Listing {
    columns: &[
        Column::new("id", |task| text(&task["id"])),
        Column::new("status", status),
        Column::new("schedule", |task| when(&task["schedule"])),
        Column::new("next due", |task| text(&task["next_due_at"])),
        Column::new("delivered", |task| text(&task["counts"]["delivered"])),
        Column::new("failed", |task| text(&task["counts"]["failed"])),
        Column::new("skipped", |task| text(&task["counts"]["skipped"])),
        Column::new("callback", |task| text(&task["callback"]["url"])),
        Column::wide("name", |task| text(&task["name"])),
        Column::wide("labels", |task| text(&task["labels"])),
        Column::wide("revision", |task| text(&task["revision"])),
        Column::wide("created", |task| text(&task["created_at"])),
    ],
    id: "id",
    if_empty: "no tasks",
};

impl List {
    pub(super) async fn run(&self, api: &Api, show: Show) -> anyhow::Result<()> {
        let (mut tasks, mut token, mut missing) = (Vec::new(), None, 0);
        let limit = self.limit as usize;
        loop {
            let path = format!("/v1/tasks?{}", self.query(limit - tasks.len(), token.as_deref()));
            let page: Page = serde_json::from_slice(&api.get(&path).await?)
                .context("the answer is not that of /v1/tasks: is it a node of another release?")?;
            tasks.extend(page.tasks);
            missing += page.incomplete.len();
            token = page.next_page_token;
            if token.is_none() || tasks.len() >= limit {
                break;
            }
        }
        show.list(&tasks, &TASKS)?;
        if token.is_some() {
            complain("there are more: --limit COUNT shows them");
        }
        if missing > 0 {
            let text = format!("the tasks of {missing} groups are missing");
            let complaint = CliError::new(Exit::Unavailable, text);
            return Err(complaint.next("'xcron cluster status' says what is wrong").into());
        }
        Ok(())
    }

    fn query(&self, size: usize, token: Option<&str>) -> String {
        let mut query = ::url::form_urlencoded::Serializer::new(String::new());
        query.append_pair("page_size", &size.min(PAGE_TASKS_MAX).to_string());
        query.extend_pairs(self.labels.iter().map(|label| ("label", label)));
        let order = self.due.then_some("due");
        let (status, prefix) = (self.status.as_deref(), self.prefix.as_deref());
        for (name, value) in [
            ("status", status),
            ("id_prefix", prefix),
            ("kind", self.kind.as_deref()),
            ("target", self.target.as_deref()),
            ("flow", self.flow.as_deref()),
            ("order", order),
            ("page_token", token),
        ] {
            query.extend_pairs(value.map(|value| (name, value)));
        }
        query.finish()
    }
}

fn status(task: &Value) -> String {
    if task["paused"].is_null() {
        text(&task["status"])
    } else {
        "paused".to_owned()
    }
}

/// A schedule in one cell.
fn when(schedule: &Value) -> String {
    let interval = |field| match &schedule[field] {
        Value::Null => String::new(),
        interval => format!("{field} {}", text(interval)),
    };
    let (every, after) = (interval("every"), interval("after"));
    let parts = [&schedule["cron"], &schedule["timezone"], &schedule["at"]].map(text);
    let listed = schedule["any"].as_array().into_iter().flatten().map(when);
    let listed = listed.collect::<Vec<_>>().join("; ");
    let parts = parts
        .into_iter()
        .chain([every, after, listed])
        .filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_shows_what_a_task_waits_for() {
        let task = json!({"id": "clearing", "status": "pending", "schedule": {"cron": "@daily", "timezone": "UTC"},
            "next_due_at": "2027-01-01T00:00:00.000Z", "counts": {"delivered": 7}, "paused": {}, "callback": {"url": "http://h/"}});
        let columns = TASKS.columns.iter().filter(|column| !column.is_wide);
        let cells: Vec<String> = columns.map(|column| (column.cell)(&task)).collect();
        let wanted = [
            "clearing",
            "paused",
            "@daily UTC",
            "2027-01-01T00:00:00.000Z",
            "7",
            "",
            "",
            "http://h/",
        ];
        assert_eq!(cells, wanted);
        assert_eq!(when(&json!({"every": "5m"})), "every 5m");
        assert_eq!(when(&json!({"after": "30m"})), "after 30m");
    }
}
