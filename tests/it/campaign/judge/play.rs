//! The state of one script while it is played, and what is reported of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;

use crate::campaign::judge::api::{Api, in_ticks, tick_of, time_of};
use crate::campaign::judge::expected::{Definition, Expected};
use crate::campaign::judge::script::{Action, CALM_TICK, Mood, Script, Step};

/// The ways to break the law.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Work was done more often than it was asked for.
    Twice,
    /// A run came under a second `webhook-id`.
    Renamed,
    /// A run came that was skipped, paused, deleted or never due.
    Unasked,
    /// A job started beside another, against `overlap`.
    Overlapped,
    /// A test call looked like a run.
    TestCallRuns,
    /// A run is neither done nor listed as not done.
    Vanished,
    /// A run was skipped or cancelled by something that should have left it alone.
    Dropped,
    /// No alert counts a loss.
    NotAlerted,
    /// A run that is not done is no open failure.
    NotOpen,
    /// A failure that is settled is still offered for a redrive.
    StillOpen,
}

#[derive(Clone)]
pub struct Report {
    pub script: Script,
    /// The first of each kind.
    pub faults: BTreeMap<Fault, String>,
    pub reached: BTreeSet<String>,
    transcript: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}\n{}", self.script, self.transcript.join("\n"))
    }
}

/// What the receiver knows of one `webhook-id`.
pub struct Seen {
    pub due: Timestamp,
    /// That of its first request.
    pub trigger: String,
    /// The start of its window.
    pub from: Option<Timestamp>,
    /// The workers that have done it. Each knows only of itself.
    pub done_by: Vec<usize>,
    /// Whether xcron was told of a success.
    pub is_confirmed: bool,
    /// How often it was started beside an execution that had gone silent. Nothing can keep both from finishing.
    pub takeovers: usize,
}

/// A job that a worker is running.
pub struct Execution {
    pub began: jiff::Timestamp,
    pub id: String,
    pub worker: usize,
    pub claimant: String,
    pub report_path: String,
    pub mood: Mood,
    pub since_tick: i64,
}

pub struct Play {
    pub report: Report,
    pub api: Api,
    /// The receiver's URL for this script.
    pub url: String,
    /// The time that the clock shows, or is on its way to.
    pub now: Timestamp,
    pub definition: Definition,
    pub expected: Expected,
    /// The operator's step of this tick, until it is taken.
    pub pending: Option<Step>,
    pub mood: Mood,
    pub requests: usize,
    pub seen: BTreeMap<String, Seen>,
    pub executions: Vec<Execution>,
    /// The takeovers that no person has asked for.
    pub reruns_in_doubt: usize,
}

impl Play {
    pub fn new(script: &Script, api: Api, url: String) -> Self {
        Self {
            report: Report {
                script: script.clone(),
                faults: BTreeMap::new(),
                reached: BTreeSet::new(),
                transcript: Vec::new(),
            },
            api,
            url,
            now: time_of(0),
            definition: Definition::new(script.story),
            expected: Expected::default(),
            pending: None,
            mood: Mood::Works(0),
            requests: 0,
            seen: BTreeMap::new(),
            executions: Vec::new(),
            reruns_in_doubt: 0,
        }
    }

    /// The clock is about to reach this tick.
    pub fn begin(&mut self, tick: i64) {
        self.now = time_of(tick);
        self.expected.reach(tick, self.definition);
        for (_, step) in self.report.script.steps.iter().filter(|(at, _)| *at == tick) {
            match step {
                Step::Receiver(mood) => self.mood = *mood,
                Step::Operator(_) | Step::InFlight(_) => self.pending = Some(*step),
            }
        }
        if tick == CALM_TICK {
            self.mood = Mood::Works(0);
            self.pending = self.expected.paused_since.map(|_| Step::Operator(Action::Resume));
        }
    }

    pub fn tick(&self) -> i64 {
        tick_of(self.now)
    }

    pub fn log(&mut self, what: impl fmt::Display) {
        self.report
            .transcript
            .push(format!("  {:7} {what}", in_ticks(self.now)));
    }

    /// Notes the first word of `what` as reached.
    pub fn reach(&mut self, what: &str) {
        self.report.reached.extend(what.split('(').next().map(str::to_owned));
    }

    pub fn fail(&mut self, fault: Fault, what: String) {
        self.log(format_args!("FAULT {fault:?}: {what}"));
        self.report.faults.entry(fault).or_insert(what);
    }
}
