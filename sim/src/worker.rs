//! Runs one long job of the receiver (`targets/jobs.rs`). It sends heartbeats, and succeeds, fails, goes silent or takes too long.
//! Some jobs report their end twice. Each report goes to any node, with any of the job's URLs.
//! A worker of the pool claims first, and keeps to the newest URL.

use hyper::Method;
use serde_json::{Value, json};

use crate::dice::Dice;
use crate::history::ledger::Execution;
use crate::history::runs::{Receipt, Report, Status};
use crate::stage::{Client, Stage};
use crate::targets::JobKey;

/// Number of the client whose machine the jobs run on.
pub const CLIENT: usize = 60;
/// Pause between two heartbeats, in milliseconds: minimum and maximum. Some come too soon to be stored.
const HEARTBEAT_MS: (u64, u64) = (200, 2_000);
/// A job that takes this long exceeds every timeout of the load, in milliseconds.
const TOO_LONG_MS: u64 = 18_000;
/// Most attempts to send a final report.
const TRIES_MAX: usize = 8;

struct Job {
    stage: Stage,
    client: Client,
    dice: Dice,
    key: JobKey,
    claimant: Option<String>,
    /// The index and the report URL of each attempt that has asked for the job.
    urls: Vec<(usize, String)>,
}

/// Runs the job that the attempt with this index has started.
pub async fn run(stage: Stage, client: Client, (attempt, key): (usize, JobKey)) {
    let claimant = key.worker.map(|worker| format!("job-{attempt}-{worker}"));
    let mut job = Job {
        dice: stage.dice(claimant.as_ref().unwrap_or(&format!("job {attempt}"))),
        stage,
        client,
        key,
        claimant,
        urls: Vec::new(),
    };
    let mut execution = None;
    if job.claimant.is_some() {
        execution = job.claim().await;
        if execution.is_none() {
            return job.stage.targets.end_job(&job.key, false);
        }
    }
    let lasts_ms = match job.dice.within(0..10) {
        0..2 => 0,
        2 => TOO_LONG_MS,
        _ => job.dice.within(0..8_000),
    };
    let is_cancelled = job.work(lasts_ms).await;
    let status = match job.dice.within(0..10) {
        // It has crashed.
        0 => None,
        _ if is_cancelled => Some(Status::Failed),
        1..4 => Some(Status::Failed),
        _ => Some(Status::Succeeded),
    };
    job.urls = job.stage.targets.report_urls(&job.key);
    job.stage.targets.end_job(&job.key, status == Some(Status::Succeeded));
    let Some(status) = status else { return };
    let done = execution.filter(|_| status == Status::Succeeded);
    if let Some(place) = done {
        job.stage.recorder.lock().ledger.executions[place].is_done = true;
    }
    if let (Some(at_us), Some(place)) = (job.finish(status).await, done) {
        job.stage.recorder.lock().ledger.executions[place].confirmed_us = Some(at_us);
    }
}

impl Job {
    /// Repeats the claim until it has an answer. If it wins, returns its place among the executions.
    async fn claim(&mut self) -> Option<usize> {
        let claimed_us = self.stage.now_us();
        loop {
            self.urls = self.stage.targets.report_urls(&self.key);
            match self.report(Status::Running).await {
                Receipt::Taken | Receipt::Late => break,
                Receipt::Unknown => self.stage.sleep_ms(1_000).await,
                Receipt::Refused => return None,
                Receipt::Cancel => {
                    self.stage.reach("a claim that lost");
                    return None;
                }
            }
        }
        let (attempt, _) = self.any_path();
        let executions = &mut self.stage.recorder.lock().ledger.executions;
        executions.push(Execution {
            attempt,
            claimed_us,
            ..Execution::default()
        });
        Some(executions.len() - 1)
    }

    /// Returns whether it was told to stop.
    async fn work(&mut self, lasts_ms: u64) -> bool {
        let until_us = self.stage.now_us() + lasts_ms * 1_000;
        let is_quiet = self.dice.chance(150);
        while self.stage.now_us() < until_us {
            self.urls = self.stage.targets.report_urls(&self.key);
            if self.dice.chance(30) {
                self.forge().await;
            }
            if !is_quiet && self.report(Status::Running).await == Receipt::Cancel {
                return true;
            }
            self.stage
                .sleep_ms(self.dice.within(HEARTBEAT_MS.0..HEARTBEAT_MS.1))
                .await;
        }
        false
    }

    /// Returns the time at which the report was acknowledged.
    async fn finish(&mut self, status: Status) -> Option<u64> {
        let mut confirmed_us = None;
        for _ in 0..TRIES_MAX {
            if !matches!(self.report(status).await, Receipt::Unknown | Receipt::Refused) {
                confirmed_us = Some(self.stage.now_us());
                break;
            }
            self.stage.sleep_ms(1_000).await;
        }
        if self.claimant.is_none() && self.dice.chance(350) {
            self.stage.sleep_ms(self.dice.within(0..3_000)).await;
            self.stage.reach("a job that reported its end twice");
            let second = self.dice.pick(&[Status::Succeeded, Status::Failed]);
            self.report(second).await;
        }
        confirmed_us
    }

    async fn report(&mut self, status: Status) -> Receipt {
        let (attempt, path) = self.any_path();
        let node = self.dice.index(self.stage.options.nodes);
        let report = Report {
            attempt,
            node,
            status,
            from_us: self.stage.now_us(),
            to_us: u64::MAX,
            receipt: Receipt::Unknown,
        };
        // Recorded first, because the run may end before the response.
        let place = {
            let reports = &mut self.stage.recorder.lock().runs.reports;
            reports.push(report);
            reports.len() - 1
        };
        let mut body = match status {
            Status::Running => json!({ "status": status.name(), "progress": 0.5 }),
            Status::Succeeded | Status::Failed => json!({ "status": status.name(), "output": self.key.fire_id }),
        };
        if let Some(claimant) = &self.claimant {
            body["claimant"] = json!(claimant);
        }
        self.client.turn_to(node);
        let response = self.client.ask_for(Method::POST, &path, body.to_string()).await;
        let receipt = response.as_ref().map_or(Receipt::Unknown, receipt);
        tracing::debug!(attempt, node, ?status, ?response, "report");
        let to_us = self.stage.now_us();
        let report = &mut self.stage.recorder.lock().runs.reports[place];
        (report.to_us, report.receipt) = (to_us, receipt);
        receipt
    }

    /// Reports a failure to a URL with a wrong signature. It is not recorded, so that nothing explains its effect.
    async fn forge(&mut self) {
        let (_, mut path) = self.any_path();
        // The last character may have unused bits.
        let place = path.len() - 4;
        let other = if &path[place..=place] == "0" { "1" } else { "0" };
        path.replace_range(place..=place, other);
        let body = json!({ "status": Status::Failed.name() }).to_string();
        if let Some(response) = self.client.ask_for(Method::POST, &path, body).await {
            let what = format!("a report with a wrong signature is refused: {response}");
            self.stage.demand(response["code"].is_string(), &what);
        }
    }

    /// Mostly the path of the newest URL.
    fn any_path(&mut self) -> (usize, String) {
        let older = if self.claimant.is_none() && self.dice.chance(300) {
            self.dice.index(self.urls.len())
        } else {
            0
        };
        let (attempt, url) = &self.urls[self.urls.len() - 1 - older];
        let path = url.find("/v1/").map(|start| url[start..].to_owned());
        (*attempt, path.expect("a URL of the API"))
    }
}

fn receipt(response: &Value) -> Receipt {
    match (response["cancel"].as_bool(), response["status"].as_u64()) {
        (Some(true), _) => Receipt::Cancel,
        (Some(false), _) if response["late"] == true => Receipt::Late,
        (Some(false), _) => Receipt::Taken,
        (None, Some(400..=407 | 409..=499)) => Receipt::Refused,
        (None, _) => Receipt::Unknown,
    }
}
