//! What the receivers of one pipeline have done, and the law. It has its own arithmetic of dates.

use std::collections::{BTreeMap, BTreeSet};

use hyper::HeaderMap;
use jiff::civil::{Date, date};
use jiff::tz::offset;
use jiff::{Timestamp, ToSpan};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::campaign::judge::api::{header, report_path};

/// Each needs the one before it.
pub const TASKS: [&str; 3] = ["file", "clearing", "statement"];
/// A Monday.
pub const FIRST: Date = date(2027, 3, 8);
/// The periods of the dates up to this one are owed at the end.
pub const LAST: Date = date(2027, 4, 4);

#[derive(Debug, Default)]
pub struct Record {
    /// The work was done once under each.
    pub ids: BTreeSet<String>,
    /// How often a person has asked to do it again.
    pub repeats: usize,
    pub is_resolved: bool,
    /// xcron was told that it is done, and nobody has asked for it since.
    pub is_settled: bool,
}

pub struct Job {
    pub period: (usize, String),
    pub id: String,
    pub report_path: String,
    /// The operator has cancelled it or deleted its task, so it need not hold back another.
    pub is_ended: bool,
}

#[derive(Default)]
pub struct Books {
    pub units: [&'static str; 3],
    /// The dates that the calendar turns from business days into days off or back, and all that it ever has.
    pub exceptions: BTreeSet<Date>,
    pub ever_changed: BTreeSet<Date>,
    /// The dates that lost their holiday when they may already have ended, depending on the zone. They are owed only if listed.
    pub freed_late: BTreeSet<String>,
    pub periods: BTreeMap<(usize, String), Record>,
    pub jobs: Vec<Job>,
    /// One for each task, whose requests come in a fixed order. None once the receivers work.
    pub moods: Option<[StdRng; 3]>,
    pub log: Vec<String>,
    pub faults: Vec<String>,
}

pub fn is_weekend(date: Date) -> bool {
    date.weekday().to_monday_zero_offset() > 4
}

impl Books {
    pub fn label(&self, task: usize, date: Date) -> String {
        date.strftime(match self.units[task] {
            "month" => "%Y-%m",
            "week" => "%G-W%V",
            _ => "%F",
        })
        .to_string()
    }

    fn has(&self, task: usize, date: Date) -> bool {
        self.units[task] != "business_day" || is_weekend(date) == self.exceptions.contains(&date)
    }

    pub fn owed(&self, task: usize) -> BTreeSet<String> {
        let dates = FIRST
            .series(1.day())
            .take_while(|date| *date <= LAST && (self.units[task] != "month" || date.month() == 3));
        dates
            .filter(|date| self.has(task, *date))
            .map(|date| self.label(task, date))
            .collect()
    }

    /// The operator is about to toggle this date in the calendar.
    pub fn note_calendar_change(&mut self, date: Date, now: Timestamp) {
        let has_ended_somewhere = date < offset(11).to_datetime(now).date();
        if has_ended_somewhere && !is_weekend(date) && self.exceptions.contains(&date) {
            self.freed_late.insert(date.to_string());
        }
    }

    pub fn record(&mut self, task: usize, label: &str) -> &mut Record {
        self.periods.entry((task, label.to_owned())).or_default()
    }

    pub fn is_done(&self, task: usize, label: String) -> bool {
        self.periods
            .get(&(task, label))
            .is_some_and(|record| record.is_resolved || !record.ids.is_empty())
    }

    pub fn fail(&mut self, task: usize, label: &str, what: &str) {
        self.faults.push(format!("{} {label} {what}", TASKS[task]));
        self.log.push(format!("FAULT: {what}"));
    }

    /// Jobs cannot report to the new node, and an unfinished repeat gets another id there.
    pub fn note_import(&mut self) {
        self.log.push("import".to_owned());
        self.jobs.clear();
        for record in self.periods.values_mut() {
            record.repeats *= 2;
        }
    }

    /// Returns the status of the response.
    pub fn receive(&mut self, headers: &HeaderMap) -> u16 {
        let header = |name| header(headers, name);
        let task = TASKS
            .iter()
            .position(|task| *task == header("xcron-task-id"))
            .expect("a known task");
        let (label, id) = (header("xcron-period"), header("webhook-id"));
        let mood = self.moods.as_mut().map(|moods| moods[task].random_range(0..10));
        self.log.push(format!(
            "  {} {} {label} {id:.6} {} {mood:?}",
            header("xcron-due"),
            TASKS[task],
            header("xcron-trigger")
        ));
        self.check_start(task, label);
        match (mood, report_path(headers)) {
            (Some(0), _) => 500,
            (Some(1), _) => 410,
            (Some(3..7), Some(report_path)) => {
                self.jobs.push(Job {
                    period: (task, label.to_owned()),
                    id: id.to_owned(),
                    report_path,
                    is_ended: false,
                });
                202
            }
            _ => {
                self.complete(task, label, id);
                self.record(task, label).is_settled = mood != Some(2);
                if mood == Some(2) { 502 } else { 200 }
            }
        }
    }

    fn check_start(&mut self, task: usize, label: &str) {
        if self.record(task, label).is_settled {
            self.fail(task, label, "was sent again although it is closed");
        }
        if self.jobs.iter().any(|job| job.period.0 == task && !job.is_ended) {
            self.fail(task, label, "was sent while another period is running");
        }
        let Some(parent) = task.checked_sub(1) else { return };
        let mut dates = FIRST
            .series(1.day())
            .take(60)
            .filter(|date| self.label(task, *date) == label);
        let is_needed =
            |date: &Date| self.units[parent] == "day" || !(is_weekend(*date) || self.ever_changed.contains(date));
        if let Some(date) = dates.find(|date| is_needed(date) && !self.is_done(parent, self.label(parent, *date))) {
            self.fail(task, label, &format!("was sent before its parent's {date}"));
        }
    }

    /// The receivers deduplicate by `webhook-id`.
    pub fn complete(&mut self, task: usize, label: &str, id: &str) {
        let record = self.record(task, label);
        record.ids.insert(id.to_owned());
        if record.ids.len() > 1 + record.repeats {
            self.fail(task, label, "was done twice");
        }
    }
}
