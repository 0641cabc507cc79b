//! Converts a stored task into its response.

use std::sync::Arc;

use crate::ApiState;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::ApiError;
use xcron_core::explain;
use xcron_core::features::overdue::assess::{Assessment, OverdueContext, may_owe};
use xcron_core::form::show;
use xcron_core::task::{Life, LiveFire, Phase, TaskState, TaskView};
use xcron_schedule::Seed;
use xcron_types::explain::TextLanguage;
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::v1::{ClaimedRun, Pause, QueuedRun, RetryingRun, TaskInfo, TaskStatus};

/// Converts a stored task for a response. `visibility` decides whether secrets in its URLs are masked.
pub(crate) fn task_info(TaskView { task, state }: &TaskView, visibility: UrlVisibility) -> Result<TaskInfo, ApiError> {
    let definition = show::public_spec(&task.definition, |url| visibility.url(url)).map_err(|error| {
        ApiError::new(
            Code::Unavailable,
            format!("the stored callback body is corrupt: {error}"),
        )
    })?;
    let key = task.id.key();

    let mut info = TaskInfo::default();
    task.id.id().clone_into(&mut info.id);
    task.id.namespace().clone_into(&mut info.namespace);
    info.revision = state.revision;
    info.status = match state.life {
        Life::Pending => TaskStatus::Pending,
        // `Deleted` is listed only for completeness: reads never return a deleted task, which has no definition.
        Life::Finished | Life::Deleted => TaskStatus::Finished,
    };
    info.health = state.health();
    info.consecutive_failures = state.consecutive_failures();
    info.definition = definition;

    info.created_at = Timestamp::from_millis(task.created_ms);
    info.next_due_at = state.next_due_ms.map(Timestamp::from_millis);
    // `delay_ms` is the jitter: how long after its due time the next run starts.
    let has_jitter = state.delay_ms != 0;
    if has_jitter {
        info.next_start_at = state.next_start_ms().map(Timestamp::from_millis);
    }

    // Group the unfinished runs in `state.live` by their phase.
    info.queued = state.live.iter().filter_map(as_queued_run).collect();
    info.retrying = state
        .live
        .iter()
        .filter_map(|live| as_retrying_run(state, live))
        .collect();
    // An at-most-once run is claimed, which means recorded as started, before its request is sent. The field holds only
    // one run, so show the last.
    info.claimed = state.live.iter().rev().find_map(as_claimed_run);
    info.running = crate::v1::tasks::running::jobs(state, key, visibility);

    // `outcomes` lists only the most recent finished runs.
    info.outcomes = state
        .outcomes
        .iter()
        .map(|ended| show::tracked_outcome(ended, key, state))
        .collect();

    info.counts.delivered = state.counts.delivered;
    info.counts.failed = state.counts.failed;
    info.counts.skipped = state.counts.skipped;
    info.counts.cancelled = state.counts.cancelled;

    if let Some(pause) = &state.pause {
        let shown = info.paused.insert(Pause::default());
        shown.at = Timestamp::from_millis(pause.at_ms);
        shown.until = pause.until_ms.map(Timestamp::from_millis);
        shown.note.clone_from(&pause.note);
    }
    Ok(info)
}

/// Converts a stored task for a response, including its counts of open failures and overdue work. If a language is
/// given, also describes the schedule in words.
pub(crate) fn detailed_task_info(
    api: &ApiState,
    stored: &TaskView,
    visibility: UrlVisibility,
    language: Option<TextLanguage>,
) -> Result<TaskInfo, ApiError> {
    let mut info = task_info(stored, visibility)?;
    let TaskView { task, state } = stored;

    if let Some(language) = language {
        let definition = &task.definition;
        // In a cron expression, `~` stands for a pseudo-random value, which is derived from the task's id.
        let seed = Seed::of(task.id.key());
        info.schedule_text = explain::schedule(
            &definition.schedule,
            &definition.bounds,
            seed,
            task.created_ms,
            language.into(),
        );
    }

    let now_ms = api.clock.wall_ms();
    // With a fixed delay between runs, the next due time depends on when the current run ends. Until then, the stored
    // time is provisional and may be in the past, so show the earliest time that is still possible.
    info.next_due_at = stored.earliest_next_due_ms(now_ms).map(Timestamp::from_millis);

    // An open failure is a failed run that still needs attention.
    info.unfinished.open_failures = state.open_failures().count();
    // `may_owe` is a cheap test that rules out overdue work for most tasks.
    if may_owe(state, now_ms) {
        let context = overdue_context_or_default(api, now_ms);
        info.unfinished.overdue = Assessment::new(Some(task), state, &context).overdue_count();
    }
    Ok(info)
}

/// Returns the cluster's settings that decide when work is overdue, or the defaults if this node has not loaded them.
fn overdue_context_or_default(api: &ApiState, now_ms: u64) -> OverdueContext {
    api.health.overdue_context(now_ms).unwrap_or_else(|| {
        let default_cluster_settings = Arc::default();
        OverdueContext::new(now_ms, default_cluster_settings)
    })
}

fn as_queued_run(live: &LiveFire) -> Option<QueuedRun> {
    if !matches!(live.phase, Phase::Queued { .. }) {
        return None;
    }

    let mut run = QueuedRun::default();
    run.due_at = Timestamp::from_millis(live.fire.due_ms);
    run.trigger = live.fire.trigger.into();
    Some(run)
}

/// Converts an unfinished run for the response, if it is waiting for its next attempt.
fn as_retrying_run(state: &TaskState, live: &LiveFire) -> Option<RetryingRun> {
    let Phase::Retrying { reason, is_sent, .. } = live.phase else {
        return None;
    };

    let mut run = RetryingRun::default();
    run.due_at = Timestamp::from_millis(live.fire.due_ms);
    // The run's sequence number in the schedule: 1 for the first due time, and 0 for a run outside the schedule.
    run.run = live.run;
    run.attempts = live.attempts;
    run.retry_at = Timestamp::from_millis(state.expected_retry_ms(live));
    // `reason` says how the last attempt ended. If no response arrived, `cause` may say more precisely why.
    run.reason = reason.name().into_owned();
    run.cause = reason.cause().map(str::to_owned);
    // `is_sent` is true if any part of the last attempt's request may have been sent.
    run.sent = is_sent;
    Some(run)
}

fn as_claimed_run(live: &LiveFire) -> Option<ClaimedRun> {
    if !live.is_claimed() {
        return None;
    }

    let mut run = ClaimedRun::default();
    run.due_at = Timestamp::from_millis(live.fire.due_ms);
    run.run = live.run;
    run.attempts = live.attempts;
    Some(run)
}
