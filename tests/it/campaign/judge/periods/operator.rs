//! The operator of one pipeline, who does everything that the API allows.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::Method;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::campaign::judge::api::{Api, items, text};
use crate::campaign::judge::periods::books::{Books, FIRST, LAST, TASKS, is_weekend};

/// Two of them change their clocks at midnight, and one by half an hour.
const ZONES: [&str; 6] = [
    "America/New_York",
    "Europe/Berlin",
    "America/Havana",
    "America/Santiago",
    "Australia/Lord_Howe",
    "Asia/Shanghai",
];
const ACTIONS: &str = "edit edit edit pause resume resume resume skip-next touch cancel-run run run retry retry retry again early \
    backfill redrive resolve holiday delete";

pub struct Operator {
    pub api: Api,
    pub books: Arc<Mutex<Books>>,
    pub reached: BTreeSet<String>,
    url: String,
    random: StdRng,
    deleted: BTreeSet<usize>,
}

impl Operator {
    pub async fn set_up(seed: u64, api: Api, url: String) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let books = Books {
            units: [["day", "business_day"], ["day", "business_day"], ["week", "month"]]
                .map(|units| units[random.random_range(0..2)]),
            moods: Some([(); 3].map(|()| StdRng::seed_from_u64(random.random()))),
            ..Books::default()
        };
        let mut new = Self {
            api,
            books: Arc::new(books.into()),
            reached: BTreeSet::new(),
            url,
            random,
            deleted: (0..3).collect(),
        };
        new.api.put("/v1/calendars/c", &json!({})).await;
        new.undelete().await;
        new
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(0..all.len())].clone()
    }

    async fn call(&mut self, method: Method, path: &str, body: Value) -> bool {
        let result = self.api.call(method.clone(), path, &body).await;
        self.books.lock().log.push(format!(
            "{method} {path} {body} {}",
            result.as_ref().err().map_or("", |problem| text(&problem["detail"]))
        ));
        result.is_ok()
    }

    async fn define(&mut self, task: usize) -> bool {
        let (unit, first) = {
            let books = self.books.lock();
            (books.units[task], books.label(task, FIRST))
        };
        let days = match unit {
            "month" => "1 * *",
            "week" => "* * MON",
            _ => self.pick(&["* * *", "* * *", "* * 1-5"]),
        };
        let cron = format!("{} {days}", self.pick(&["0 0", "0 1", "30 2", "0 23", "0 1,13"]));
        let calendar = json!({"name": "c", "on_holiday": self.pick(&["next", "previous", "skip"][..3 - task / 2])});
        let calendar = (unit == "business_day" || self.random.random()).then_some(calendar);
        let offset = if task == 2 { -1 } else { self.pick(&[-1, -1, 0, -2]) };
        let definition = json!({
            "schedule": {"cron": cron, "timezone": self.pick(&ZONES), "calendar": calendar},
            "period": {"unit": unit, "first": first, "offset": offset, "catch_up": self.pick(&[2, 31]), "in_order": self.random.random_ratio(1, 5)},
            "needs": task.checked_sub(1).map(|parent| json!({"tasks": [TASKS[parent]]})),
            "callback": {"url": self.url, "timeout": "10m", "completion": self.random.random_ratio(1, 3).then(|| json!({"timeout": "20h"}))},
            "retry": {"max_attempts": self.pick(&[1, 2]), "initial_delay": "5h", "max_delay": "5h", "jitter": "0%"},
        });
        let is_done = self
            .call(
                Method::PUT,
                &format!("/v1/tasks/{}?revive=true", TASKS[task]),
                definition,
            )
            .await;
        self.deleted.retain(|other| !is_done || *other != task);
        is_done
    }

    pub async fn undelete(&mut self) {
        for task in self.deleted.clone() {
            assert!(self.define(task).await, "{:?}", self.books.lock().log.last());
        }
    }

    async fn list(&mut self, task: usize) -> Vec<Value> {
        let page = self
            .api
            .get(&format!("/v1/tasks/{}/periods?page_size=100", TASKS[task]))
            .await
            .unwrap_or_default();
        self.reached.extend(
            items(&page["periods"])
                .iter()
                .flat_map(|period| ["state", "reason"].map(|name| text(&period[name]).to_owned())),
        );
        items(&page["periods"]).to_vec()
    }

    /// At most one action, and then the reports of the jobs that were running before it.
    pub async fn act(&mut self, now: Timestamp) {
        let jobs = self.books.lock().jobs.len();
        if self.random.random_ratio(2, 3) {
            self.books.lock().log.push(now.to_string());
            let (action, task) = (
                self.pick(&ACTIONS.split(' ').collect::<Vec<_>>()),
                self.pick(&[0, 0, 1, 1, 2]),
            );
            // Few of the moments that are drawn have a run to cancel.
            let running = self.books.lock().jobs.iter().map(|job| job.period.0).min();
            let (action, task) = running
                .filter(|_| ["cancel-run", "resume"].contains(&action))
                .map_or((action, task), |task| ("cancel-run", task));
            let action = if self.deleted.contains(&task) { "edit" } else { action };
            let date =
                FIRST.max(now.to_zoned_datetime(TimeZone::UTC).date() + self.random.random_range(-4_i32..3).days());
            if action == "holiday" {
                self.books.lock().note_calendar_change(date.min(LAST), now);
            }
            if self.perform(action, task, date).await {
                self.reached.insert(action.to_owned());
            }
        }
        self.report(jobs).await;
    }

    async fn perform(&mut self, action: &str, task: usize, date: Date) -> bool {
        let (path, mut label) = (
            format!("/v1/tasks/{}", TASKS[task]),
            self.books.lock().label(task, date),
        );
        let is_meant = |period: &&Value| is_open(period) && (action != "early" || period["period"] == label);
        if ["retry", "resolve", "early"].contains(&action)
            && let Some(open) = self.list(task).await.iter().rfind(is_meant)
        {
            if action != "resolve" {
                return self.retry(task, open).await;
            }
            text(&open["period"]).clone_into(&mut label);
        }
        for job in self.books.lock().jobs.iter_mut().filter(|job| job.period.0 == task) {
            job.is_ended |= ["cancel-run", "delete"].contains(&action);
        }
        let (route, body) = match action {
            "edit" => return self.define(task).await,
            "holiday" => return self.change_calendar(date.min(LAST)).await,
            "delete" => return self.deleted.insert(task) && self.call(Method::DELETE, &path, Value::Null).await,
            "redrive" => {
                return self
                    .call(
                        Method::POST,
                        "/v1/fires:redrive",
                        json!({"since": "2027-01-01T00:00:00Z"}),
                    )
                    .await;
            }
            "resolve" => {
                let is_done = self
                    .call(
                        Method::POST,
                        &format!("{path}/periods/{label}/resolve"),
                        json!({"note": "by hand"}),
                    )
                    .await;
                let mut books = self.books.lock();
                books.record(task, &label).is_resolved |= is_done || self.api.is_unsure;
                books.record(task, &label).is_settled |= is_done;
                return is_done;
            }
            "again" => {
                let mut books = self.books.lock();
                let record = books.record(task, &label);
                (record.repeats, record.is_settled) = (record.repeats + 1, false);
                ("run", json!({"period": label, "again": true, "note": "once more"}))
            }
            "early" | "retry" => ("run", json!({"period": label, "early": action == "early"})),
            "touch" => (action, json!({"after": self.pick(&["50m", "20h50m", "50h50m"])})),
            "backfill" => (action, json!({"from": "2027-03-01", "to": date.to_string()})),
            _ => (action, json!({})),
        };
        self.call(Method::POST, &format!("{path}/{route}"), body).await
    }

    /// Only a period that is listed as in doubt may turn out to be done.
    async fn retry(&mut self, task: usize, open: &Value) -> bool {
        self.books.lock().record(task, text(&open["period"])).is_settled &= open["in_doubt"] != true;
        self.call(
            Method::POST,
            &format!("/v1/tasks/{}/run", TASKS[task]),
            json!({"period": open["period"]}),
        )
        .await
    }

    async fn change_calendar(&mut self, date: Date) -> bool {
        let [workdays, holidays]: [Vec<String>; 2] = {
            let mut books = self.books.lock();
            books.ever_changed.insert(date);
            books.exceptions = &books.exceptions ^ &BTreeSet::from([date]);
            [true, false].map(|wanted| {
                books
                    .exceptions
                    .iter()
                    .filter(|date| is_weekend(**date) == wanted)
                    .map(Date::to_string)
                    .collect()
            })
        };
        self.call(
            Method::PUT,
            "/v1/calendars/c",
            json!({"valid_until": "2199-12-31", "holidays": holidays, "workdays": workdays}),
        )
        .await
    }

    /// Each job succeeds, fails or crashes.
    async fn report(&mut self, count: usize) {
        let mut jobs: Vec<_> = self.books.lock().jobs.drain(..count).collect();
        jobs.sort_by(|one, other| one.period.cmp(&other.period));
        for job in jobs {
            let (status, (task, label)) = (
                self.pick(&["succeeded", "succeeded", "succeeded", "failed", "crashed"]),
                job.period,
            );
            self.books
                .lock()
                .log
                .push(format!("  {} {label} has {status}", TASKS[task]));
            if status == "succeeded" {
                let mut books = self.books.lock();
                books.complete(task, &label, &job.id);
                books.record(task, &label).is_settled = !job.is_ended;
            }
            if status != "crashed" {
                drop(
                    self.api
                        .send(Method::POST, &job.report_path, &json!({"status": status}))
                        .await,
                );
            }
        }
    }

    pub async fn calm_down(&mut self) {
        self.books.lock().moods = None;
        let jobs = self.books.lock().jobs.len();
        self.report(jobs).await;
        self.undelete().await;
        for task in TASKS {
            self.call(Method::POST, &format!("/v1/tasks/{task}/resume"), json!({}))
                .await;
        }
    }

    /// Each owed period must be done or listed. Then whatever waits for a person is started, so that the last time all must be done.
    pub async fn judge(&mut self, is_last: bool) {
        for task in 0..TASKS.len() {
            let (listed, owed) = (self.list(task).await, self.books.lock().owed(task));
            for label in owed {
                let (mut books, period) = (
                    self.books.lock(),
                    listed
                        .iter()
                        .find(|period| period["period"] == label)
                        .unwrap_or(&Value::Null),
                );
                let is_right = match text(&period["state"]) {
                    "succeeded" | "resolved" => books.is_done(task, label.clone()),
                    "" => books.units[task] == "business_day" && books.freed_late.contains(&label),
                    _ => !is_last,
                };
                if !is_right {
                    books.fail(task, &label, &format!("is owed, and listed as {period}"));
                }
            }
            for period in &listed {
                if !is_last && (is_open(period) || period["waits_for"]["cause"] == "due_time") {
                    self.retry(task, period).await;
                }
            }
        }
    }
}

fn is_open(period: &Value) -> bool {
    period["state"] == "failed" || period["state"] == "missed"
}
