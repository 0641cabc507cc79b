//! A model bank that receives the callbacks and checks three invariants: each period that must run is booked
//! (processed) exactly once, a weekly or monthly statement runs only after its days are booked, and xcron lists every
//! unfinished period.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use hyper::HeaderMap;
use jiff::Timestamp;
use serde_json::Value;

use super::file::{File, STATEMENT};
use super::script::Mood;
use crate::campaign::judge::api::{ZONE, header, report_path, text};
use crate::campaign::judge::trial::Transcript;

const TWICE: &str = "periods sent again";
const NOT_OWED: &str = "periods sent or listed although not owed";
const TOO_EARLY: &str = "statements before their days";
const VANISHED: &str = "periods neither done nor listed";
pub const CONTRADICTED: &str = "ledgers that contradict the books";
const NEVER_DONE: &str = "periods that could not be finished";
pub const TOO_GREEN: &str = "green health reports beside unfinished periods";
pub const FIELD_LOST: &str = "replaces that lost period or needs";
pub const DEPLOY_REFUSED: &str = "refused deploys";
pub const MOVE_REFUSED: &str = "refused moves";
pub const REPAIR_REFUSED: &str = "refused repairs";
pub const FAULTS: [&str; 11] = [
    TWICE,
    NOT_OWED,
    TOO_EARLY,
    VANISHED,
    CONTRADICTED,
    NEVER_DONE,
    TOO_GREEN,
    FIELD_LOST,
    DEPLOY_REFUSED,
    MOVE_REFUSED,
    REPAIR_REFUSED,
];

pub struct Job {
    pub task: String,
    pub label: String,
    pub id: String,
    pub report_path: String,
}

pub struct Bank {
    /// The test clock's current time, or the time that it is advancing to.
    pub now: Timestamp,
    /// The tasks and the calendar that the team last deployed with `xcron apply`.
    pub file: File,
    pub mood: Mood,
    /// The `webhook-id` of the request that processed each period, by period label. One map serves both tasks, because
    /// the labels of days, weeks and months never collide.
    booked: BTreeMap<String, String>,
    /// Periods that xcron knows are done. These must never be sent again, even under the same id.
    confirmed: BTreeSet<String>,
    pub jobs: Vec<Job>,
    pub transcript: Transcript,
}

pub fn is_closed(period: &Value) -> bool {
    period["state"] == "succeeded" || period["state"] == "resolved"
}

impl Bank {
    pub fn new(file: File) -> Self {
        Self {
            now: Timestamp::MIN,
            file,
            mood: Mood::Works,
            booked: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            jobs: Vec::new(),
            transcript: Transcript::default(),
        }
    }

    pub fn log(&mut self, what: impl Display) {
        self.transcript.log(ZONE.1.to_datetime(self.now), what);
    }

    pub fn fail(&mut self, kind: &'static str, what: impl Display) {
        self.transcript.fail(ZONE.1.to_datetime(self.now), kind, what);
    }

    pub fn has_booked(&self, label: &str) -> bool {
        self.booked.contains_key(label)
    }

    pub fn book(&mut self, label: &str, id: &str, is_confirmed: bool) {
        self.booked.entry(label.to_owned()).or_insert(id.to_owned());
        self.confirmed.extend(is_confirmed.then(|| label.to_owned()));
    }

    /// Checks and records a callback, and returns the HTTP status to respond with.
    pub fn receive(&mut self, headers: &HeaderMap, body: &Value) -> u16 {
        let [task, id, period] = ["xcron-task-id", "webhook-id", "xcron-period"].map(|name| header(headers, name));
        let (label, mood) = (text(&body["label"]), self.mood);
        let form = if period.is_empty() { "plain run" } else { "period" };
        self.log(format_args!("  {task} sends the {form} {label} as {id:.6}: {mood:?}"));
        if self.confirmed.contains(label) || self.booked.get(label).is_some_and(|booked| booked != id) {
            self.fail(TWICE, label);
        }
        // Skip this check for a run without a period: xcron guarantees only for tasks with `period` that the date needs
        // a run and that the tasks in `needs` have finished it.
        if !period.is_empty() {
            self.check_start(task, label);
        }
        match (mood, report_path(headers)) {
            (Mood::Refuses, _) => 500,
            (Mood::LosesResponse, _) => {
                self.book(label, id, false);
                502
            }
            (Mood::IsSlow, Some(report_path)) => {
                let [task, label, id] = [task, label, id].map(str::to_owned);
                self.jobs.push(Job {
                    task,
                    label,
                    id,
                    report_path,
                });
                202
            }
            _ => {
                self.book(label, id, true);
                200
            }
        }
    }

    fn check_start(&mut self, task: &str, label: &str) {
        let file = self.file;
        let Some((_, due)) = file.owed(task).into_iter().find(|(owed, _)| owed == label) else {
            return self.fail(NOT_OWED, label);
        };
        if file.end_at.is_some_and(|end| end <= due) {
            self.transcript.reach(if task == STATEMENT {
                "statement after the end"
            } else {
                "last day run by name"
            });
        }
        let mut days = file.owed_days().map(|(day, _)| day);
        if let Some(day) = days.find(|day| file.statement_of(*day) == label && !self.has_booked(&day.to_string())) {
            self.fail(TOO_EARLY, format_args!("{label} lacks {day}"));
        }
    }

    /// Compares the periods that the bank has processed with those that xcron has `listed` for `task`, under its
    /// current and former ids. Every unprocessed period that was due by `until` must be listed. Returns whether there
    /// is such a period.
    pub fn check_listing(&mut self, task: &str, listed: &[Value], until: Timestamp) -> bool {
        let owed = self.file.owed(task);
        for period in listed {
            let label = text(&period["period"]);
            match (owed.iter().any(|(owed, _)| owed == label), is_closed(period)) {
                (false, false) => self.fail(NOT_OWED, period),
                (true, true) if !self.has_booked(label) => self.fail(CONTRADICTED, period),
                _ => {}
            }
        }
        let unfinished = self.unfinished(task, until);
        for label in &unfinished {
            if listed.iter().all(|period| period["period"] != *label) {
                self.fail(VANISHED, label);
            }
        }
        !unfinished.is_empty()
    }

    fn unfinished(&self, task: &str, until: Timestamp) -> Vec<String> {
        let owed = self.file.owed(task).into_iter();
        owed.filter(|(label, due)| *due <= until && !self.has_booked(label))
            .map(|(label, _)| label)
            .collect()
    }

    /// Records a fault for each due period that is still not booked after the last repair, and returns the transcript.
    pub fn close(&mut self) -> Transcript {
        for task in [&self.file.clearing_id(), STATEMENT] {
            for label in self.unfinished(task, self.now) {
                self.fail(NEVER_DONE, label);
            }
        }
        self.transcript.clone()
    }
}
