//! Converts a stored task into its response.

use std::sync::Arc;

use crate::ApiState;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::ApiError;
use xcron_core::explain;
use xcron_core::features::overdue::assess::{Assessment, OverdueContext, may_owe};
use xcron_core::form::show;
use xcron_core::task::{Life, LiveFire, Phase, TaskView};
use xcron_schedule::Seed;
use xcron_types::explain::TextLanguage;
use xcron_types::failures::TrackedOutcome;
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::tasks::{ClaimedRun, Pause, QueuedRun, RetryingRun, RunCounts, Task, TaskInfo, TaskStatus};

pub(crate) fn task(
    TaskView { task, state }: &TaskView,
    visibility: UrlVisibility,
) -> Result<Task<TrackedOutcome>, ApiError> {
    let definition = show::public(&task.definition, |url| visibility.url(url)).map_err(|error| {
        ApiError::new(
            Code::Unavailable,
            format!("the stored callback body is corrupt: {error}"),
        )
    })?;
    let (at, key) = (Timestamp::from_millis, task.id.key());
    Ok(Task {
        id: task.id.id().to_owned(),
        namespace: task.id.namespace().to_owned(),
        revision: state.revision,
        status: match state.life {
            Life::Pending => TaskStatus::Pending,
            // `Deleted` is listed only for completeness: reads never return a deleted task, which has no definition.
            Life::Finished | Life::Deleted => TaskStatus::Finished,
        },
        health: state.health(),
        consecutive_failures: state.consecutive_failures(),
        definition,
        created_at: at(task.created_ms),
        next_due_at: state.next_due_ms.map(at),
        next_start_at: state.next_start_ms().filter(|_| state.delay_ms != 0).map(at),
        counts: RunCounts {
            delivered: state.counts.delivered,
            failed: state.counts.failed,
            skipped: state.counts.skipped,
            cancelled: state.counts.cancelled,
        },
        paused: state.pause.as_ref().map(|pause| Pause {
            at: at(pause.at_ms),
            until: pause.until_ms.map(at),
            note: pause.note.clone(),
        }),
        queued: state.live.iter().filter_map(queued).collect(),
        retrying: state.live.iter().filter_map(retrying).collect(),
        claimed: state.live.iter().rev().find_map(claimed),
        running: crate::v1::tasks::running::jobs(state, key, visibility),
        outcomes: state
            .outcomes
            .iter()
            .map(|ended| show::tracked_outcome(ended, key, state))
            .collect(),
        schedule_text: Vec::new(),
    })
}

/// The task with all of its fields, and with its schedule in words if a language is given.
pub(crate) fn described(
    api: &ApiState,
    stored: &TaskView,
    visibility: UrlVisibility,
    language: Option<TextLanguage>,
) -> Result<TaskInfo<TrackedOutcome>, ApiError> {
    let (own, mut task) = (&stored.task, task(stored, visibility)?);
    if let Some(language) = language {
        let (definition, seed) = (&own.definition, Seed::of(own.id.key()));
        task.schedule_text = explain::schedule(
            &definition.schedule,
            &definition.bounds,
            seed,
            own.created_ms,
            language.into(),
        );
    }
    let definition = show::complete(std::mem::take(&mut task.definition), &own.definition);
    let mut task = TaskInfo::from(task);
    task.definition = definition;
    task.unfinished.open_failures = stored.state.open_failures();
    let now_ms = api.clock.wall_ms();
    if may_owe(&stored.state, now_ms) {
        let context = api
            .health
            .overdue_context(now_ms)
            .unwrap_or_else(|| OverdueContext::new(now_ms, Arc::default()));
        task.unfinished.overdue = Assessment::new(Some(own), &stored.state, &context).overdue_count();
    }
    Ok(task)
}

fn queued(live: &LiveFire) -> Option<QueuedRun> {
    matches!(live.phase, Phase::Queued { .. }).then(|| QueuedRun {
        due_at: Timestamp::from_millis(live.fire.due_ms),
        trigger: live.fire.trigger.into(),
    })
}

fn retrying(live: &LiveFire) -> Option<RetryingRun> {
    let Phase::Retrying { at_ms, reason, is_sent } = live.phase else {
        return None;
    };
    Some(RetryingRun {
        due_at: Timestamp::from_millis(live.fire.due_ms),
        run: live.run,
        attempts: live.attempts,
        retry_at: Timestamp::from_millis(at_ms),
        reason: reason.name().into_owned(),
        cause: reason.cause().map(str::to_owned),
        sent: is_sent,
    })
}

fn claimed(live: &LiveFire) -> Option<ClaimedRun> {
    live.is_claimed().then(|| ClaimedRun {
        due_at: Timestamp::from_millis(live.fire.due_ms),
        run: live.run,
        attempts: live.attempts,
    })
}
