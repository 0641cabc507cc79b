//! Records one team's callbacks and alerts, and checks them against each other and against the health report.

use std::collections::{BTreeMap, BTreeSet};

use hyper::HeaderMap;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::script::{START, Settings, Task};
use super::work::{Item, SLACK, State, Verdict, Work};
use crate::campaign::judge::api::{header, items, report_path, text, time};
use crate::campaign::judge::trial::Transcript;

const MISSING_ALERT: &str = "missing alerts";
const MISSING_REMINDER: &str = "missing reminders";
const NEEDLESS_ALERT: &str = "needless alerts";
const REPEATED_ALERT: &str = "needless repeats of an alert";
const NEEDLESS_REMINDER: &str = "needless reminders";
const TOO_GREEN: &str = "health reports that lack overdue work";
const TOO_RED: &str = "health reports with work that is not overdue";
pub const REFUSED: &str = "refused repairs";
const NOT_STARTED: &str = "repairs that started nothing";
const WRONG_REQUEST: &str = "requests for closed work or under a new id";
pub const FAULTS: [&str; 10] = [
    MISSING_ALERT,
    MISSING_REMINDER,
    NEEDLESS_ALERT,
    REPEATED_ALERT,
    NEEDLESS_REMINDER,
    TOO_GREEN,
    TOO_RED,
    REFUSED,
    NOT_STARTED,
    WRONG_REQUEST,
];

const DAY: SignedDuration = SignedDuration::from_hours(24);

pub struct Records {
    pub work: Work,
    /// Each earlier version of `work`, with the time at which it was replaced. An alert can arrive late, so it is
    /// checked against the version that was current when it was raised.
    history: Vec<(Timestamp, Work)>,
    /// The URL path at which each running job reports its outcome, by the job's index in `work.items`.
    pub jobs: BTreeMap<usize, String>,
    /// The runs and periods, as indexes into `work.items`, that xcron must send at once after the operator's latest
    /// step.
    pub must_start: BTreeSet<usize>,
    /// The number of alerts about each run or period, by its index in `work.items`.
    told: BTreeMap<usize, usize>,
    /// When the latest alert or reminder about each task's unfinished work was raised. The next field counts only
    /// reminders (`still_overdue` events).
    told_at: [Option<Timestamp>; Task::ALL.len()],
    reminded_at: [Timestamp; Task::ALL.len()],
    /// The indexes in `work.items` whose missing alert or reminder has already been recorded as a fault, so that it is
    /// not recorded again.
    given_up: BTreeSet<usize>,
    message_ids: BTreeSet<String>,
    /// Whether an alert message reached the limit on the events that it lists individually. Some events may then be
    /// missing from these records, so the script cannot be checked.
    has_overflowed: bool,
    pub has_heard_last_failure: bool,
    pub log: Transcript,
}

impl Records {
    pub fn new(settings: Settings) -> Self {
        Self {
            work: Work::new(settings),
            history: Vec::new(),
            jobs: BTreeMap::new(),
            must_start: BTreeSet::new(),
            told: BTreeMap::new(),
            told_at: Default::default(),
            reminded_at: Default::default(),
            given_up: BTreeSet::new(),
            message_ids: BTreeSet::new(),
            has_overflowed: false,
            has_heard_last_failure: false,
            log: Transcript::default(),
        }
    }

    pub fn transcript(&self) -> Option<Transcript> {
        (!self.has_overflowed).then(|| self.log.clone())
    }

    pub fn change(&mut self, now: Timestamp) -> &mut Work {
        self.history.push((now, self.work.clone()));
        &mut self.work
    }

    /// Records a request of a task, and returns the status of the response.
    pub fn receive(&mut self, now: Timestamp, headers: &HeaderMap) -> u16 {
        let task = Task::with_id(header(headers, "xcron-task-id")).expect("a known task");
        let [id, period, attempt] = ["webhook-id", "xcron-period", "xcron-attempt"].map(|name| header(headers, name));
        let due = time(&header(headers, "xcron-due").into()).expect("a due time");
        let work = self.change(now);
        let is_meant = |item: &Item| {
            item.period
                .map_or(task != Task::Report || item.due[0] == due, |own| own == period)
        };
        let known = work.of(task).find(|(_, item)| is_meant(item)).map(|(index, _)| index);
        let index = known.unwrap_or_else(|| {
            work.items
                .push(Item::new(task, due.duration_since(START).as_hours() / 24, None));
            work.items.len() - 1
        });
        let (state, status) = match (work.controls[task as usize].is_broken, report_path(headers)) {
            (true, _) if attempt.parse::<u32>().expect("a number") < work.settings.attempts => (State::Retrying, 500),
            (true, _) => (State::Failed, 500),
            (false, None) => (State::Closed(now), 200),
            (false, Some(path)) => {
                self.jobs.insert(index, path);
                (State::Running(now), 202)
            }
        };
        self.log.log(
            now,
            format_args!("{} {period} {id:.6}, attempt {attempt}: {status}", task.id()),
        );
        let item = &mut self.work.items[index];
        if matches!(item.state, State::Closed(_)) || item.id.get_or_insert(id.to_owned()) != id {
            self.log.fail(now, WRONG_REQUEST, format_args!("{item:?}"));
        }
        (item.state, item.retry_at) = (state, now + SignedDuration::from_mins(self.work.settings.retry_mins));
        self.must_start.remove(&index);
        status
    }

    /// Records an alert message that xcron sent to the chat channel, and records a fault for each needless alert or
    /// reminder in it.
    pub fn hear(&mut self, message: &Value) {
        if !self.message_ids.insert(text(&message["id"]).to_owned()) {
            return;
        }
        let mut events = items(&message["events"]).to_vec();
        self.has_overflowed |= events.len() >= xcron_client::types::limits::ALERT_SAMPLES_MAX;
        events.sort_by_key(|event| time(&event["at"]));
        for event in &events {
            let Some(task) = Task::with_id(text(&event["task"])) else {
                self.has_heard_last_failure = true;
                continue;
            };
            let (kind, at) = (text(&event["kind"]), time(&event["at"]).expect("a time"));
            let shown = ["runs", "reason", "excerpt"]
                .map(|name| event[name].to_string())
                .join(" ");
            self.log.log(
                at,
                format_args!("chat: {} {kind} {:.6} {shown}", task.id(), text(&event["fire_id"])),
            );
            self.log.reach(&format!("alert {kind}"));
            let named = self.named_by(task, event, at);
            match kind {
                "overdue" => self.judge_alert(&named, at),
                "still_overdue" => self.judge_reminder(task, at),
                "failed" => {}
                _ => continue,
            }
            self.told_at[task as usize] = Some(at);
            for index in named.into_iter().filter(|_| kind != "still_overdue") {
                *self.told.entry(index).or_default() += 1;
            }
        }
    }

    /// Returns the indexes in `work.items` that an alert event is about, at most the event's `runs`. These are the
    /// periods named in its text or, if there are none, the run with its `fire_id` and the unfinished runs after it.
    fn named_by(&self, task: Task, event: &Value, at: Timestamp) -> Vec<usize> {
        let words = text(&event["excerpt"]).split(|letter: char| letter != '-' && !letter.is_ascii_digit());
        let periods = words.filter_map(|word| self.work.of(task).find(|(_, item)| item.period == Some(word)));
        let mut named: Vec<_> = periods.collect();
        if named.is_empty() {
            let is_other = |item: &Item| item.id.as_ref().is_some_and(|id| event["fire_id"] != *id);
            let mut runs = self.work.of(task).skip_while(|(_, item)| is_other(item));
            named.extend(runs.next());
            named.extend(runs.filter(|(_, item)| item.is_owed(at)));
        }
        let count = event["runs"].as_u64().unwrap_or(1);
        named.into_iter().zip(0..count).map(|((index, _), _)| index).collect()
    }

    /// Returns whether the item had one of the `wanted` verdicts at `at`, before or after any change at that instant.
    fn had_verdict(&self, index: usize, at: Timestamp, wanted: &[Verdict]) -> bool {
        let first = self.history.partition_point(|(until, _)| *until < at);
        let last = self.history.partition_point(|(until, _)| *until <= at);
        let mut forms = (first..=last).map(|number| self.history.get(number).map_or(&self.work, |(_, work)| work));
        forms.any(|work| {
            work.items
                .get(index)
                .is_some_and(|item| wanted.contains(&work.verdict(item, at)))
        })
    }

    fn judge_alert(&mut self, named: &[usize], at: Timestamp) {
        if named.is_empty() || self.work.settings.is_muted {
            self.log.fail(
                at,
                NEEDLESS_ALERT,
                "it names no known work, or the rule has turned it off",
            );
        }
        for &index in named {
            let item = &self.work.items[index];
            // A run without a period may be reported again after each manual retry (redrive), which counts as new work.
            // A period stays the same work, so it gets no second `overdue` alert.
            let allowed = if item.period.is_some() { 0 } else { 2 * item.redrives };
            if !self.had_verdict(index, at, &[Verdict::Either, Verdict::Overdue]) {
                self.log.fail(at, NEEDLESS_ALERT, format_args!("{item:?}"));
            } else if self.told.get(&index).is_some_and(|times| *times > allowed) {
                self.log.fail(at, REPEATED_ALERT, format_args!("{item:?}"));
            }
        }
    }

    fn judge_reminder(&mut self, task: Task, at: Timestamp) {
        let is_unfinished = self.work.of(task).any(|(index, item)| {
            item.period.is_some()
                && item.due[0] < at
                && item.closed_at().is_none_or(|closed| at <= closed)
                && self.is_known(index)
        });
        let previous = std::mem::replace(&mut self.reminded_at[task as usize], at);
        if !is_unfinished || at + SLACK < previous + DAY || self.work.settings.is_muted {
            self.log.fail(at, NEEDLESS_REMINDER, task.id());
        }
    }

    fn is_known(&self, index: usize) -> bool {
        self.told.contains_key(&index) || self.given_up.contains(&index)
    }

    /// Returns the runs and periods, as indexes into `work.items`, for which an alert or a reminder should have arrived
    /// by `now` but has not. Each comes with the kind of fault.
    pub fn untold(&self, now: Timestamp) -> Vec<(usize, &'static str)> {
        let is_muted = self.work.settings.is_muted;
        let lacking = self.work.items.iter().enumerate().filter_map(|(index, item)| {
            match self.work.verdict(item, now) {
                Verdict::Failed => {}
                Verdict::Overdue if !is_muted => {}
                _ => return None,
            }
            if !self.is_known(index) {
                return Some((index, MISSING_ALERT));
            }
            // A reminder is due 24 hours after the last alert. If the period failed before it became overdue, those
            // hours may count from when it became overdue.
            let is_stale =
                self.told_at[item.task as usize]?.max(item.due[1] + self.work.overdue_after()) + DAY + SLACK <= now;
            (is_stale && item.period.is_some() && !is_muted).then_some((index, MISSING_REMINDER))
        });
        lacking.filter(|_| !self.has_overflowed).collect()
    }

    pub fn check_chat(&mut self, now: Timestamp) {
        for (index, fault) in self.untold(now) {
            let item = &self.work.items[index];
            self.log.fail(now, fault, format_args!("{item:?}"));
            self.given_up.insert(index);
            self.told_at[item.task as usize] = None;
        }
    }

    pub fn check_health(&mut self, now: Timestamp, report: &Value) {
        for task in Task::ALL {
            let count = |kind: &str| -> u64 {
                let findings = items(&report["findings"]).iter();
                let its = findings.filter(|finding| finding["task"] == task.id() && finding["kind"] == kind);
                its.filter_map(|finding| finding["count"].as_u64()).sum()
            };
            // The health report must list `unfinished` items as either overdue or failed, and between `at_least` and
            // `at_most` of the task's items as overdue.
            let (mut unfinished, mut at_least, mut at_most) = (0, 0, 0);
            for (_, item) in self.work.of(task) {
                match self.work.verdict(item, now) {
                    Verdict::OnTime => {}
                    Verdict::Exempt(why) => self.log.reach(&format!("exempt {why}")),
                    Verdict::Either => at_most += 1,
                    Verdict::Failed if item.period.is_none() => unfinished += 1,
                    Verdict::Failed => (unfinished, at_most) = (unfinished + 1, at_most + 1),
                    // A delete turns unfinished periods into open failures.
                    Verdict::Overdue if self.work.controls[task as usize].is_deleted => {
                        (unfinished, at_most) = (unfinished + 1, at_most + 1);
                    }
                    Verdict::Overdue => (unfinished, at_least, at_most) = (unfinished + 1, at_least + 1, at_most + 1),
                }
            }
            let (overdue, failed) = (count("overdue"), count("open_failures"));
            let is_all_done = self.work.of(task).all(|(_, item)| !item.is_owed(now));
            if overdue < at_least || overdue + failed < unfinished || unfinished > 0 && report["status"] == "ok" {
                self.log
                    .fail(now, TOO_GREEN, format_args!("{} has {unfinished}: {report}", task.id()));
            } else if overdue > at_most || failed > 0 && is_all_done {
                self.log
                    .fail(now, TOO_RED, format_args!("{} has {at_most}: {report}", task.id()));
            }
        }
    }

    /// Returns a run or period that the operator's latest step should have started, but for which no request has
    /// arrived.
    pub fn unstarted(&self, now: Timestamp) -> Option<&Item> {
        let mut items = self.must_start.iter().map(|index| &self.work.items[*index]);
        items.find(|item| self.work.is_free(item, now))
    }

    pub fn check_started(&mut self, now: Timestamp) {
        if let Some(item) = self.unstarted(now).cloned() {
            self.log.fail(now, NOT_STARTED, format_args!("{item:?}"));
        }
        self.must_start.clear();
    }
}
