//! `xcron task failed` and `redrive`: lists the failed fires of all tasks, and sends them again.

use anyhow::Context;
use clap::Subcommand;
use hyper::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::cli::complain;
use crate::cli::exit::{CliError, Exit};
use crate::cli::online::Api;
use crate::cli::output::{Column, Listing, Show, text};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::instant::{duration_ms, rfc3339_ms};

#[derive(Debug, Subcommand)]
pub(super) enum FailedCommand {
    /// List the failed fires of all tasks, the oldest first
    Failed {
        #[command(flatten)]
        filter: Filter,
        /// Most fires that are shown
        #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Send failed fires again, with the webhook-id that they had
    Redrive {
        /// One fire: its task, and its webhook-id from `xcron task failed`
        #[arg(num_args = 2, value_names = ["ID", "WEBHOOK-ID"], required_unless_present = "since", conflicts_with = "since")]
        fire: Vec<String>,
        #[command(flatten)]
        filter: Filter,
        /// Only list the fires that would be sent
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Filter {
    /// Only what has failed since then: an instant, or so long ago, such as 24h
    #[arg(long, value_name = "INSTANT|DURATION")]
    since: Option<String>,
    /// Only fires of tasks with this label, such as team=billing
    #[arg(long, value_name = "NAME=VALUE")]
    label: Option<String>,
    /// Only fires to the target of this URL
    #[arg(long, value_name = "URL")]
    target: Option<String>,
}

/// A page of `GET /v1/fires`.
#[derive(Deserialize)]
struct Page {
    fires: Vec<Box<RawValue>>,
    next_page_token: Option<String>,
    #[serde(default)]
    incomplete: Vec<Value>,
}

/// The answer of `POST /v1/fires:redrive`.
#[derive(Deserialize)]
struct Redriven {
    fires: Vec<Box<RawValue>>,
    refused: Vec<Value>,
    next_page_token: Option<String>,
    #[serde(default)]
    incomplete: Vec<Value>,
}

/// How failed fires are listed.
const FIRES: Listing = Listing {
    columns: &[
        Column::new("task", |fire| text(&fire["task"])),
        Column::new("due", |fire| text(&fire["due_at"])),
        Column::new("reason", |fire| text(&fire["reason"])),
        Column::new("attempts", |fire| text(&fire["attempts"])),
        Column::new("failed", |fire| text(&fire["at"])),
        Column::new("webhook-id", |fire| text(&fire["fire_id"])),
        Column::wide("trigger", |fire| text(&fire["trigger"])),
        Column::wide("revision", |fire| text(&fire["revision"])),
    ],
    id: "fire_id",
    if_empty: "no failed fires",
};

/// How the fires are listed that are sent again.
const SENT: Listing = Listing {
    columns: &[
        Column::new("task", |fire| text(&fire["task"])),
        Column::new("webhook-id", |fire| text(&fire["fire_id"])),
    ],
    id: "fire_id",
    if_empty: "no failed fires",
};

impl FailedCommand {
    pub(super) async fn run(&self, api: &Api, show: Show) -> anyhow::Result<()> {
        match self {
            Self::Failed { filter, limit } => list(api, show, filter, *limit as usize).await,
            Self::Redrive { fire, filter, dry_run } => redrive(api, show, fire, filter, *dry_run).await,
        }
    }
}

impl Filter {
    /// The names and values of the API.
    fn pairs(&self) -> Vec<(&'static str, String)> {
        let pairs = [
            ("since", self.since.as_deref().map(instant)),
            ("label", self.label.clone()),
            ("target", self.target.clone()),
        ];
        let given = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
        given.collect()
    }
}

/// The instant so long ago, or the text itself.
fn instant(text: &str) -> String {
    let ago = duration_ms(text).map(|ago_ms| SystemClock::default().wall_ms().saturating_sub(ago_ms));
    ago.map_or_else(|| text.to_owned(), rfc3339_ms)
}

async fn list(api: &Api, show: Show, filter: &Filter, limit: usize) -> anyhow::Result<()> {
    let (mut fires, mut token, mut missing) = (Vec::new(), None::<String>, 0);
    let pairs = filter.pairs();
    loop {
        let mut query = ::url::form_urlencoded::Serializer::new("verdict=failed".to_owned());
        query.extend_pairs(&pairs);
        query.append_pair("page_size", &(limit - fires.len()).min(1_000).to_string());
        query.extend_pairs(token.iter().map(|token| ("page_token", token)));
        let page = api.get(&format!("/v1/fires?{}", query.finish())).await?;
        let page: Page = serde_json::from_slice(&page)
            .context("the answer is not that of /v1/fires: is it a node of another release?")?;
        fires.extend(page.fires);
        missing += page.incomplete.len();
        token = page.next_page_token;
        if token.is_none() || fires.len() >= limit {
            break;
        }
    }
    show.list(&fires, &FIRES)?;
    if token.is_some() {
        complain("there are more: --limit COUNT shows them");
    }
    refuse_missing(missing)
}

fn refuse_missing(missing: usize) -> anyhow::Result<()> {
    if missing == 0 {
        return Ok(());
    }
    let complaint = CliError::new(Exit::Unavailable, format!("the fires of {missing} groups are missing"));
    Err(complaint.next("'xcron cluster status' says what is wrong").into())
}

/// Sends one fire, or all of a filter, part by part.
async fn redrive(api: &Api, show: Show, fire: &[String], filter: &Filter, is_dry: bool) -> anyhow::Result<()> {
    let mut body = json!({ "dry_run": is_dry });
    if let [task, fire_id] = fire {
        body["fires"] = json!([{ "task": task, "fire_id": fire_id }]);
    }
    for (name, value) in filter.pairs() {
        body[name] = value.into();
    }
    let (mut sent, mut refused, mut missing) = (Vec::new(), 0, 0);
    loop {
        let answer = api.send(Method::POST, "/v1/fires:redrive", body.to_string()).await?;
        let answer: Redriven = serde_json::from_slice(&answer)
            .context("the answer is not that of /v1/fires:redrive: is it a node of another release?")?;
        for fire in &answer.refused {
            complain(&format!("{}: {}", text(&fire["task"]), text(&fire["detail"])));
        }
        refused += answer.refused.len();
        missing += answer.incomplete.len();
        sent.extend(answer.fires);
        let Some(token) = answer.next_page_token else { break };
        body["page_token"] = token.into();
    }
    show.list(&sent, &SENT)?;
    if refused > 0 {
        return Err(CliError::new(Exit::Conflict, format!("{refused} fires were refused")).into());
    }
    refuse_missing(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_may_be_a_time_ago() {
        assert_eq!(instant("2027-01-01T08:00:00Z"), "2027-01-01T08:00:00Z");
        let (ago, now) = (instant("24h"), instant("0s"));
        assert!(ago.ends_with('Z') && ago < now, "{ago} {now}");
    }

    #[test]
    fn a_row_has_what_a_redrive_needs() {
        let fire =
            json!({"task": "clearing", "due_at": "d", "reason": "http_503", "attempts": 6, "at": "a", "fire_id": "a0"});
        let cells: Vec<String> = FIRES.columns.iter().map(|column| (column.cell)(&fire)).collect();
        assert_eq!(cells[..6], ["clearing", "d", "http_503", "6", "a", "a0"]);
    }
}
