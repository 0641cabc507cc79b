//! Plans the requests that give an imported task the same future runs as the exported one, and lists what cannot be
//! carried over.
//!
//! The functions are pure: the caller passes the time. `cli/import/requests.rs` sends the requests.

use serde_json::json;
use serde_json::value::RawValue;

use crate::export::plan::copy::without_new_defaults;
use crate::export::plan::outline::{DefinitionOutline, PauseOutline, TouchOutline};
use crate::export::{ReadLine, ReadState};
use crate::form::merge::merge;
use crate::form::{json, read, sizes};
use xcron_schedule::{Seed, Timetable};
use xcron_types::id::Namespace;
use xcron_types::imports::TaskPosition;
use xcron_types::instant::{duration_ms, instant_ms, rfc3339_ms};
use xcron_types::json::Timestamp;
use xcron_types::limits::{CONTENT_TYPE_BYTES_MAX, REQUEST_BYTES_MAX};
use xcron_types::text::escaped_json;

mod copy;
mod outline;

/// How to import a one-shot task whose due time has passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overdue {
    /// The task is not imported.
    #[default]
    Skip,
    /// The task is imported and runs immediately.
    Fire,
}

/// Work or state of an exported task that the import cannot carry over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Unfinished retries, manual runs and calls to `on_result` are dropped.
    OpenRuns,
    /// The next due time of a periodic task has passed.
    MissedRun,
    /// The task had a rescheduled run as well as a later regular run. The import cannot keep both, so the rescheduled
    /// run replaces the regular one.
    DisplacedRun,
    /// The schedule ended while the task was paused.
    EndedInPause,
    OpenFailures,
    /// The imported task's next due time differs from the exported one.
    OtherNextRun,
}

#[derive(Debug)]
pub struct ImportPlan {
    /// The task's name for messages: `namespace/id`, or just the id in the default namespace.
    pub name: String,
    /// The task to create. `None` if the exported task has no run left.
    pub task: Option<PlannedTask>,
    pub losses: Vec<Loss>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedTask {
    pub id: String,
    pub namespace: String,
    /// A body for `POST /v1/tasks`.
    pub definition: String,
    /// The body to send if `definition` is refused because its due time has passed. This body does not depend on the
    /// current time, so repeating the import is idempotent.
    pub when_past: Option<String>,
    /// A merge patch for `definition` that restores the task's original schedule and progress, for clusters that
    /// support this.
    pub original: Option<String>,
    /// The times to which the task's next run must be moved after its creation, with one `/touch` request each, in
    /// order.
    pub touches: Vec<u64>,
    /// The body to send to `/pause`, if the task was paused.
    pub pause: Option<String>,
    /// The next due time, and since when clients have been restarting the task's `after` countdown. Set after creation,
    /// if the new cluster cannot derive them from the definition.
    pub position: Option<TaskPosition>,
}

impl PlannedTask {
    /// The request body that creates the task with its original schedule and progress. `None` if `original` is not set.
    pub fn with_original(&self) -> Option<String> {
        let original = self.original.as_ref()?;
        Some(merge(&merge(&self.definition, r#"{"schedule":null}"#), original))
    }

    /// Adds a request that moves the task's next run to `at_ms` once the task is created.
    fn move_next_run_to(&mut self, at_ms: u64) {
        self.touches.push(at_ms);
    }

    /// Whether the task exceeds a size limit for new tasks. A node accepts such a task only as a single import, not in
    /// a batch.
    pub fn is_oversize(&self) -> bool {
        // Most definitions are shorter than the smallest size limit, and need not be parsed.
        if self.definition.len() <= CONTENT_TYPE_BYTES_MAX {
            return false;
        }
        let Ok(namespace) = Namespace::parse(&self.namespace) else {
            return false;
        };

        let parsed = read::new_task(self.definition.as_bytes(), &namespace, 0);
        parsed.is_ok_and(|(_, definition)| sizes::check(&definition.callback, None).is_err())
    }
}

/// Plans the requests that import one line of an export at `now_ms`, and lists what they cannot carry over. The plan
/// has no task if the exported one has no run left.
pub fn plan(line: &ReadLine<'_>, overdue: Overdue, now_ms: u64) -> Result<ImportPlan, serde_json::Error> {
    let outline: DefinitionOutline = serde_json::from_str(line.task.get())?;
    let name = match &outline.namespace {
        Some(namespace) => format!("{namespace}/{}", outline.id),
        None => outline.id.clone(),
    };

    let mut losses = losses_of_earlier_runs(&outline, &line.state);

    // An exported task's `life` is either "pending" or "finished".
    let has_finished = line.state.life != "pending";
    if has_finished {
        return Ok(ImportPlan {
            name,
            task: None,
            losses,
        });
    }

    let mut task = task_as_exported(line, &outline, now_ms);
    let next_run_loss = plan_next_run(&mut task, &outline, &line.state, overdue, now_ms)?;
    losses.extend(next_run_loss);

    // If the schedule ran out while the task was paused, there is no run left to import.
    let has_schedule_ended = next_run_loss == Some(Loss::EndedInPause);
    let task = if has_schedule_ended { None } else { Some(task) };
    Ok(ImportPlan { name, task, losses })
}

/// Lists what an import loses of the runs that had started before the export: the unfinished and the failed ones.
fn losses_of_earlier_runs(outline: &DefinitionOutline, state: &ReadState<'_>) -> Vec<Loss> {
    // A ledger records which of a task's periods are done. It is imported too, and so preserves these runs.
    if outline.ledger.is_some() {
        return Vec::new();
    }

    let mut losses = Vec::new();
    if has_unexported_runs(state) {
        losses.push(Loss::OpenRuns);
    }
    if state.open_failures > 0 {
        losses.push(Loss::OpenFailures);
    }
    losses
}

/// Plans how an imported task gets its exported next run. Returns what the import cannot carry over, if anything.
///
/// `overdue` is the user's choice to run or skip one-shot tasks whose due time has passed.
fn plan_next_run(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    overdue: Overdue,
    now_ms: u64,
) -> Result<Option<Loss>, serde_json::Error> {
    // A one-shot's definition has its due time, so it needs a plan only for the case that this time has passed.
    if outline.schedule.is_one_shot() {
        plan_overdue_one_shot(task, outline, state, overdue, now_ms);
        return Ok(None);
    }

    let loss = plan_recurring(task, outline, state, now_ms)?;

    // Both of these losses mean that a due time passed before the import. A task with a ledger (record of finished
    // periods) catches up on that work later, so it loses nothing.
    let concerns_past_due_time = matches!(loss, Some(Loss::MissedRun | Loss::EndedInPause));
    if concerns_past_due_time && outline.ledger.is_some() {
        return Ok(None);
    }
    Ok(loss)
}

/// Whether the task had unfinished runs that its exported definition does not bring back. The definition covers only
/// the retrying run of a one-shot task.
pub(super) fn has_unexported_runs(state: &ReadState<'_>) -> bool {
    let runs_in_definition = usize::from(state.retrying);
    state.open_runs > runs_in_definition
}

/// The requests for a task, before its next run is planned.
fn task_as_exported(line: &ReadLine<'_>, outline: &DefinitionOutline, now_ms: u64) -> PlannedTask {
    let namespace = outline.namespace.clone();
    PlannedTask {
        id: outline.id.clone(),
        namespace: namespace.unwrap_or_else(|| Namespace::default().to_string()),
        definition: without_new_defaults(definition(line), now_ms),
        when_past: None,
        original: line.original.map(|raw| raw.get().to_owned()),
        touches: Vec::new(),
        pause: pause(&line.state, now_ms),
        position: position(outline, &line.state, now_ms),
    }
}

/// The exported task's definition as JSON, with the callback body restored to its exact original text.
///
/// An export escapes more characters than JSON requires. If that has altered a JSON body, `line.body` has the original.
pub(super) fn definition(line: &ReadLine<'_>) -> String {
    let task = line.task.get();
    if let Some(body) = &line.body {
        let original_field = format!("\"body\":{body}");
        let exported_field = escaped_json(&original_field);
        return task.replacen(&exported_field, &original_field, 1);
    }
    if task.len() <= REQUEST_BYTES_MAX {
        return task.to_owned();
    }

    with_compact_body_text(task)
}

/// Re-encodes the definition's `body_text` without the export's extra escapes, so that it fits the size limit again.
fn with_compact_body_text(task: &str) -> String {
    let callback = json::fields(task.as_bytes()).remove("callback");
    let members = json::fields(callback.map_or("", RawValue::get).as_bytes());
    let text = members
        .get("body_text")
        .and_then(|raw| json::string(raw, "body_text").ok());
    merge(task, &json!({"callback": {"body_text": text}}).to_string())
}

/// Returns the next due time that the import must set explicitly, or `None` if the new cluster can compute it. The
/// cluster cannot if a client has restarted the task's `after` countdown, or if the task has a calendar: its due time
/// then depends on when the calendar was changed, which an export does not record.
fn position(outline: &DefinitionOutline, state: &ReadState<'_>, now_ms: u64) -> Option<TaskPosition> {
    let next_ms = parse_time_ms(state.next_due_at.as_ref()).filter(|next_ms| *next_ms > now_ms)?;
    let since = parse_time_ms(state.restarts_since.as_ref()).map(Timestamp::from_millis);
    (outline.schedule.calendar.is_some() || since.is_some())
        .then(|| TaskPosition::new(Timestamp::from_millis(next_ms), since))
}

/// The body of the request that pauses the imported task. `None` if the task was not paused, or its pause has ended.
fn pause(state: &ReadState<'_>, now_ms: u64) -> Option<String> {
    let body = state.paused?.get();
    let until = serde_json::from_str(body).ok().and_then(|PauseOutline { until }| until);
    let is_over = parse_time_ms(until.as_ref()).is_some_and(|until_ms| until_ms <= now_ms);
    (!is_over).then(|| body.to_owned())
}

fn parse_time_ms(text: Option<&String>) -> Option<u64> {
    instant_ms(text?)
}

/// Makes a one-shot task due at once if its due time has passed when it is imported, and the user has chosen
/// `Overdue::Fire`.
///
/// `Overdue::Skip` guards against repeating a run that happened after the export. A paused task does not run until it
/// is resumed, so one with a fixed time is treated as if the user had chosen `Fire`.
fn plan_overdue_one_shot(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    overdue: Overdue,
    now_ms: u64,
) {
    if overdue == Overdue::Skip && task.pause.is_none() {
        return;
    }

    // A one-shot has either a fixed time (`at`) or a delay (`after`).
    if let Some(due_ms) = parse_time_ms(outline.schedule.at.as_ref()) {
        // The cluster may refuse a time in the past. The importer then sends a fallback that is due at once.
        add_fallback_for_past_time(task, outline, state, due_ms, now_ms);
    } else if overdue == Overdue::Fire {
        remove_delay_if_run_out(task, outline, state);
    }
}

/// Gives a one-shot task a fallback definition that is due at once, unless its run is too late to start. The importer
/// sends the fallback if the cluster refuses `due_ms` for being in the past. Without one, it skips the task.
fn add_fallback_for_past_time(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    due_ms: u64,
    now_ms: u64,
) {
    // `misfire.grace` limits how late a run's first attempt may start, and does not apply to retries.
    let is_too_late = !state.retrying && is_past_grace(outline, due_ms, now_ms);
    if !is_too_late {
        task.when_past = Some(with_one_shot_schedule(&task.definition, outline, "after", "0s"));
    }
}

/// Makes a one-shot task due at once if its delay had run out before the export. An old export may have the full delay
/// even then, so the imported task would wait all over again.
fn remove_delay_if_run_out(task: &mut PlannedTask, outline: &DefinitionOutline, state: &ReadState<'_>) {
    let has_delay_run_out = state.next_due_at.is_none();
    if has_delay_run_out {
        task.definition = with_one_shot_schedule(&task.definition, outline, "after", "0s");
    }
}

/// Whether a run that is due at `due_ms` is too late for the task's `misfire.grace`.
fn is_past_grace(outline: &DefinitionOutline, due_ms: u64, now_ms: u64) -> bool {
    let jitter_ms = outline.schedule.jitter.as_deref().and_then(duration_ms).unwrap_or(0);
    let grace = outline.misfire.as_ref().and_then(|misfire| misfire.grace.as_deref());

    grace
        .and_then(duration_ms)
        .is_some_and(|grace_ms| now_ms > due_ms + jitter_ms + grace_ms)
}

/// A task's next run as it was exported, and as the new cluster would schedule it by itself.
struct NextRun {
    exported_due_ms: u64,
    /// Whether a client had moved the run to `exported_due_ms`.
    was_moved: bool,
    /// The schedule's first due time after the import. `None` if the schedule has ended by then.
    default_due_ms: Option<u64>,
    timetable: Timetable,
}

/// The time that an import allows itself to create a task with a fixed delay and to move its first run.
const DELAYED_RUN_LEAD_MS: u64 = 60_000;

/// Plans the requests that give an imported recurring task its exported next due time. Returns what the import cannot
/// carry over, if anything. `outline` has the parsed fields of the task's definition.
///
/// A newly created task is due at its schedule's first due time after `now_ms`. If the exported due time differs, the
/// plan gets a request that moves this first run.
fn plan_recurring(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    now_ms: u64,
) -> Result<Option<Loss>, serde_json::Error> {
    let moved_to_ms = parse_moved_due_time(state)?;
    let exported_due_ms = moved_to_ms.or(parse_time_ms(state.next_due_at.as_ref()));

    // Comparing the two due times takes both a schedule that this program can compute and an exported due time.
    let (Some(timetable), Some(exported_due_ms)) = (timetable(task, now_ms), exported_due_ms) else {
        return Ok(plan_unknown_schedule(task, state, moved_to_ms, now_ms));
    };

    let run = NextRun {
        exported_due_ms,
        was_moved: moved_to_ms.is_some(),
        default_due_ms: timetable.next_after(now_ms),
        timetable,
    };
    Ok(plan_known_schedule(task, outline, state, &run, now_ms))
}

/// Plans the next `run` of a recurring task whose due times this program can compute. Returns what the import loses.
///
/// The task should be due at `run.exported_due_ms`. Left alone, it would be due at `run.default_due_ms`, which is
/// `None` if its schedule has ended.
fn plan_known_schedule(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    run: &NextRun,
    now_ms: u64,
) -> Option<Loss> {
    // A task with a fixed delay is due some time after its previous run has ended, rather than at set times. Its next
    // run can therefore be moved anywhere without losing another one. Once its schedule has ended, there is no run to
    // move, and it is handled like any other task.
    let has_fixed_delay = run.timetable.fixed_delay_ms().is_some();
    if has_fixed_delay && let Some(default_due_ms) = run.default_due_ms {
        plan_fixed_delay_run(task, run.exported_due_ms, default_due_ms, now_ms);
        return None;
    }

    if run.exported_due_ms <= now_ms {
        plan_past_run(task, state, run)
    } else {
        plan_future_run(task, outline, state, run)
    }
}

/// Plans a recurring task's next `run` if its exported due time is still ahead. Returns what the import loses.
fn plan_future_run(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    run: &NextRun,
) -> Option<Loss> {
    // `default_due_ms` is the schedule's first due time after the import, at which the task would run if left alone.
    let Some(default_due_ms) = run.default_due_ms else {
        // The schedule has no due time left, yet the exported run is ahead. So it is the last run, and was postponed.
        convert_to_one_shot(task, outline, run.exported_due_ms);
        return None;
    };

    if run.was_moved {
        plan_moved_run(task, state, run.exported_due_ms, default_due_ms)
    } else {
        plan_regular_run(task, &run.timetable, run.exported_due_ms, default_due_ms)
    }
}

/// The time to which a client had moved the exported task's next run. `None` if the run was not moved.
fn parse_moved_due_time(state: &ReadState<'_>) -> Result<Option<u64>, serde_json::Error> {
    let Some(raw) = state.touched else { return Ok(None) };
    let request: TouchOutline = serde_json::from_str(raw.get())?;
    Ok(instant_ms(&request.at))
}

/// Plans to move the first run of an imported task with a fixed delay from `default_due_ms` to its exported due time.
fn plan_fixed_delay_run(task: &mut PlannedTask, exported_due_ms: u64, default_due_ms: u64, now_ms: u64) {
    // A run cannot be moved into the past, so one that is overdue or nearly due starts shortly after the import.
    let earliest_ms = default_due_ms.min(now_ms + DELAYED_RUN_LEAD_MS);
    let due_ms = exported_due_ms.max(earliest_ms);
    if due_ms != default_due_ms {
        task.move_next_run_to(due_ms);
    }
}

fn convert_to_one_shot(task: &mut PlannedTask, outline: &DefinitionOutline, due_ms: u64) {
    task.definition = with_one_shot_schedule(&task.definition, outline, "at", &rfc3339_ms(due_ms));

    // The import would otherwise restore the original, recurring schedule.
    task.original = None;
}

/// Plans the next run of a recurring task whose due times this program cannot compute. The import still tries to create
/// such a task, because the cluster may be newer than this program, and understand its schedule.
///
/// `moved_to_ms` is the time to which a client had moved the next run, if any. Returns what the import cannot carry
/// over: the next run, if its due time has passed.
fn plan_unknown_schedule(
    task: &mut PlannedTask,
    state: &ReadState<'_>,
    moved_to_ms: Option<u64>,
    now_ms: u64,
) -> Option<Loss> {
    if let Some(moved_to_ms) = moved_to_ms
        && must_replay_client_move(task, state)
    {
        task.move_next_run_to(moved_to_ms);
    }

    let exported_due_ms = parse_time_ms(state.next_due_at.as_ref());
    let is_missed = state.paused.is_none() && exported_due_ms.is_some_and(|due_ms| due_ms <= now_ms);
    is_missed.then_some(Loss::MissedRun)
}

/// Whether the import must repeat the request with which a client had moved the task's next run.
fn must_replay_client_move(task: &PlannedTask, state: &ReadState<'_>) -> bool {
    let import_sets_due_time_directly = task.position.is_some();
    if !import_sets_due_time_directly {
        return true;
    }

    // The run gets the right time anyway. But if it was moved from 18:00 to 15:00, only a move keeps the task from
    // running at 18:00 as well.
    let original_due_time = state.moved_from.as_ref();
    original_due_time.is_some()
}

/// Plans the import of a recurring task whose next `run` is in the past by now. That run is dropped, and the task
/// continues with its schedule. Returns what the import loses.
fn plan_past_run(task: &mut PlannedTask, state: &ReadState<'_>, run: &NextRun) -> Option<Loss> {
    // `default_due_ms` is the schedule's first due time after the import, at which the task would run if left alone.
    let mut has_schedule_ended = run.default_due_ms.is_none();

    // If a client had moved the dropped run from 18:00 to 15:00, the task must not run at 18:00 either. It continues
    // with the due time after 18:00.
    if let Some(original_ms) = parse_time_ms(state.moved_from.as_ref()) {
        match run.timetable.next_after(original_ms) {
            Some(continue_ms) => start_no_earlier_than(task, continue_ms, run.default_due_ms),
            None => has_schedule_ended = true,
        }
    }

    if state.paused.is_none() {
        return Some(Loss::MissedRun);
    }

    // A paused task would have skipped the run anyway, so it loses nothing unless its schedule has ended.
    has_schedule_ended.then_some(Loss::EndedInPause)
}

/// Moves the imported task's first run to `earliest_ms`, unless the schedule's `default_due_ms` is that late already.
fn start_no_earlier_than(task: &mut PlannedTask, earliest_ms: u64, default_due_ms: Option<u64>) {
    if default_due_ms.is_none_or(|default_due_ms| default_due_ms < earliest_ms) {
        task.move_next_run_to(earliest_ms);
    }
}

/// Plans the import of a task whose next run a client had moved to `moved_to_ms`. The import repeats that move with the
/// new task's first run, which is due at `default_due_ms`.
///
/// Returns a loss if the move costs the task a later run. For example, today's 09:00 run was postponed to 15:00, and
/// the import is at noon. The new task's first run is tomorrow's, and is lost by being moved to 15:00 today.
fn plan_moved_run(
    task: &mut PlannedTask,
    state: &ReadState<'_>,
    moved_to_ms: u64,
    default_due_ms: u64,
) -> Option<Loss> {
    let client_move = ClientMove {
        from_ms: parse_time_ms(state.moved_from.as_ref()),
        to_ms: moved_to_ms,
    };

    if let Some(original_ms) = client_move.original_time_that_would_repeat(default_due_ms) {
        // Suppose the client moved Tuesday's run from 18:00 to 15:00, and the new task's first run is on Monday. Moving
        // it straight to Tuesday 15:00 would leave the 18:00 run in place. Moving it to 18:00 first, and from there to
        // 15:00, marks 18:00 as used.
        task.move_next_run_to(original_ms);
        task.move_next_run_to(moved_to_ms);
    } else if moved_to_ms != default_due_ms {
        task.move_next_run_to(moved_to_ms);
    }

    client_move
        .displaces_run_at(default_due_ms)
        .then_some(Loss::DisplacedRun)
}

/// A client's move of the exported task's next run.
struct ClientMove {
    /// The run's original due time. `None` if the export lacks it.
    from_ms: Option<u64>,
    to_ms: u64,
}

impl ClientMove {
    /// Returns the run's original due time if the imported task would run again at that time, after its first run was
    /// moved straight from `default_due_ms` to the new time.
    ///
    /// For example, a daily task had skipped Monday, and a client moved Tuesday's run from 18:00 to 15:00. The imported
    /// task's first run is Monday's. If that is moved to Tuesday 15:00, the task runs again at 18:00.
    fn original_time_that_would_repeat(&self, default_due_ms: u64) -> Option<u64> {
        let original_ms = self.from_ms?;
        let was_brought_forward = self.to_ms < original_ms;
        let is_after_first_run = default_due_ms < original_ms;
        (was_brought_forward && is_after_first_run).then_some(original_ms)
    }

    /// Whether repeating the move would lose the imported task's first run, because that is a later run than the one
    /// that the client moved.
    ///
    /// For example, today's 09:00 run was postponed to 15:00, and the import happens at noon. The imported task's first
    /// run is tomorrow's, so moving it to 15:00 today loses tomorrow's run.
    fn displaces_run_at(&self, default_due_ms: u64) -> bool {
        let Some(original_ms) = self.from_ms else { return false };
        original_ms < default_due_ms && self.to_ms < default_due_ms
    }
}

/// Plans a next run that no client has moved.
fn plan_regular_run(task: &mut PlannedTask, timetable: &Timetable, exported_ms: u64, first_ms: u64) -> Option<Loss> {
    // The exported due time is a later one of the schedule if an earlier run was brought forward.
    if exported_ms > first_ms && timetable.next_after(exported_ms - 1) == Some(exported_ms) {
        task.move_next_run_to(exported_ms);
        return None;
    }

    // A time that is not on the schedule at all comes from different time zone rules.
    let differs = exported_ms != first_ms && task.original.is_none();
    differs.then_some(Loss::OtherNextRun)
}

fn timetable(task: &PlannedTask, now_ms: u64) -> Option<Timetable> {
    let namespace = Namespace::parse(&task.namespace).ok()?;
    let (id, definition) = read::new_task(task.definition.as_bytes(), &namespace, now_ms).ok()?;
    definition.timetable(Seed::of(id?.key()), now_ms).ok()?
}

/// Replaces the definition's schedule with a one-shot schedule. `kind` is `at` or `after`, and `value` is that field's
/// value.
fn with_one_shot_schedule(definition: &str, outline: &DefinitionOutline, kind: &str, value: &str) -> String {
    let mut patch = json!({"schedule": {kind: value, "jitter": outline.schedule.jitter}});
    if outline.schedule.is_one_shot() {
        patch["schedule"]["timezone"] = json!(outline.schedule.timezone);
    }
    if outline.misfire.is_some() {
        patch["misfire"] = json!({"policy": null});
    }
    merge(&merge(definition, r#"{"schedule":null}"#), &patch.to_string())
}

#[cfg(test)]
mod tests;
