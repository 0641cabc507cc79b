//! The receiver of long jobs: which ids it runs, and how it answers their requests. `worker.rs` runs the jobs.
//!
//! It follows the manual: a repeat of a running id gets 202, one of a succeeded id 200, and a failed one is run again.
//! Behind `pool.test` are two workers, each with its own memory.

use std::collections::BTreeMap;
use std::time::Duration;

use xcron_core::reason::NoAnswer;

use crate::dice::Dice;
use crate::history::Answered;
use crate::targets::plan::{Plan, TIMEOUT, none, status};

/// The status that accepts a job.
const ACCEPTED: u16 = 202;

/// A job, as one worker knows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobKey {
    /// `webhook-id`.
    pub fire_id: String,
    /// Which worker of the pool has it. `None` for the single receiver, which does not claim.
    pub worker: Option<usize>,
}

/// What has become of an id.
#[derive(Clone, Debug)]
enum Known {
    /// With the index and the report URL of each attempt that has asked for it.
    Running(Vec<(usize, String)>),
    Succeeded,
}

/// The jobs of the receiver, by `webhook-id`.
#[derive(Debug)]
pub(super) struct Jobs {
    dice: Dice,
    known: BTreeMap<JobKey, Known>,
    /// Attempts that have started a job since the last look.
    pub(super) started: Vec<(usize, JobKey)>,
}

impl Jobs {
    pub(super) fn new(dice: Dice) -> Self {
        Self {
            dice,
            known: BTreeMap::new(),
            started: Vec::new(),
        }
    }

    /// Answers the attempt with this index.
    pub(super) fn plan(&mut self, index: usize, fire_id: &str, report_url: &str, is_pool: bool) -> Plan {
        let job = |worker| JobKey {
            fire_id: fire_id.to_owned(),
            worker,
        };
        let worker = is_pool.then(|| self.dice.index(2));
        // The balancer loses a response, and tries the other worker.
        if is_pool && self.dice.chance(300) {
            self.take(index, job(worker.map(|worker| 1 - worker)), report_url.to_owned());
        }
        self.take(index, job(worker), report_url.to_owned())
    }

    fn take(&mut self, index: usize, job: JobKey, report_url: String) -> Plan {
        let quick = Duration::from_millis(self.dice.within(1..20));
        match self.known.get_mut(&job) {
            Some(Known::Succeeded) => return status(quick, 200),
            Some(Known::Running(urls)) => urls.push((index, report_url)),
            None if self.dice.chance(80) => return status(quick, 500),
            None if job.worker.is_none() && self.dice.chance(50) => {
                self.known.insert(job, Known::Succeeded);
                return status(quick, 200);
            }
            None => {
                self.known
                    .insert(job.clone(), Known::Running(vec![(index, report_url)]));
                self.started.push((index, job));
            }
        }
        let accepts = |after| Plan {
            answered: Answered::Accepted,
            ..status(after, ACCEPTED)
        };
        match self.dice.within(0..100) {
            0..15 => none(quick, Answered::Unheard(ACCEPTED), NoAnswer::Reset),
            15..20 => none(TIMEOUT, Answered::Unheard(ACCEPTED), NoAnswer::Timeout),
            // Slow enough for a report to come first.
            20..40 => accepts(Duration::from_millis(self.dice.within(100..2_500))),
            _ => accepts(quick),
        }
    }

    /// The report URLs of a running id, each with the index of its attempt.
    pub(super) fn urls(&self, job: &JobKey) -> Vec<(usize, String)> {
        match self.known.get(job) {
            Some(Known::Running(urls)) => urls.clone(),
            Some(Known::Succeeded) | None => Vec::new(),
        }
    }

    pub(super) fn end(&mut self, job: &JobKey, has_succeeded: bool) {
        if has_succeeded {
            self.known.insert(job.clone(), Known::Succeeded);
        } else {
            self.known.remove(job);
        }
    }
}
