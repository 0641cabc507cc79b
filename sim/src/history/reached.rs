//! Which of the states worth testing the reports, deletes and messages of a run show.

use crate::history::runs::{Fired, Posted, Receipt, Report, Status};
use crate::history::{Answered, Attempt, Call, CallResult, History, When, true_us};
use xcron_core::features::alerts::message::EventKind;

/// A delete is close to a due time within this time.
const NEAR_US: u64 = 100_000;

/// The states that were reached.
pub fn reached(history: &History) -> Vec<&'static str> {
    let all = [
        jobs(history),
        deletes(history),
        batches(history),
        messages(&history.runs.posted),
    ]
    .concat();
    all.into_iter()
        .filter(|(_, is_so)| *is_so)
        .map(|(what, _)| what)
        .collect()
}

fn jobs(history: &History) -> Vec<(&'static str, bool)> {
    let reports = || history.runs.reports.iter();
    let counted = |is_such: &dyn Fn(&Report, &Attempt) -> bool| {
        reports().any(|report| report.receipt == Receipt::Taken && is_such(report, &history.attempts[report.attempt]))
    };
    let is_first =
        |report: &Report, of: &Attempt| of.answered == Answered::Accepted && Some(report.to_us) < of.ended_us;
    let has_new_leader = |report: &Report, of: &Attempt| {
        let mut others = history.attempts.iter().filter(|other| other.group == of.group);
        others.any(|other| other.generation > of.generation && other.at_us < report.from_us)
    };
    let is_rerun = |report: &Report, of: &Attempt| {
        let mut later = history.attempts.iter().filter(|later| later.at_us > report.to_us);
        report.status == Status::Failed && later.any(|later| later.fire_id == of.fire_id && later.is_scheduled())
    };
    vec![
        ("a report before its 202", counted(&is_first)),
        ("a report after a lost 202", counted(&|_, of| !of.answered.is_heard())),
        ("a job that outlived its leader", counted(&has_new_leader)),
        ("a job that was run again", counted(&is_rerun)),
        ("a job that was redriven", counted(&|_, of| of.is_redrive())),
        (
            "a late report",
            reports().any(|report| {
                report.status != Status::Running && matches!(report.receipt, Receipt::Late | Receipt::Cancel)
            }),
        ),
        (
            "a job that was told to stop",
            reports().any(|report| report.receipt == Receipt::Cancel),
        ),
    ]
}

fn deletes(history: &History) -> Vec<(&'static str, bool)> {
    let said = |fired| {
        history
            .runs
            .deletions
            .iter()
            .filter(move |deletion| deletion.fired == Some(fired))
    };
    let is_due = |id: &str, at_us: u64| {
        history.ops.iter().any(|op| match &op.call {
            Call::Create(task) if task.id == id => {
                matches!(task.when, When::Once(second) if true_us(second * 1_000).abs_diff(at_us) < NEAR_US)
            }
            _ => false,
        })
    };
    let (mut is_revived, mut is_restarted) = (false, false);
    for op in history.ops.iter().filter(|op| op.result == CallResult::Done) {
        let Call::Rearm { task, .. } = &op.call else { continue };
        let own = history.attempts.iter().filter(|attempt| attempt.task == task.id);
        let (before, after): (Vec<&Attempt>, Vec<&Attempt>) = own.partition(|attempt| attempt.at_us < op.from_us);
        is_revived |= before
            .iter()
            .any(|old| after.iter().any(|new| new.due_ms == old.due_ms && new.body != old.body));
        is_restarted |= matches!(task.when, When::After { .. }) && !before.is_empty() && !after.is_empty();
    }
    vec![
        (
            "a delete that said no close to the due time",
            said(Fired::No).any(|deletion| is_due(&deletion.task, deletion.to_us)),
        ),
        ("a delete that said yes", said(Fired::Yes).next().is_some()),
        ("a delete that said maybe", said(Fired::Maybe).next().is_some()),
        ("a due time that fired again after a revival", is_revived),
        ("a restart after its task had fired", is_restarted),
    ]
}

fn batches(history: &History) -> Vec<(&'static str, bool)> {
    let is_together =
        |one: &Attempt, next: &Attempt| (one.node, one.at_us, one.ended_us) == (next.node, next.at_us, next.ended_us);
    let of_bursts = |pair: &&[Attempt]| pair[0].task.starts_with("burst-") && is_together(&pair[0], &pair[1]);
    let pairs = || history.attempts.windows(2).filter(of_bursts);
    vec![
        (
            "a batch with runs of several groups",
            pairs().any(|pair| pair[0].group != pair[1].group),
        ),
        (
            "a batch of which only some runs failed",
            pairs().any(|pair| pair[0].answered != pair[1].answered),
        ),
    ]
}

fn messages(posted: &[Posted]) -> Vec<(&'static str, bool)> {
    let arrived = || posted.iter().filter(|one| one.has_arrived);
    let is_repeated = |one: &Posted| {
        let same = arrived().filter(|other| (&other.channel, other.message.id) == (&one.channel, one.message.id));
        same.count() > 1
    };
    let digests = || arrived().map(|one| &one.message.events);
    vec![
        ("a message that failed", posted.iter().any(|one| !one.has_arrived)),
        ("a message that arrived twice", arrived().any(is_repeated)),
        (
            "a message that only counts some events",
            digests().any(|digest| digest.total() > digest.samples.len() as u64),
        ),
        (
            "a recovery was reported",
            digests().any(|digest| digest.total_of(EventKind::Recovered) > 0),
        ),
    ]
}
