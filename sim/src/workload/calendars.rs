//! A calendar whose days around today change again and again, and tasks that follow it.

use hyper::Method;
use serde_json::{Value, json};

use crate::dice::Dice;
use crate::history::calendars::{Choice, MINUTES, STEP_SECS, TASKS, WINDOWS, Write};
use crate::stage::{Client, Stage};

/// Number of its client.
const CLIENT: usize = 75;
/// Yesterday, today and tomorrow, each with its day fields.
const DATES: [(&str, &str); 3] = [("2026-02-28", "28 2"), ("2026-03-01", "1 3"), ("2026-03-02", "2 3")];
/// Most attempts of a write while there is no fault.
const TRIES_MAX: usize = 30;

/// The one client that writes the calendar.
pub struct Keeper {
    stage: Stage,
    client: Client,
    dice: Dice,
}

impl Keeper {
    /// Creates the calendar and its tasks. The cluster must have no faults yet.
    pub async fn set_up(stage: &Stage) -> Self {
        let mut keeper = Self {
            stage: stage.clone(),
            client: stage.client(CLIENT, 0),
            dice: stage.dice("calendar"),
        };
        keeper.settle().await;
        // Only the version that the tasks begin with matters.
        keeper.forget_all_but_the_last();
        let times = format!("*/{STEP_SECS} 0-{} 0", MINUTES - 1);
        for (id, date, choice) in TASKS {
            let days = DATES[usize::try_from(date + 1).expect("it is from -1 on")].1;
            let (days, rule) = match choice {
                Choice::Skip => (days, json!({ "name": "days" })),
                Choice::Next => (days, json!({ "name": "days", "on_holiday": "next" })),
                Choice::Previous => (days, json!({ "name": "days", "on_holiday": "previous" })),
                Choice::First => ("* *", json!({ "name": "days", "business_day": 1 })),
            };
            let task = json!({
                "schedule": { "cron": format!("{times} {days} *"), "calendar": rule },
                "callback": { "url": "http://ok.test/", "template": true, "body": { "day": "{{due-1bd:%F}}" } },
                "misfire": { "policy": "all" },
                "overlap": "allow",
            "owner": "simulation",
            });
            keeper.create(id, &task).await;
        }
        let task = json!({
            "schedule": { "cron": format!("{times} 1 3 *") },
            "callback": { "url": "http://flaky.test/", "template": true, "body": { "from": "{{last_success}}" } },
        });
        keeper.create(WINDOWS, &task).await;
        keeper
    }

    fn forget_all_but_the_last(&self) {
        let writes = &mut self.stage.recorder.lock().calendar;
        writes.drain(..writes.len() - 1);
    }

    async fn create(&mut self, id: &str, task: &Value) {
        let mut response = None;
        for _ in 0..TRIES_MAX {
            response = self
                .client
                .ask_for(Method::PUT, &format!("/v1/tasks/{id}"), task.to_string())
                .await;
            if response.as_ref().is_some_and(|response| response["revision"].is_u64()) {
                return;
            }
            self.stage.sleep_ms(500).await;
        }
        self.stage.demand(false, &format!("{id} can be created: {response:?}"));
    }

    /// Changes the calendar so many times, through any node.
    pub async fn change(&mut self, times: usize) {
        for _ in 0..times {
            self.stage.sleep_ms(self.dice.within(0..12_000)).await;
            self.client.turn_to(self.dice.index(self.stage.options.nodes));
            let holidays = self.draw();
            if !self.write(holidays).await {
                self.stage.reach("a change of a calendar that was not confirmed");
            }
        }
    }

    /// Makes one change that every group confirms. There must be no fault.
    pub async fn settle(&mut self) {
        let holidays = self.draw();
        for _ in 0..TRIES_MAX {
            if self.write(holidays.clone()).await {
                return;
            }
            self.stage.sleep_ms(500).await;
        }
        self.stage.demand(false, "every group confirms a calendar");
    }

    fn draw(&mut self) -> Vec<i64> {
        (-1..=1).filter(|_| self.dice.chance(450)).collect()
    }

    async fn write(&mut self, holidays: Vec<i64>) -> bool {
        let dates = (-1..).zip(DATES).filter(|(day, _)| holidays.contains(day));
        let body = json!({ "weekend": [], "valid_until": "2199-12-31", "holidays": dates.map(|(_, (date, _))| date).collect::<Vec<_>>() });
        let from_us = self.stage.now_us();
        let response = self
            .client
            .ask_for(Method::PUT, "/v1/calendars/days", body.to_string())
            .await;
        let is_confirmed =
            response.is_some_and(|response| response["name"].is_string() && response["unconfirmed_groups"].is_null());
        let confirmed_us = is_confirmed.then(|| self.stage.now_us());
        tracing::info!(?holidays, from_us, ?confirmed_us, "calendar");
        self.stage.recorder.lock().calendar.push(Write {
            holidays,
            from_us,
            confirmed_us,
        });
        is_confirmed
    }
}
