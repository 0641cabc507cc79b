//! What the operator has asked for: the task's definition, and the runs that follow from it and from each accepted action.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::campaign::judge::api::{ZONE, time_of};
use crate::campaign::judge::script::{
    Body, Edit, LAST_OWED_TICK, Settings, Story, TICK_HOURS, TICKS_PER_DAY, TIMEOUT_TICKS,
};

#[derive(Clone, Copy)]
pub struct Definition {
    story: Story,
    /// The tick of the first run.
    pub first: i64,
    label: i64,
    is_respelled: bool,
    excluded_tick: Option<i64>,
}

impl Definition {
    pub fn new(story: Story) -> Self {
        Self {
            story,
            first: 2,
            label: 0,
            is_respelled: false,
            excluded_tick: None,
        }
    }

    /// The ticks between two runs.
    fn period(self) -> Option<i64> {
        match self.story {
            Story::Clearing => Some(TICKS_PER_DAY),
            Story::Prices => Some(TICKS_PER_DAY / 2),
            Story::Order => None,
        }
    }

    /// Whether it is due at this tick, holidays aside.
    pub fn has(self, tick: i64) -> bool {
        self.period().map_or(tick, |period| tick.rem_euclid(period)) == self.first
    }

    pub fn edited(mut self, edit: Edit, tick: i64) -> Self {
        match edit {
            Edit::Label => self.label += 1,
            Edit::Respell => self.is_respelled ^= true,
            Edit::Exclude => self.excluded_tick = Some((365 + tick) * TICKS_PER_DAY),
            Edit::Move(to) => self.first = self.period().map_or(tick + 1 + to, |period| to % period),
        }
        self
    }

    fn schedule(self) -> Value {
        let (at, hour) = (time_of(self.first), self.first * TICK_HOURS);
        let cron = match (self.story, self.is_respelled) {
            (Story::Order, false) => return json!({"at": at.to_string()}),
            (Story::Order, true) => return json!({"at": at.display_with_offset(ZONE.1).to_string()}),
            (Story::Clearing, false) => format!("0 {hour} * * *"),
            (Story::Clearing, true) => format!("00 {hour:02} * * *"),
            (Story::Prices, false) => format!("0 {hour},{} * * *", hour + 12),
            (Story::Prices, true) => format!("0 {},{hour} * JAN-DEC *", hour + 12),
        };
        let mut schedule = json!({"cron": cron, "timezone": ZONE.0, "calendar": {"name": "bank"}});
        if let Some(tick) = self.excluded_tick {
            let [from, to] = [tick, tick + TICKS_PER_DAY].map(|tick| time_of(tick).to_string());
            schedule["exclude"] = json!([{"from": from, "to": to}]);
        }
        schedule
    }

    pub fn json(self, settings: Settings, url: &str) -> Value {
        let hours = |ticks: i64| format!("{}h", ticks * TICK_HOURS);
        // The timeout is in real time, and must not pass on a busy machine.
        let mut callback = json!({"url": url, "timeout": "10m", "body": {}});
        match settings.body {
            Body::Plain => {}
            Body::Batch => callback["batch"] = json!({}),
            Body::Window => {
                (callback["template"], callback["body"]) = (json!(true), json!({"from": "{{last_success}}"}));
            }
        }
        if self.story == Story::Clearing {
            let heartbeat = format!("{}h", TICK_HOURS + 1);
            callback["completion"] =
                json!({"timeout": hours(TIMEOUT_TICKS), "heartbeat": heartbeat, "rerun": settings.may_rerun});
        }
        let delay = hours(settings.retry_ticks);
        json!({
            "schedule": self.schedule(), "callback": callback, "overlap": settings.overlap, "retention": "30d",
            "labels": {"edit": self.label.to_string()},
            "retry": {"max_attempts": 3, "initial_delay": delay, "max_delay": delay, "factor": 1, "jitter": "0%"},
        })
    }
}

/// The runs of one due time. A backfill or a manual run adds one.
#[derive(Clone, Copy, Default)]
pub struct Runs {
    pub owed: usize,
    pub allowed: usize,
}

/// Why a tick of the schedule owes no run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Waiver {
    Skipped,
    /// Its run was touched to another time.
    Moved,
    /// The operator has given it up, but a later action may have brought it back.
    Optional,
}

#[derive(Clone, Copy)]
pub struct Touch {
    pub from: i64,
    pub to: i64,
}

#[derive(Default)]
pub struct Expected {
    pub runs: BTreeMap<Timestamp, Runs>,
    /// The schedule's due times so far, and whether each owes a run.
    pub scheduled: BTreeMap<Timestamp, bool>,
    pub waivers: BTreeMap<i64, Waiver>,
    pub touch: Option<Touch>,
    /// In days since the start.
    pub holidays: BTreeSet<i64>,
    pub paused_since: Option<i64>,
    pub is_deleted: bool,
    /// When the operator has allowed runs to end, and with which `reason`.
    pub endings: Vec<(Timestamp, &'static str)>,
    /// The failures that the operator has resolved, as they were listed.
    pub resolved: Vec<Value>,
}

impl Expected {
    pub fn is_holiday(&self, tick: i64) -> bool {
        self.holidays.contains(&tick.div_euclid(TICKS_PER_DAY))
    }

    pub fn calendar(&self) -> Value {
        let date = |day: &i64| ZONE.1.to_datetime(time_of(day * TICKS_PER_DAY)).date().to_string();
        json!({"weekend": [], "valid_until": "2199-12-31", "holidays": self.holidays.iter().map(date).collect::<Vec<_>>()})
    }

    pub fn ask(&mut self, due: Timestamp, is_owed: bool) {
        let runs = self.runs.entry(due).or_default();
        runs.allowed += 1;
        runs.owed += usize::from(is_owed);
    }

    /// The clock is about to reach this tick.
    pub fn reach(&mut self, tick: i64, definition: Definition) {
        let is_touched = self.touch.take_if(|touch| touch.to == tick).is_some();
        if self.is_deleted || !is_touched && (!definition.has(tick) || self.is_holiday(tick)) {
            return;
        }
        let waiver = self.waivers.get(&tick).copied().filter(|_| !is_touched);
        // A pause only holds a one-shot.
        let is_paused = self.paused_since.is_some() && definition.story != Story::Order;
        let is_owed = waiver.is_none() && !is_paused && tick <= LAST_OWED_TICK;
        self.scheduled.insert(time_of(tick), is_owed);
        if matches!(waiver, None | Some(Waiver::Optional)) {
            self.ask(time_of(tick), is_owed);
        }
    }

    /// The operator has given up the scheduled run of this tick, which may be held since its due time.
    pub fn waive(&mut self, tick: i64, waiver: Waiver) {
        self.waivers.insert(tick, waiver);
        if self.scheduled.get_mut(&time_of(tick)).is_some_and(std::mem::take) {
            self.runs.entry(time_of(tick)).or_default().owed -= 1;
        }
    }
}
