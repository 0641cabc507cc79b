//! One unfinished run or period, the reason why it is unfinished, and the command to suggest to the operator.

use std::borrow::Cow;

use crate::reason::Reason;
use crate::task::{FireKey, LiveFire, Outcome, PeriodRun, Phase, RunRef, TaskState};
use xcron_schedule::local_time;
use xcron_types::id::{DEFAULT, TaskId};

/// The command to suggest for many unfinished runs. It is a dry run, because people paste it, and some of the runs may
/// have done their work.
pub(crate) const RETRY_MANY: &str = "task retry --all --dry-run";

const QUEUED: &str = "waiting for its flow's limits, a busy receiver, an earlier run or a response; if that is meant to \
                      take this long, raise `overdue_after`";
const RUNNING: &str = "the job is still running; if it is meant to take this long, raise `overdue_after`";

/// A run or period that is due but unfinished. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnfinishedWork {
    pub(crate) fire: FireKey,
    /// The due time with its jitter. For work that a client has asked for, the time of that request.
    pub(crate) due_ms: u64,
    /// The end of a deliberate wait, such as for a parent. The default `overdue_after` counts from here if that is later.
    pub(crate) excused_until_ms: u64,
    pub(crate) cause: Cause,
}

/// When a run with persistent retries resumes after a repair of its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resumption {
    Promptly,
    /// After a long wait that no repair shortens, as after `Retry-After`.
    NotBefore(u64),
    /// When another request shows the repair, and otherwise at this time.
    WithItsPath(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The run is waiting for its first response, or is queued behind other runs.
    Queued,
    Running,
    Retrying(Reason),
    /// Like `Retrying`, but with the persistent policy, so nobody needs to retry the run after a repair.
    Recovering(Reason, Resumption),
    Paused,
    FlowPaused(String),
    Held,
    Frozen,
    /// The due time lies beyond the end of the calendar with this name.
    CalendarEnded(String),
    /// A period whose due time has passed without starting it, for example after `skip-next`.
    NotStarted,
    /// The period waits for the earlier period with this label, because the task sets `in_order`, or because that
    /// period's job went silent and may still be working.
    EarlierPeriod(String),
    /// The period waits for the parent `task`. `has_alerted` means that the wait has outlasted `needs.alert_after`, and
    /// was reported as a failure.
    Parent {
        task: String,
        has_alerted: bool,
    },
    Failed(Outcome),
    /// An open failure whose retry has no outcome yet.
    RetriedByClient(Outcome),
    /// A period of a task that was deleted or no longer has `period`, with its failure if it has had one.
    TaskOrPeriodRemoved(Option<Outcome>),
}

impl Cause {
    pub(crate) fn of_live(state: &TaskState, live: &LiveFire) -> Self {
        match live.phase {
            Phase::Running { .. } => Self::Running,
            _ if state.is_held(live) => Self::Paused,
            Phase::Retrying { reason, .. } => Self::Retrying(reason),
            Phase::Queued { .. } | Phase::Claimed { .. } => Self::Queued,
        }
    }

    /// Whether a period counts as an open failure: it has failed, has no task left to run it, or has waited too long
    /// for a parent task.
    pub(super) fn needs_intervention(&self) -> bool {
        matches!(
            self,
            Self::Failed(_) | Self::TaskOrPeriodRemoved(_) | Self::Parent { has_alerted: true, .. }
        )
    }

    /// Whether the work would finish by itself if its receiver could be called, so that maintenance explains its delay.
    pub(super) fn depends_on_receiver(&self) -> bool {
        match self {
            Self::Queued
            | Self::Running
            | Self::Retrying(_)
            | Self::Recovering(..)
            | Self::FlowPaused(_)
            | Self::EarlierPeriod(_) => true,
            Self::Parent { has_alerted, .. } => !has_alerted,
            Self::Paused
            | Self::Held
            | Self::Frozen
            | Self::CalendarEnded(_)
            | Self::NotStarted
            | Self::Failed(_)
            | Self::RetriedByClient(_)
            | Self::TaskOrPeriodRemoved(_) => false,
        }
    }

    /// How the last attempt ended, for a failed or retrying item. `None` for other causes.
    pub(super) fn reason(&self) -> Option<Reason> {
        match self {
            Self::Retrying(reason)
            | Self::Recovering(reason, _)
            | Self::Failed(Outcome { reason, .. })
            | Self::RetriedByClient(Outcome { reason, .. }) => Some(*reason),
            _ => None,
        }
    }
}

/// The presentation of a [`Cause`]: its API name, an explanation and a suggested command.
pub(super) struct Advice {
    /// The `cause` in the API.
    pub(super) name: &'static str,
    pub(super) explanation: String,
    pub(super) command: String,
}

impl UnfinishedWork {
    pub(crate) fn new(fire: FireKey, due_ms: u64, cause: Cause) -> Self {
        Self {
            fire,
            due_ms,
            excused_until_ms: 0,
            cause,
        }
    }

    pub(super) fn label(&self) -> Option<String> {
        self.fire.trigger.period().map(PeriodRun::label)
    }

    /// The run from which this item's `webhook-id` is derived.
    pub(super) fn run(&self, state: &TaskState) -> RunRef {
        match &self.cause {
            Cause::Failed(outcome) | Cause::RetriedByClient(outcome) => outcome.run(),
            _ => state.run(self.fire),
        }
    }

    fn retry_command(&self, id: &TaskId, state: &TaskState) -> String {
        if let Some(label) = self.label() {
            return command(id.namespace(), "task run", id.id(), &format!(" --period {label}"));
        }

        // Include the run's id, so that the suggested command cannot retry a different failure of the task.
        let retry = command(id.namespace(), "task retry", id.id(), "");
        format!("{retry} {}", self.run(state).id(id.key()))
    }

    fn inspect_command(&self, id: &TaskId) -> String {
        let verb = match self.fire.trigger.period() {
            Some(_) => "task periods",
            None => "task history",
        };
        command(id.namespace(), verb, id.id(), "")
    }

    /// Explains why the item is unfinished, and suggests a command for the operator.
    ///
    /// People paste these commands without checking. So a command must never repeat work that may be done already, nor
    /// mark unfinished work as done.
    pub(super) fn advice(&self, id: &TaskId, state: &TaskState) -> Advice {
        let namespace = id.namespace();
        let task_command = |verb: &str| command(namespace, verb, id.id(), "");
        let retry = || self.retry_command(id, state);
        let inspect = || self.inspect_command(id);

        let (name, explanation, command) = match &self.cause {
            Cause::Queued => ("queued", QUEUED.into(), task_command("task explain")),
            Cause::Running => ("running", RUNNING.into(), task_command("task logs")),
            Cause::Retrying(reason) => (
                "retrying",
                format!("being retried after {}", in_words(*reason)),
                retry(),
            ),
            Cause::Recovering(reason, resumption) => ("retrying", recovering(*reason, *resumption), retry()),
            Cause::Paused => ("paused", "the task is paused".into(), task_command("task resume")),
            Cause::FlowPaused(flow) => (
                "flow_paused",
                paused_flow(flow).into(),
                command(namespace, "flow resume", flow, ""),
            ),
            Cause::Held => (
                "held",
                "all runs are on hold".into(),
                "xcron cluster resume-runs --dry-run".into(),
            ),
            Cause::Frozen => (
                "frozen",
                "the cluster is frozen (if another cluster has taken over, stop this one instead)".into(),
                "xcron cluster unfreeze".into(),
            ),
            Cause::CalendarEnded(calendar) => (
                "calendar_ended",
                format!("calendar {calendar} has ended: add its holidays, and a later valid_until"),
                command(namespace, "calendar show", calendar, ""),
            ),
            Cause::NotStarted => ("not_started", "the due time passed without a run".into(), retry()),
            Cause::EarlierPeriod(earlier) => ("earlier_period", format!("waiting for period {earlier}"), inspect()),
            Cause::Parent { task, .. } => (
                "parent",
                format!("waiting for task {task}"),
                command(namespace, "task periods", task, ""),
            ),
            Cause::Failed(outcome) if outcome.is_count() => {
                let resolve = command(namespace, "task resolve", id.id(), " --note 'too old to retry'");
                let run = self.run(state).id(id.key());
                let explanation =
                    format!("too old to retry. Backfill those that you need, and then close them: {resolve} {run}");
                ("failed", explanation, inspect())
            }
            Cause::Failed(outcome) if may_be_done(outcome) => (
                "in_doubt",
                "the work may be done already, so check before you retry".into(),
                inspect(),
            ),
            Cause::Failed(outcome) => ("failed", format!("not done ({})", in_words(outcome.reason)), retry()),
            Cause::RetriedByClient(_) => ("redriving", "its retry has not succeeded yet".into(), inspect()),
            Cause::TaskOrPeriodRemoved(_) => (
                "retired",
                "the task was deleted or lost its `period`: put it back, or do the work by hand and resolve the period"
                    .into(),
                inspect(),
            ),
        };

        Advice {
            name,
            explanation,
            command,
        }
    }
}

fn paused_flow(flow: &str) -> &'static str {
    let is_target = flow.contains("://");
    if is_target {
        "the task's target is paused"
    } else {
        "the task's flow is paused"
    }
}

fn in_words(reason: Reason) -> Cow<'static, str> {
    match reason {
        Reason::Rejected(_) => "a response that `success_if` rejected".into(),
        _ => reason.with_cause(),
    }
}

fn recovering(reason: Reason, resumption: Resumption) -> String {
    let when = match resumption {
        Resumption::Promptly => "once the receiver works".to_owned(),
        Resumption::NotBefore(at_ms) => format!("once the receiver works, but not before {}", local_time(at_ms, None)),
        Resumption::WithItsPath(at_ms) => format!(
            "when another request to its path succeeds, or else by {}",
            local_time(at_ms, None)
        ),
    };
    format!("being retried after {}, and resumes by itself {when}", in_words(reason))
}

/// Whether the work of an unsuccessful run may have been done anyway: the run is in doubt, its job timed out, or it was
/// cancelled after being sent.
fn may_be_done(outcome: &Outcome) -> bool {
    outcome.is_in_doubt()
        || outcome.reason == Reason::JobTimeout
        || (outcome.reason == Reason::Cancelled && outcome.is_sent)
}

/// Like [`command`], for a subcommand that takes no name and no further flags.
pub(super) fn namespace_command(namespace: &str, subcommand: &str) -> String {
    command(namespace, subcommand, "", "")
}

/// Builds an `xcron` command line that is safe to paste into a shell. `name` is user-supplied and may be empty. `flags`
/// must be empty or begin with a space.
pub fn command(namespace: &str, verb: &str, name: &str, flags: &str) -> String {
    let flags = match namespace {
        DEFAULT => flags.to_owned(),
        _ => format!("{flags} --namespace={namespace}"),
    };
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._:/-".contains(c));
    match name {
        "" => format!("xcron {verb}{flags}"),
        _ if is_plain && !name.starts_with('-') => format!("xcron {verb} {name}{flags}"),
        _ => format!("xcron {verb}{flags} -- '{}'", name.replace('\'', r"'\''")),
    }
}
