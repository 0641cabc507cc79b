//! The team's operator, who deploys with `xcron apply` and repairs with the commands of the guides.
//!
//! The operator trusts xcron: only a period that is listed as in doubt is looked up in the bank's books before it is retried.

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
use crate::judge::api::{Api, ZONE, items, text};
use crate::judge::guides;

/// The fields of these tasks that a client of release 0.2.0 knows.
const OLD_FIELDS: [&str; 9] = [
    "owner", "labels", "schedule", "callback", "retry", "delivery", "history", "misfire", "overlap",
];

pub struct Operator {
    pub api: Api,
    pub bank: Arc<Mutex<Bank>>,
    script: Script,
    url: String,
    /// When the clearing and the statement last had `period`. Their ledgers must list what was due by then.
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

    /// Takes the step, if it makes sense for the file that is deployed.
    pub async fn take(&mut self, step: Step) {
        let Bank { mut file, now, .. } = *self.bank.lock();
        let is_complete = file.has_clearing && file.has_statement && file.has_periods;
        // `apply` does not create a task that has ended, so a team keeps such a parent as it is.
        let is_endless = file.end_at.is_none();
        // A statement whose parent is gone may be refused at its next change.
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
                // An edit that leaves no run is refused as a likely mistake.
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
        // The file gets the same edit. Otherwise an import would rightly refuse the task as different from the applied one.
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

    /// Imports the team's lines of the export into the new cluster. Running jobs finish, but cannot report there.
    pub async fn move_to(&mut self, address: SocketAddr, export: &str) {
        self.api.move_to(address);
        let (file, jobs) = (self.file(), self.take_jobs());
        for job in jobs {
            self.bank.lock().book(&job.label, &job.id, false);
        }
        // This may fail, for a statement whose parent is gone or has ended.
        if let [Step::Move { applies_first: true }] = self.script.steps_at(MOVE_TICK)[..] {
            self.apply(file).await;
        }
        let mark = format!(r#""namespace":"{}""#, self.api.namespace);
        let lines: String = export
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
        // A tick comes many hours after the latest due time, so unfinished work must be reported unless a job is
        // running.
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
            // A deploy that broke off may have changed one of the tasks.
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

    /// Deploys again the file that was refused before the repair. A second refusal is a fault.
    pub async fn deploy_again(&mut self) {
        let (old, Some(mut file)) = (self.file(), self.refused.take()) else {
            return;
        };
        // Open failures of plain runs block adding `period` again, so resolve them. Their days return as periods in
        // doubt.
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
