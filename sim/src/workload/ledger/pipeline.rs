//! A month of daily files, their clearing and its statement, which an operator edits, deletes, retries and resolves.
//!
//! A run lasts minutes, so no day ends in it. The days come due as `period.offset` rises from -28 to -1.

use std::ops::Range;

use hyper::Method;
use serde_json::{Value, json};

use crate::history::ledger::{PIPELINE, PeriodFact, owed_periods};
use crate::workload::ledger::{Accountant, text};

impl Accountant {
    /// Lets these days of February come due, and acts in between.
    pub async fn clear_days(&mut self, days: Range<i64>) {
        for day in days.clone() {
            for place in 0..PIPELINE.len() {
                if day == days.start || self.dice.chance(500) {
                    self.define(place, day, "flaky").await;
                }
            }
            for _ in 0..3 {
                self.stage.sleep_ms(self.dice.within(0..2_500)).await;
                self.client.turn_to(self.dice.index(self.stage.options.nodes));
                self.disturb(day).await;
            }
        }
    }

    /// The statement is unfinished until the end, so each move must put it in doubt.
    pub fn note_move(&self) {
        self.note(PIPELINE[2], "2026-02", PeriodFact::Moved);
    }

    /// Lets the last day come due, and retries what is open until nothing is. The cluster must be healed.
    pub async fn close_month(&mut self) {
        for (place, task) in PIPELINE.iter().enumerate() {
            self.define(place, 28, "ok").await;
            self.ask(Method::POST, &format!("/v1/tasks/{task}/resume"), json!({}))
                .await;
        }
        for _ in 0..4 {
            self.stage.sleep_ms(15_000).await;
            for task in PIPELINE {
                for label in self.open_periods(task).await {
                    self.run_period(task, &label).await;
                }
            }
        }
        for task in PIPELINE {
            for label in owed_periods(task) {
                self.note(task, &label, PeriodFact::Owed);
            }
        }
    }

    async fn define(&mut self, place: usize, day: i64, behaviour: &str) {
        let daily =
            json!({ "unit": "day", "first": "2026-02-01", "offset": day - 29, "catch_up": 2, "in_order": place == 1 });
        let url = format!(
            "http://{}-pipeline.test/{{{{period}}}}",
            if place == 0 { behaviour } else { "late" }
        );
        let task = json!({
            "schedule": { "cron": self.dice.pick(&["*/2 * * * * *", "*/3 * * * * *"]) },
            "period": if place == 2 { json!({ "unit": "month" }) } else { daily },
            "needs": place.checked_sub(1).map(|parent| json!({ "tasks": [PIPELINE[parent]] })),
            "callback": { "url": url, "template": true },
            "retry": { "max_attempts": 2, "initial_delay": "3s" },
        });
        self.ask(Method::PUT, &format!("/v1/tasks/{}?revive=true", PIPELINE[place]), task)
            .await;
    }

    async fn disturb(&mut self, day: i64) {
        let place = self.dice.index(2);
        let (task, path) = (PIPELINE[place], format!("/v1/tasks/{}", PIPELINE[place]));
        let open = self.open_periods(task).await;
        match (self.dice.within(0..12), open.last()) {
            (0, _) => {
                self.ask(Method::DELETE, &path, json!({})).await;
                self.define(place, day, "flaky").await;
            }
            (1, _) => {
                self.ask(
                    Method::POST,
                    &format!("{path}/backfill"),
                    json!({ "from": "2026-02-01", "to": "2026-03-01" }),
                )
                .await;
            }
            (2, _) => {
                let label = owed_periods(task).remove(self.dice.index(28));
                self.run_period(task, &label).await;
            }
            (3, Some(label)) => {
                self.note(task, label, PeriodFact::Resolved);
                self.ask(
                    Method::POST,
                    &format!("{path}/periods/{label}/resolve"),
                    json!({ "note": "by hand" }),
                )
                .await;
            }
            (4..8, Some(label)) => self.run_period(task, label).await,
            _ => {
                let action = self
                    .dice
                    .pick(&["pause", "resume", "resume", "resume", "skip-next", "cancel-run"]);
                self.ask(Method::POST, &format!("{path}/{action}"), json!({})).await;
            }
        }
    }

    async fn run_period(&mut self, task: &str, label: &str) {
        self.note(task, label, PeriodFact::Named);
        self.ask(
            Method::POST,
            &format!("/v1/tasks/{task}/run"),
            json!({ "period": label }),
        )
        .await;
    }

    /// Newest first.
    async fn open_periods(&mut self, task: &str) -> Vec<String> {
        let page = self
            .client
            .ask_for(Method::GET, &format!("/v1/tasks/{task}/periods"), String::new())
            .await
            .unwrap_or_default();
        let labels = |states: [&str; 2]| -> Vec<String> {
            let is_in = |period: &&Value| states.iter().any(|state| period["state"] == *state);
            page["periods"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(is_in)
                .map(|period| text(&period["period"]))
                .collect()
        };
        for label in labels(["succeeded", "resolved"]) {
            self.note(task, &label, PeriodFact::Closed);
        }
        labels(["failed", "missed"])
    }

    fn note(&self, task: &str, label: &str, fact: PeriodFact) {
        let now_us = self.stage.now_us();
        self.stage
            .recorder
            .lock()
            .ledger
            .periods
            .entry((task.to_owned(), label.to_owned()))
            .or_default()
            .push((fact, now_us));
    }
}
