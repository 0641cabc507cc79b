//! What a client reads and records about runs: who has won a delete, a task's outcomes, and the list of runs.

use hyper::Method;
use serde_json::Value;
use xcron_types::instant::instant_ms;

use crate::history::runs::{Deletion, Fired, Listing, ShownRun};
use crate::stage::Stage;
use crate::stage::client::Client;

/// Number of the client that reads the list of runs.
const LISTER: usize = 65;

impl Stage {
    /// Records the list of runs, read in small pages, and the counts. The cluster must be healed.
    pub async fn read_runs(&self) {
        let mut client = self.client(LISTER, self.dice("list of runs").index(self.options.nodes));
        let from_us = self.now_us();
        let stats = client.read_whole("/v1/stats").await;
        let mut listing = Listing {
            from_us,
            runs: Vec::new(),
            delivered: stats["total"]["delivered"].as_u64().unwrap_or_default(),
            failed: stats["total"]["failed"].as_u64().unwrap_or_default(),
        };
        let mut query = Some(String::new());
        while let Some(token) = query {
            let page = client.read_whole(&format!("/v1/runs?page_size=40{token}")).await;
            let runs = page["runs"].as_array().into_iter().flatten();
            let runs = runs.map(|run| shown_run(run["task"].as_str().unwrap_or_default(), run, "ended_at"));
            listing.runs.extend(runs);
            query = page["next_page_token"]
                .as_str()
                .map(|token| format!("&page_token={token}"));
        }
        self.recorder.lock().runs.listing = Some(listing);
    }
}

impl Client {
    /// A response to which every group must contribute.
    async fn read_whole(&mut self, path: &str) -> Value {
        let response = self.ask_for(Method::GET, path, String::new()).await.unwrap_or_default();
        let is_whole = response.is_object() && response["code"].is_null() && response["incomplete"].is_null();
        self.stage.demand(is_whole, &format!("{path} can be read: {response}"));
        response
    }

    /// Records an acknowledged delete that ends now.
    pub(super) fn record_deletion(&self, task: &str, from_us: u64, response: &Value) {
        let fired = match response["data"]["fired"].as_str() {
            Some("no") => Some(Fired::No),
            Some("yes") => Some(Fired::Yes),
            Some("maybe") => Some(Fired::Maybe),
            _ => None,
        };
        let deletion = Deletion {
            task: task.to_owned(),
            from_us,
            to_us: self.stage.now_us(),
            fired,
        };
        self.stage.recorder.lock().runs.deletions.push(deletion);
    }

    /// Records the outcomes in `GET /v1/tasks/{id}/fires`.
    pub async fn read_history(&mut self, task: &str) {
        let path = format!("/v1/tasks/{task}/fires");
        let page = self
            .ask_for(Method::GET, &path, String::new())
            .await
            .unwrap_or_default();
        let fires = page["fires"].as_array().into_iter().flatten();
        let known = &mut self.stage.recorder.lock().runs.shown;
        // Without an attempt, an outcome shows no id.
        for shown in fires
            .filter(|fire| fire["fire_id"].is_string())
            .map(|fire| shown_run(task, fire, "at"))
        {
            if !known.contains(&shown) {
                known.push(shown);
            }
        }
    }
}

/// `end` names the member with the time of the outcome.
fn shown_run(task: &str, outcome: &Value, end: &str) -> ShownRun {
    let text = |name: &str| outcome[name].as_str().unwrap_or_default().to_owned();
    ShownRun {
        task: task.to_owned(),
        fire_id: text("fire_id"),
        is_redrive: outcome["trigger"] == "redrive",
        verdict: text("verdict"),
        reason: text("reason"),
        at_ms: instant_ms(&text(end)).unwrap_or_default(),
    }
}
