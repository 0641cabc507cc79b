//! A simulated operator, who deploys a team's tasks with `xcron apply`, and repairs unfinished periods with the
//! commands from the manual's guides.
//!
//! The operator trusts xcron: before a retry, it asks the model bank whether a period was already processed only if
//! xcron lists the period as in doubt (possibly done).

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::Method;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::bank::{
    Bank, CONTRADICTED, DEPLOY_REFUSED, FIELD_LOST, Job, MOVE_REFUSED, REPAIR_REFUSED, TOO_GREEN, is_closed,
};
use super::file::{File, STATEMENT, clearing_id};
use super::script::{MOVE_TICK, Mood, Script, Step, midnight_before};
use crate::campaign::judge::api::{Api, ZONE, items, text};
use crate::campaign::judge::guides;

/// The task fields that this test uses and that a client of release 0.2.0 knows. Such a client drops all others when it
/// reads a task and writes it back.
const OLD_FIELDS: [&str; 9] = [
    "owner", "labels", "schedule", "callback", "retry", "delivery", "history", "misfire", "overlap",
];

pub struct Operator {
    pub api: Api,
    pub bank: Arc<Mutex<Bank>>,
    script: Script,
    url: String,
    /// The last time at which the clearing task and the statement task, in this order, were seen to have `period`.
    /// xcron must list every unfinished period that was due by then.
    watched_until: [Timestamp; 2],
    pub is_repairing: bool,
    /// A file that `apply` has refused. It is deployed again once the unfinished work is repaired.
    refused: Option<File>,
}

impl Operator {
    pub fn new(script: &Script, api: Api, url: String) -> Self {
        Self {
            api,
            bank: Arc::new(Bank::new(File::new(script.settings)).into()),
            script: script.clone(),
            url,
            watched_until: [Timestamp::MIN; 2],
            is_repairing: false,
            refused: None,
        }
    }

    fn file(&self) -> File {
        self.bank.lock().file
    }

    fn reach(&self, what: &str) {
        self.bank.lock().transcript.reach(what);
    }

    /// Runs a command whose last argument is a file with this content. Returns whether it has succeeded.
    async fn run_with_file(&mut self, line: &str, content: &str) -> bool {
        let file = tempfile::Builder::new()
            .suffix(".json")
            .tempfile()
            .expect("a temporary file");
        std::fs::write(&file, content).expect("writable");
        let mut words = guides::arguments(line);
        words.push(file.path().display().to_string());
        let result = self.api.command(&words).await;
        let (Ok(printed) | Err(printed)) = &result;
        let is_telling = |line: &&str| {
            ["note", "warning", "error", "mported"]
                .iter()
                .any(|word| line.contains(word))
        };
        let shown: Vec<_> = printed
            .lines()
            .filter(|line| result.is_err() || is_telling(line))
            .collect();
        self.bank.lock().log(format_args!("{line}\n{}", shown.join("\n")));
        result.is_ok()
    }

    async fn apply(&mut self, file: File) -> bool {
        let content = file.json(&self.url).to_string();
        let is_done = self
            .run_with_file("xcron apply --owner team --prune --yes -f", &content)
            .await;
        if is_done {
            self.bank.lock().file = file;
        }
        is_done
    }

    async fn ledger(&mut self, id: &str) -> Value {
        let page = self.api.get(&format!("/v1/tasks/{id}/periods?page_size=100")).await;
        page.unwrap_or_default()
    }

    pub async fn act(&mut self, tick: usize) {
        for step in self.script.steps_at(tick) {
            self.take(step).await;
        }
    }

    /// Carries out one step of the script. Skips the step if it does not apply to the tasks that are currently
    /// deployed.
    pub async fn take(&mut self, step: Step) {
        let Bank { mut file, now, .. } = *self.bank.lock();
        let is_complete = file.has_clearing && file.has_statement && file.has_periods;
        // Once the clearing task has `end_at`, it is not renamed, pruned or rolled back, because `apply` does not
        // create a task whose schedule has ended.
        let is_endless = file.end_at.is_none();
        // Skip edits while the statement task exists without the clearing task that it needs, because xcron may refuse
        // them.
        let is_valid = file.has_clearing || !file.has_statement;
        self.bank.lock().log(format_args!("{step:?}"));
        match step {
            Step::Bank(mood) => return self.bank.lock().mood = mood,
            Step::Repair => return self.start_repair(),
            Step::OldClient if is_valid => return self.replace_as_old_client().await,
            Step::Edit if is_valid => file.edits += 1,
            Step::Rename if is_complete && is_endless => file.renames += 1,
            Step::Prune { clearing, statement } if is_endless || !clearing => {
                file.has_clearing &= !clearing;
                file.has_statement &= !statement;
            }
            Step::RollBack if is_endless => file.has_periods = false,
            Step::RollForward => (file.has_clearing, file.has_statement, file.has_periods) = (true, true, true),
            // Remove a holiday only after the following run, because `{{due-1bd}}` would otherwise name the holiday.
            Step::ForgetHolidays => file.holidays_from = ZONE.1.to_datetime(now - SignedDuration::from_hours(2)).date(),
            Step::End(hours) if is_complete && file.end_at.is_none_or(|end| now < end) => {
                let end = midnight_before(ZONE.1.to_datetime(now).date()) + SignedDuration::from_hours(hours);
                file.end_at = Some(end);
                // Skip this step if no run would be left before `end_at`, because xcron refuses such an edit as a
                // likely mistake.
                if !file.owed_days().any(|(_, due)| now < due && due < end) {
                    return;
                }
            }
            _ => return,
        }
        self.reach(&format!("{step:?}"));
        if !self.apply(file).await {
            self.refused = Some(file);
            self.start_repair();
        }
    }

    async fn replace_as_old_client(&mut self) {
        // Make the same label edit in the team's apply file. Otherwise a later import would rightly refuse the exported
        // task, because it would differ from the one that the file creates.
        self.bank.lock().file.edits += 1;
        for id in [&self.file().clearing_id(), STATEMENT] {
            let path = format!("/v1/tasks/{id}");
            let Ok(before) = self.api.get(&path).await else {
                continue;
            };
            let mut task: Value = OLD_FIELDS
                .into_iter()
                .filter_map(|field| Some((field, before.get(field)?.clone())))
                .collect();
            task["labels"]["edit"] = json!(self.file().edits.to_string());
            let response = self.api.call(Method::PUT, &path, &task).await;
            let after = self.api.get(&path).await.unwrap_or_default();
            if response.is_err() || ["period", "needs"].iter().any(|field| before[field] != after[field]) {
                let (Ok(response) | Err(response)) = response;
                self.bank.lock().fail(FIELD_LOST, format_args!("{id}: {response}"));
            }
            self.reach("OldClient");
        }
    }

    /// Moves the team to the new cluster at `address`, by importing its namespace's lines of `export`. Running jobs
    /// finish their work, but cannot report it to the new cluster.
    pub async fn move_to(&mut self, address: SocketAddr, export: &str) {
        self.api.move_to(address);
        let (file, jobs) = (self.file(), self.take_jobs());
        for job in jobs {
            self.bank.lock().book(&job.label, &job.id, false);
        }
        // Ignore the result of this `apply`: it may fail if the statement task needs a clearing task that is deleted or
        // has ended.
        if let [Step::Move { applies_first: true }] = self.script.steps_at(MOVE_TICK)[..] {
            self.apply(file).await;
        }
        let mark = format!(r#""namespace":"{}""#, self.api.namespace);
        // A part of an export must not claim to begin one, or the import would expect its last line too.
        let lines: String = export
            .replace(r#","first":true}"#, "}")
            .split_inclusive('\n')
            .filter(|line| line.contains(&mark))
            .collect();
        if !(self.run_with_file("xcron import", &lines).await && self.apply(file).await) {
            self.bank.lock().fail(MOVE_REFUSED, lines);
        }
        self.reach("Move");
    }

    fn take_jobs(&self) -> Vec<Job> {
        std::mem::take(&mut self.bank.lock().jobs)
    }

    pub async fn finish_jobs(&mut self) {
        for Job {
            task,
            label,
            id,
            report_path,
        } in self.take_jobs()
        {
            self.bank.lock().book(&label, &id, true);
            let (Ok(response) | Err(response)) = self
                .api
                .send(Method::POST, &report_path, &json!({"status": "succeeded"}))
                .await;
            self.bank
                .lock()
                .log(format_args!("  the job of {label} succeeds: {response}"));
            if !self.file().has_ledger(&task) {
                self.reach("report after a delete");
            }
            let ledger = self.ledger(&task).await;
            if !items(&ledger["periods"])
                .iter()
                .any(|period| period["period"] == label && is_closed(period))
            {
                self.bank
                    .lock()
                    .fail(CONTRADICTED, format_args!("the job of {label} has succeeded: {ledger}"));
            }
        }
    }

    pub async fn check_listing(&mut self, health: &Value) {
        let Bank { file, now, .. } = *self.bank.lock();
        let names = [
            (0..=file.renames).rev().map(clearing_id).collect(),
            vec![STATEMENT.to_owned()],
        ];
        let mut has_unfinished = false;
        for (index, ids) in names.iter().enumerate() {
            if file.has_ledger(&ids[0]) {
                self.watched_until[index] = now;
            }
            let mut listed = Vec::new();
            for id in ids {
                listed.extend_from_slice(items(&self.ledger(id).await["periods"]));
            }
            has_unfinished |= self
                .bank
                .lock()
                .check_listing(&ids[0], &listed, self.watched_until[index]);
        }
        // This check runs many hours after the latest due time, so the health report must show any unfinished work,
        // unless a job is still running.
        if has_unfinished && self.bank.lock().jobs.is_empty() {
            let report = self.api.own_part(health);
            let is_warning = |finding: &Value| finding["kind"] == "overdue" || finding["kind"] == "open_failures";
            if report["status"] == "ok" || !items(&report["findings"]).iter().any(is_warning) {
                self.bank.lock().fail(TOO_GREEN, report);
            }
        }
    }

    fn start_repair(&mut self) {
        self.is_repairing = true;
        self.bank.lock().mood = Mood::Works;
    }

    /// Retries or resolves the oldest unfinished period that waits for a person. The repair is over when there is none.
    pub async fn repair(&mut self) {
        if !self.is_repairing {
            return;
        }
        let file = self.file();
        for id in (0..=file.renames).rev().map(clearing_id).chain([STATEMENT.to_owned()]) {
            let ledger = self.ledger(&id).await;
            let mut unfinished = items(&ledger["periods"])
                .iter()
                .rev()
                .filter(|period| !is_closed(period));
            let Some(period) = unfinished.find(|period| period["waits_for"]["cause"] != "parent") else {
                continue;
            };
            // Read the task from the node instead of trusting the file, because an `apply` that failed halfway may have
            // changed one of the tasks.
            let task = self.api.get(&format!("/v1/tasks/{id}")).await.unwrap_or_default();
            let label = text(&period["period"]);
            let is_booked = period["in_doubt"] == true && self.bank.lock().has_booked(label);
            let words = if is_booked || task["period"].is_null() {
                self.reach(if is_booked {
                    "in doubt and booked"
                } else {
                    "resolved without its task"
                });
                self.bank.lock().book(label, "by hand", true);
                guides::resolve(&id, Some(label))
            } else {
                guides::retry(&id, Some(label))
            };
            self.bank.lock().log(format_args!(
                "xcron {} ({} {})",
                words.join(" "),
                period["state"],
                period["reason"]
            ));
            if let Err(refusal) = self.api.command(&words).await {
                self.bank
                    .lock()
                    .fail(REPAIR_REFUSED, format_args!("{period}: {refusal}"));
                break;
            }
            return;
        }
        self.is_repairing = false;
    }

    /// Deploys the file that `xcron apply` refused earlier, now that the unfinished periods are repaired. A second
    /// refusal is recorded as a fault.
    pub async fn deploy_again(&mut self) {
        let (old, Some(mut file)) = (self.file(), self.refused.take()) else {
            return;
        };
        // xcron refuses to add `period` to a task that has open failures, so resolve the runs that failed while the
        // task had no `period`. xcron then lists their days as periods in doubt (possibly done).
        for failure in self
            .api
            .open_failures()
            .await
            .iter()
            .filter(|failure| failure["period"].is_null())
        {
            let mut words = guides::resolve(text(&failure["task"]), None);
            words.push(text(&failure["fire_id"]).to_owned());
            if let Err(refusal) = self.api.command(&words).await {
                self.bank.lock().fail(REPAIR_REFUSED, refusal);
            }
        }
        if file.renames > old.renames {
            self.reach("safe rename");
            let pause = format!("/v1/tasks/{}/pause", old.clearing_id());
            let response = self.api.post(&pause, &json!({})).await;
            assert!(response.is_ok() || self.api.is_unsure, "{response:?}");
            let ledger = self.ledger(&old.clearing_id()).await;
            let newest = text(&ledger["periods"][0]["period"]).parse().ok();
            file.first = newest.map(|day| file.working_day_after(day)).or(file.first);
        }
        if !self.apply(file).await {
            self.bank.lock().fail(DEPLOY_REFUSED, "nothing is unfinished");
        }
    }
}
