//! `xcron task history`: the past fires of a task.

use anyhow::Context;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::cli::complain;
use crate::cli::online::Api;
use crate::cli::output::{Column, Listing, Show, text};
use crate::cli::task::path;

#[derive(Debug, clap::Args)]
pub(super) struct History {
    id: String,
    /// Most fires that are shown
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
}

/// A page of `GET /v1/tasks/{id}/fires`.
#[derive(Deserialize)]
struct Fires {
    fires: Vec<Box<RawValue>>,
    next_page_token: Option<String>,
}

/// How fires are listed.
const FIRES: Listing = Listing {
    columns: &[
        Column::new("due", due),
        Column::new("trigger", |fire| text(&fire["trigger"])),
        Column::new("verdict", |fire| text(&fire["verdict"])),
        Column::new("reason", reason),
        Column::new("attempts", |fire| text(&fire["attempts"])),
        Column::new("ended", |fire| text(&fire["at"])),
        Column::new("webhook-id", |fire| text(&fire["fire_id"])),
        Column::wide("attempts made", attempts),
    ],
    id: "fire_id",
    if_empty: "no fires yet that have ended: 'xcron task explain' has open ones and the next due time",
};

impl History {
    pub(super) async fn run(&self, api: &Api, show: Show) -> anyhow::Result<()> {
        let path = path(&self.id, &format!("/fires?page_size={}", self.limit))?;
        let page: Fires = serde_json::from_slice(&api.get(&path).await?)
            .context("the answer is not that of /fires: is it a node of another release?")?;
        show.list(&page.fires, &FIRES)?;
        if page.next_page_token.is_some() {
            complain("there are more: --limit");
        }
        Ok(())
    }
}

fn due(fire: &Value) -> String {
    let others = fire["dues"].as_u64().unwrap_or(1).saturating_sub(1);
    let due = text(&fire["due_at"]);
    if others > 0 {
        format!("{due} and {others} after it")
    } else {
        due
    }
}

/// Each attempt on a line of its own.
fn attempts(fire: &Value) -> String {
    let attempts = fire["log"].as_array().map_or(&[][..], Vec::as_slice);
    let line = |attempt: &Value| {
        let [at, took, node, index] = ["started_at", "took_ms", "node", "log_index"].map(|field| text(&attempt[field]));
        let reason = reason(attempt);
        format!("{at}: {reason} after {took} ms, node {node}, log index {index}")
    };
    attempts.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// The reason of a fire or an attempt, with its cause if it has one.
fn reason(ended: &Value) -> String {
    match &ended["cause"] {
        Value::Null => text(&ended["reason"]),
        cause => format!("{} ({})", text(&ended["reason"]), text(cause)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_fire_shows_its_due_times_and_attempts() {
        let fire = json!({"due_at": "2027-01-01T00:00:00.000Z", "dues": 3, "log": [
            {"attempt": 1, "started_at": "t1", "took_ms": 7, "reason": "http_503", "node": "aa", "log_index": 5},
            {"attempt": 2, "started_at": "t2", "took_ms": 8, "reason": "http_200", "node": "aa", "log_index": 9}]});
        assert_eq!(due(&fire), "2027-01-01T00:00:00.000Z and 2 after it");
        assert_eq!(
            attempts(&fire),
            "t1: http_503 after 7 ms, node aa, log index 5\nt2: http_200 after 8 ms, node aa, log index 9"
        );
        assert_eq!(due(&json!({"due_at": "t", "dues": 1})), "t");
    }
}
