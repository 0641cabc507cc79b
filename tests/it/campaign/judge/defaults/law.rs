//! Judges the requests that one receiver has seen by what the manual promises for a task without options. Times are in
//! seconds since the start.

use std::collections::BTreeMap;

use crate::campaign::judge::defaults::receiver::Mood;
use crate::campaign::judge::defaults::{END_MINUTE, Work};
use crate::campaign::judge::trial::Transcript;

const LOST: &str = "lost";
const REPEATED: &str = "sent after its end";
const TOO_OFTEN: &str = "too many attempts";
const TOO_SLOW: &str = "not resumed";
const GIVEN_UP: &str = "given up early";
const STOPPED: &str = "schedule stopped";
pub const FAULTS: &[&str] = &[LOST, REPEATED, TOO_OFTEN, TOO_SLOW, GIVEN_UP, STOPPED];

const HOUR: i64 = 3_600;
const THREE_DAYS: i64 = 72 * HOUR;
/// A bound for the rejected attempts of a run without a limit. One every 30 seconds would make 8,640.
const REJECTIONS_MAX: usize = 200;

#[derive(Clone, Copy, Debug)]
struct Attempt {
    second: i64,
    mood: Mood,
}

impl Attempt {
    fn ends_run(self) -> bool {
        self.mood.succeeds() || self.mood == Mood::BreaksOff
    }
}

pub struct Records {
    work: Work,
    /// Each mood with the minute from which it holds.
    moods: Vec<(i64, Mood)>,
    /// The attempts of each run, by its `webhook-id`.
    runs: BTreeMap<String, Vec<Attempt>>,
    log: Transcript,
}

impl Records {
    pub fn new(work: Work) -> Self {
        Self {
            work,
            moods: vec![(0, Mood::Works)],
            runs: BTreeMap::new(),
            log: Transcript::default(),
        }
    }

    pub fn change_mood(&mut self, minute: i64, mood: Mood) {
        self.log.log(minute * 60, format_args!("{mood:?}"));
        self.moods.push((minute, mood));
    }

    fn mood_at(&self, minute: i64) -> Mood {
        self.moods
            .iter()
            .rfind(|(from, _)| *from <= minute)
            .expect("one from the start")
            .1
    }

    pub fn receive(&mut self, id: &str, second: i64) -> Mood {
        let mood = self.mood_at(i64::MAX);
        self.log.reach(&format!("{mood:?}"));

        let attempts = self.runs.entry(id.to_owned()).or_default();
        if attempts.last().is_some_and(|last| last.ends_run()) {
            self.log.fail(second, REPEATED, format_args!("{id:.6}"));
        }
        attempts.push(Attempt { second, mood });
        mood
    }

    /// Call this a minute after `minute`. If the receiver works since then, the runs that waited for it must be done.
    pub fn check_resumption(&mut self, minute: i64) {
        let now = minute * 60;
        // The runs of the other tasks may have given way to later ones.
        if !self.mood_at(minute).succeeds() || !(self.work.is_timer() || self.work == Work::Clearing) {
            return;
        }

        for (id, attempts) in &self.runs {
            let Some(last) = attempts.iter().rfind(|attempt| attempt.second <= now) else {
                continue;
            };
            let must_resume =
                !last.mood.reaches_handler() || (self.work == Work::Clearing && last.mood == Mood::Errors);
            if !must_resume || now + 60 >= attempts[0].second + THREE_DAYS {
                continue;
            }

            self.log.reach("resumed");
            if !attempts.iter().any(|attempt| attempt.mood.succeeds()) {
                self.log
                    .fail(now + 60, TOO_SLOW, format_args!("{id:.6} after {last:?}"));
            }
        }
    }

    /// `open_failures` is the number that xcron shows at the end.
    pub fn judge(&mut self, open_failures: u64) -> Transcript {
        let end = END_MINUTE * 60;
        for (id, attempts) in &self.runs {
            if let Some(fault) = self.fault_of(attempts) {
                self.log.fail(end, fault, format_args!("{id:.6}: {attempts:?}"));
            }
            if attempts.last().is_some_and(|last| !last.ends_run()) {
                self.log.reach("gave up");
            }
        }

        for minute in self.work.due_minutes() {
            if self.is_stopped_at(minute) {
                self.log.fail(minute * 60, STOPPED, "no run has started");
            }
        }

        // The runs of a sync all mean the same, so only one that is in doubt must be listed.
        let ended_with = |is_wanted: fn(Mood) -> bool| {
            let runs = self.runs.values();
            runs.filter(|attempts| attempts.iter().any(|attempt| is_wanted(attempt.mood)))
                .count()
        };
        let done = ended_with(Mood::succeeds);
        let undone = match self.work {
            Work::Sync => ended_with(|mood| mood == Mood::BreaksOff),
            _ => self.work.due_minutes().len().saturating_sub(done),
        };
        if open_failures > 0 {
            self.log.reach("open failure");
        }
        if open_failures < undone as u64 || (self.work == Work::Sync && done == 0) {
            let what = format!("{undone} runs are not done, and {open_failures} failures are open");
            self.log.fail(end, LOST, what);
        }
        self.log.clone()
    }

    fn fault_of(&self, attempts: &[Attempt]) -> Option<&'static str> {
        let (first, last) = (attempts.first()?, attempts.last()?);
        let handled: Vec<_> = attempts
            .iter()
            .filter(|attempt| attempt.mood.reaches_handler())
            .collect();

        let is_too_often = match self.work {
            Work::OriginalOrder => handled.len() > 6,
            Work::Clearing => handled.iter().filter(|attempt| attempt.mood == Mood::Rejects).count() > REJECTIONS_MAX,
            _ => {
                handled.len() > 25
                    || handled
                        .get(12)
                        .is_some_and(|next| next.second <= handled[0].second + HOUR)
            }
        };
        if is_too_often {
            return Some(TOO_OFTEN);
        }

        let must_last = match self.work {
            Work::Order | Work::Clearing => true,
            Work::OriginalOrder => handled.len() < 6,
            Work::Sync | Work::Report => false,
        };
        (must_last && !last.ends_run() && last.second < first.second + THREE_DAYS).then_some(GIVEN_UP)
    }

    /// Whether the run that is due at `minute` has not started on time, although its receiver had been reachable since
    /// the due time before it.
    fn is_stopped_at(&self, minute: i64) -> bool {
        let was_reachable = (minute - 720..=minute).all(|minute| self.mood_at(minute.max(0)).reaches_handler());
        let has_started = self.runs.values().any(|attempts| attempts[0].second == minute * 60);
        was_reachable && !has_started
    }
}
