//! The ledger: recurring tasks that an operator edits, cancels, redrives and resolves while their runs are open. Their jobs go to a pool
//! of workers that claim. `ledger/moves.rs` takes them to a new cluster.

mod moves;
mod pipeline;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::instant::{instant_ms, rfc3339_ms};

use crate::dice::Dice;
use crate::history::START_WALL_MS;
use crate::history::ledger::{LedgerEntry, PRICES, RERUN, RULE, TASKS};
use crate::stage::{Client, Stage};
use crate::workload::alerts::put;

/// Number of the operator's client.
const CLIENT: usize = 76;
/// Two spellings of one schedule, and one with further due times.
const CRONS: [&str; 3] = ["*/20 * * * * *", "00,20,40 * * * * *", "*/10 * * * * *"];
/// Time until a due time has an entry in the history, and until an outcome is in a message, in milliseconds.
const SETTLED_MS: u64 = 45_000;
const DAY_MS: u64 = 86_400_000;

/// The operator of the ledger.
pub struct Accountant {
    stage: Stage,
    client: Client,
    dice: Dice,
}

impl Accountant {
    /// Creates the tasks and their alert rule. The cluster must have no faults yet.
    pub async fn set_up(stage: &Stage) -> Self {
        let mut new = Self {
            stage: stage.clone(),
            client: stage.client(CLIENT, 0),
            dice: stage.dice("ledger"),
        };
        new.set_alerts().await;
        for id in TASKS {
            let completion = json!({ "timeout": "15s", "heartbeat": "4s", "rerun": id == RERUN });
            let task = json!({
                "schedule": { "cron": CRONS[0] },
                "callback": match id {
                    PRICES => json!({ "url": "http://flaky-prices.test/" }),
                    _ => json!({ "url": "http://pool.test/", "completion": completion }),
                },
                "misfire": { "policy": "all" },
                "overlap": new.dice.pick(&["queue_one", "allow"]),
                "retry": { "max_attempts": 3, "initial_delay": "4s", "max_delay": "8s" },
            });
            put(stage, &mut new.client, &format!("/v1/tasks/{id}"), &task).await;
        }
        stage.recorder.lock().ledger.owed_ms.start = new.now_ms() + 1_000;
        new
    }

    /// The rule has the default conditions.
    async fn set_alerts(&mut self) {
        let channel = json!({ "kind": "webhook", "url": "http://ledger-chat.test/" });
        let rule = json!({ "match": { "tasks": TASKS }, "channels": [RULE], "digest": "1s" });
        for (kind, body) in [("channels", channel), ("alerts", rule)] {
            put(&self.stage, &mut self.client, &format!("/v1/{kind}/{RULE}"), &body).await;
        }
    }

    fn now_ms(&self) -> u64 {
        START_WALL_MS + self.stage.now_us() / 1_000
    }

    /// Acts for so long, through any node. The law holds whether or not an action has taken effect.
    pub async fn work(&mut self, for_ms: u64) {
        let until_ms = self.now_ms() + for_ms;
        while self.now_ms() < until_ms {
            // At the latest just when runs are due.
            let racing_ms =
                (self.now_ms() + 50).next_multiple_of(10_000) + self.dice.within(0..60) - 30 - self.now_ms();
            self.stage.sleep_ms(self.dice.within(0..3_000).min(racing_ms)).await;
            self.client.turn_to(self.dice.index(self.stage.options.nodes));
            let task = format!("/v1/tasks/{}", self.dice.pick(&TASKS));
            match self.dice.within(0..12) {
                0..2 => {
                    self.ask(
                        Method::PATCH,
                        &task,
                        json!({ "labels": { "edited": self.now_ms().to_string() } }),
                    )
                    .await;
                }
                2..8 => {
                    let [from, to] = [365, 366].map(|day| rfc3339_ms(START_WALL_MS + day * DAY_MS));
                    let exclude = self.dice.chance(300).then(|| json!([{ "from": from, "to": to }]));
                    let schedule = json!({ "cron": self.dice.pick(&CRONS), "exclude": exclude });
                    let from_ms = self.now_ms();
                    self.ask(Method::PATCH, &task, json!({ "schedule": schedule })).await;
                    let change = (task.replace("/v1/tasks/", ""), from_ms..self.now_ms());
                    self.stage.recorder.lock().ledger.rescheduled.push(change);
                }
                8 => self.ask(Method::POST, &format!("{task}/cancel-run"), json!({})).await,
                kind => self.settle(kind == 9).await,
            }
        }
    }

    async fn ask(&mut self, method: Method, path: &str, body: Value) {
        let response = self
            .client
            .ask_for(method, path, body.to_string())
            .await
            .unwrap_or_default();
        tracing::info!(path, %body, %response, "ledger");
        // Every edit that moves the next run has a note too, which comes after the others.
        let first_note = response["notes"][0].as_str();
        if first_note.is_some_and(|note| !note.starts_with("This write")) {
            self.stage.reach("an edit that named the runs it cancelled");
        }
    }

    /// Resolves or redrives an open failure.
    async fn settle(&mut self, resolves: bool) {
        let open = self.open_failures().await;
        let Some(failure) = open.get(self.dice.index(open.len().max(1))) else {
            return;
        };
        let fires = json!([{ "task": failure["task"], "fire_id": failure["fire_id"] }]);
        if resolves {
            self.stage
                .recorder
                .lock()
                .ledger
                .resolved
                .insert(text(&failure["fire_id"]));
            self.ask(
                Method::POST,
                "/v1/fires:resolve",
                json!({ "fires": fires, "note": "by hand" }),
            )
            .await;
        } else {
            self.ask(Method::POST, "/v1/fires:redrive", json!({ "fires": fires }))
                .await;
        }
    }

    async fn open_failures(&mut self) -> Vec<Value> {
        let mut open = self.list("/v1/fires?open=true").await;
        open.retain(|fire| TASKS.iter().any(|id| fire["task"] == *id));
        open
    }

    /// The runs of all pages, until one is not answered.
    async fn list(&mut self, path: &str) -> Vec<Value> {
        let (mut runs, mut next) = (Vec::new(), Some(path.to_owned()));
        while let Some(asked) = next {
            let page = self
                .client
                .ask_for(Method::GET, &asked, String::new())
                .await
                .unwrap_or_default();
            runs.extend(
                ["in_progress", "fires"]
                    .iter()
                    .filter_map(|list| page[list].as_array())
                    .flatten()
                    .cloned(),
            );
            next = page["next_page_token"]
                .as_str()
                .map(|token| format!("{path}&page_token={token}"));
        }
        runs
    }

    /// Records the histories and the open failures. The cluster must have been healed a while ago.
    pub async fn read(&mut self) {
        self.client.hang_up();
        let settled_ms = self.now_ms() - SETTLED_MS;
        for task in TASKS {
            let fires = self.list(&format!("/v1/tasks/{task}/fires?page_size=100")).await;
            let open = self.open_failures().await;
            let ledger = &mut self.stage.recorder.lock().ledger;
            ledger.owed_ms.end = settled_ms;
            for fire in fires {
                let [due_ms, at_ms] = ["due_at", "at"].map(|name| instant_ms(&text(&fire[name])).unwrap_or(u64::MAX));
                // A new schedule also cancels the old one's next due time, which is no run yet.
                if fire["reason"] == "updated" && fire["attempts"] == 0 && at_ms < due_ms {
                    continue;
                }
                let is_open = open
                    .iter()
                    .any(|open| open["task"] == task && open["due_at"] == fire["due_at"]);
                ledger.entries.push(LedgerEntry {
                    task: task.to_owned(),
                    due_ms,
                    dues: fire["dues"].as_u64().unwrap_or(1),
                    verdict: text(&fire["verdict"]),
                    reason: text(&fire["reason"]),
                    is_old: at_ms < settled_ms,
                    is_open_or_resolved: is_open || ledger.resolved.contains(&text(&fire["fire_id"])),
                });
            }
        }
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
