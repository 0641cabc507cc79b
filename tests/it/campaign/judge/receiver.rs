//! The receiver, which follows the manual: it deduplicates by `webhook-id`. Long jobs go to two workers with separate memory, which claim.

use hyper::{HeaderMap, Method};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::campaign::judge::api::{in_ticks, time};
use crate::campaign::judge::play::{Execution, Fault, Play, Seen};
use crate::campaign::judge::script::{CALM_TICK, Mood, Step};
use crate::campaign::judge::script::{TICK_HOURS, TIMEOUT_TICKS};

/// A job that goes silent sends no heartbeat for so many ticks.
const SILENT_TICKS: i64 = 4;

/// The request for one run.
pub struct Callback {
    pub id: String,
    due: Timestamp,
    /// A batch does not tell it.
    trigger: String,
    is_first: bool,
    from: Option<Timestamp>,
    report_path: Option<String>,
}

impl Callback {
    /// A batch has one item, because a script has one task.
    pub fn read(headers: &HeaderMap, body: &Value) -> Self {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let field = |member: &str, name: &str| body[0][member].as_str().or(header(name)).expect(name);
        Self {
            id: field("id", "webhook-id").to_owned(),
            due: time(&field("due", "xcron-due").into()).expect("a timestamp"),
            trigger: header("xcron-trigger").unwrap_or("batch").to_owned(),
            is_first: header("xcron-attempt") == Some("1"),
            from: time(&body["from"]),
            report_path: header("xcron-report-url").and_then(|url| Some(url[url.find("/v1/")?..].to_owned())),
        }
    }
}

impl Play {
    /// Returns the status of the response.
    pub async fn receive(&mut self, callback: &Callback) -> u16 {
        let Callback { id, due, trigger, .. } = callback;
        let (mood, from) = (self.mood, callback.from.map_or_default(|from| in_ticks(from) + ".."));
        self.log(format_args!(
            "{id:.6} arrives: {trigger} {from}{}, {mood:?}",
            in_ticks(*due)
        ));
        self.note(callback);
        if matches!(self.pending, Some(Step::InFlight(_))) {
            let clock = self
                .api
                .send(Method::GET, "/v1/clock", &Value::Null)
                .await
                .expect("a test clock");
            if time(&clock["now"]) == Some(self.now) {
                self.reach("in_flight");
                self.operate().await;
            }
        }
        if mood == Mood::Refuses {
            return 500;
        }
        let mut status = self.dispatch(callback).await;
        match mood {
            Mood::LosesResponse(_) => status = 502,
            Mood::Doubles(_) => status = self.dispatch(callback).await,
            _ => {}
        }
        status
    }

    fn note(&mut self, callback: &Callback) {
        let Callback {
            id, due, trigger, from, ..
        } = callback;
        let is_paused = self.expected.paused_since.is_some_and(|tick| tick < self.tick());
        if self.expected.is_deleted || is_paused && trigger == "schedule" {
            self.fail(
                Fault::Unasked,
                format!("{id:.6} came although its task is paused or deleted"),
            );
        }
        let seen = self.seen.entry(id.clone()).or_insert_with(|| Seen {
            due: *due,
            trigger: trigger.clone(),
            from: *from,
            done_by: Vec::new(),
            is_confirmed: false,
            takeovers: 0,
        });
        // A retry keeps its window, and a person has asked for that of a backfill or a manual run.
        if callback.is_first && seen.trigger == "schedule" && seen.done_by.is_empty() && from.is_some() {
            let mut settled = self
                .seen
                .values()
                .filter(|other| other.is_confirmed && other.trigger == "schedule");
            if let Some(other) = settled.find(|other| *from < Some(other.due) && other.from < Some(*due)) {
                self.fail(
                    Fault::Twice,
                    format!("{id:.6} repeats the window up to {}", in_ticks(other.due)),
                );
            }
        }
    }

    /// Gives a request to a worker.
    async fn dispatch(&mut self, callback: &Callback) -> u16 {
        self.requests += 1;
        // So a repeat reaches sometimes the same worker, and sometimes the other.
        let worker = usize::from(callback.report_path.is_some() && self.requests.is_multiple_of(3));
        let id = &callback.id;
        if self.seen[id].done_by.contains(&worker) {
            self.reach("duplicate");
            return 200;
        }
        let Some(report_path) = callback.report_path.clone() else {
            // A cancel that overtakes the response leaves xcron without it.
            let is_heard = self.mood == Mood::Works(0) && self.expected.endings.iter().all(|(at, _)| *at != self.now);
            self.complete(id, worker, is_heard);
            return 200;
        };
        if let Some(place) = self
            .executions
            .iter()
            .position(|job| job.id == *id && job.worker == worker)
        {
            let job = Execution {
                report_path,
                ..self.executions.remove(place)
            };
            self.beat(job).await;
            return 202;
        }
        let clock = self.api.get("/v1/clock").await.unwrap_or_default();
        let job = Execution {
            id: id.clone(),
            began: clock["now"]
                .as_str()
                .and_then(|now| now.parse().ok())
                .unwrap_or(self.now),
            worker,
            claimant: format!("execution-{}", self.requests),
            report_path,
            mood: self.mood,
            since_tick: self.tick(),
        };
        if self.send_report(&job, "running").await {
            self.note_start(callback, job.began);
            self.work_on(job).await;
        } else {
            self.reach("claim_lost");
            self.log(format_args!("{id:.6} is not granted to worker {worker}"));
        }
        202
    }

    fn note_start(&mut self, Callback { id, trigger, .. }: &Callback, now: jiff::Timestamp) {
        // A job that has timed out holds back others for ten minutes at most, and these workers report only once in a tick.
        let holds = |job: &Execution| now.duration_since(job.began).as_mins() < TIMEOUT_TICKS * TICK_HOURS * 60 + 10;
        let is_silent = |job: &Execution| matches!(job.mood, Mood::GoesSilent(_));
        if self.executions.iter().any(|job| job.id == *id && is_silent(job)) {
            self.seen.get_mut(id).expect("noted").takeovers += 1;
            self.reruns_in_doubt += usize::from(trigger != "redrive");
        }
        let may_overlap = self.report.script.settings.overlap == "allow";
        if let Some(other) = self
            .executions
            .iter()
            .find(|job| !is_silent(job) && holds(job) && (!may_overlap || job.id == *id))
        {
            self.fail(
                Fault::Overlapped,
                format!("{id:.6} starts while {:.6} is running", other.id),
            );
        }
    }

    /// Lets each job do the work of one tick.
    pub async fn work(&mut self) {
        for job in std::mem::take(&mut self.executions) {
            self.work_on(job).await;
        }
    }

    async fn work_on(&mut self, mut job: Execution) {
        let age = if self.tick() < CALM_TICK {
            self.tick() - job.since_tick
        } else {
            i64::MAX
        };
        match job.mood {
            Mood::Crashes => {}
            Mood::Fails(ticks) if age >= ticks => {
                self.log(format_args!("{:.6} fails", job.id));
                self.send_report(&job, "failed").await;
            }
            Mood::Works(ticks) | Mood::LosesResponse(ticks) | Mood::Doubles(ticks) | Mood::GoesSilent(ticks)
                if age >= ticks =>
            {
                self.complete(&job.id, job.worker, true);
                self.send_report(&job, "succeeded").await;
            }
            Mood::GoesSilent(_) if age < SILENT_TICKS => self.executions.push(job),
            Mood::GoesSilent(ticks) => {
                self.log(format_args!("{:.6} reports again", job.id));
                job.mood = Mood::Works(ticks);
                self.beat(job).await;
            }
            _ => self.beat(job).await,
        }
    }

    async fn beat(&mut self, job: Execution) {
        if self.send_report(&job, "running").await {
            return self.executions.push(job);
        }
        self.reach("stopped");
        self.log(format_args!("{:.6} is told to stop on worker {}", job.id, job.worker));
        self.send_report(&job, "failed").await;
    }

    fn complete(&mut self, id: &str, worker: usize, is_confirmed: bool) {
        self.log(format_args!("{id:.6} is done by worker {worker}"));
        let seen = self.seen.get_mut(id).expect("noted");
        seen.done_by.push(worker);
        seen.is_confirmed |= is_confirmed;
    }

    /// Returns whether the job may go on.
    async fn send_report(&mut self, job: &Execution, status: &str) -> bool {
        let report = json!({"status": status, "claimant": job.claimant});
        let response = self.api.send(Method::POST, &job.report_path, &report).await;
        response.expect("the report is valid")["cancel"] == false
    }
}
