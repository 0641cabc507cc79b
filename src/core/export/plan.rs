//! Plans the requests that give an imported task the same future runs as the exported one, and lists what cannot be
//! carried over.
//!
//! The functions are pure: the caller passes the time. `cli/import/requests.rs` sends the requests.

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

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

/// The fields of a definition that planning needs. The node validates the complete definition later.
#[derive(Deserialize)]
struct DefinitionOutline {
    id: String,
    namespace: Option<String>,
    #[serde(default)]
    schedule: ScheduleOutline,
    misfire: Option<MisfireOutline>,
    ledger: Option<serde::de::IgnoredAny>,
}

#[derive(Default, Deserialize)]
struct ScheduleOutline {
    at: Option<String>,
    after: Option<String>,
    jitter: Option<String>,
    timezone: Option<String>,
    calendar: Option<serde::de::IgnoredAny>,
}

impl ScheduleOutline {
    fn is_one_shot(&self) -> bool {
        self.at.is_some() || self.after.is_some()
    }
}

#[derive(Deserialize)]
struct MisfireOutline {
    grace: Option<String>,
}

#[derive(Deserialize)]
struct PauseOutline {
    until: Option<String>,
}

#[derive(Deserialize)]
struct TouchOutline {
    at: String,
}

/// Plans the requests that import one line of an export at `now_ms`, and lists what they cannot carry over. The plan
/// has no task if the exported one has no run left.
pub fn plan(line: &ReadLine<'_>, overdue: Overdue, now_ms: u64) -> Result<ImportPlan, serde_json::Error> {
    let outline: DefinitionOutline = serde_json::from_str(line.task.get())?;
    let state = &line.state;
    let name = match &outline.namespace {
        Some(namespace) => format!("{namespace}/{}", outline.id),
        None => outline.id.clone(),
    };

    let mut losses = Vec::new();

    if has_unexported_runs(state) {
        losses.push(Loss::OpenRuns);
    }
    if state.open_failures > 0 {
        losses.push(Loss::OpenFailures);
    }

    let mut task = None;
    if state.life == "pending" {
        let mut planned = task_as_exported(line, &outline, now_ms);
        if outline.schedule.is_one_shot() {
            plan_once(&mut planned, &outline, state, overdue, now_ms);
        } else if let Some(loss) = plan_periodic(&mut planned, &outline, state, now_ms)? {
            losses.push(loss);
        }
        task = Some(planned);
    }

    // A task with a ledger (a record of its periods) does not lose its unfinished, failed or missed runs: the import
    // marks their periods as in doubt (possibly done), for a person to check. Only the losses that concern its future
    // runs remain.
    if outline.ledger.is_some() {
        let concerns_future_run = |loss: &Loss| matches!(loss, Loss::DisplacedRun | Loss::OtherNextRun);
        losses.retain(concerns_future_run);
    }

    // A schedule that has ended leaves nothing to import. A task with a ledger is still needed for its periods, and has
    // had this loss removed above.
    if losses.contains(&Loss::EndedInPause) {
        task = None;
    }

    Ok(ImportPlan { name, task, losses })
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
        definition: definition(line),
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

/// Plans the import of a one-shot task whose due time may have passed.
///
/// The cluster refuses a due time in the past. The importer then sends `task.when_past`, or skips the task if that is
/// unset. This function sets that fallback to run at once if the user chose `Overdue::Fire`, or if the task is paused
/// and so runs only when somebody resumes it.
fn plan_once(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    overdue: Overdue,
    now_ms: u64,
) {
    if overdue == Overdue::Skip && task.pause.is_none() {
        return;
    }

    let due_immediately = || with_one_shot_schedule(&task.definition, outline, "after", "0s");
    let Some(at_ms) = parse_time_ms(outline.schedule.at.as_ref()) else {
        // Without a time (`at`), the schedule is a delay (`after`). Release 0.1.0 exported the full delay even if it
        // had run out, which shows in the lack of a next due time.
        if overdue == Overdue::Fire && state.next_due_at.is_none() {
            task.definition = due_immediately();
        }
        return;
    };

    // `misfire.grace` limits how late a run's first attempt may start, and does not apply to retries.
    let had_first_attempt = state.retrying;
    if had_first_attempt || !is_past_grace(outline, at_ms, now_ms) {
        task.when_past = Some(due_immediately());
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

/// The time that an import allows itself to create a task with a fixed delay and to move its first run.
const DELAYED_RUN_LEAD_MS: u64 = 60_000;

/// Plans the requests that give an imported recurring task its exported next due time. Returns what the import cannot
/// carry over, if anything. `outline` has the parsed fields of the task's definition.
///
/// A new task is due at its schedule's first due time. If the export differs, a further request (a touch) moves that
/// run.
fn plan_periodic(
    task: &mut PlannedTask,
    outline: &DefinitionOutline,
    state: &ReadState<'_>,
    now_ms: u64,
) -> Result<Option<Loss>, serde_json::Error> {
    let moved_to_ms = match state.touched {
        Some(raw) => instant_ms(&serde_json::from_str::<TouchOutline>(raw.get())?.at),
        None => None,
    };
    let exported_due_ms = moved_to_ms.or(parse_time_ms(state.next_due_at.as_ref()));
    let (Some(timetable), Some(exported_due_ms)) = (timetable(task, now_ms), exported_due_ms) else {
        return Ok(plan_unknown_schedule(task, state, moved_to_ms, now_ms));
    };
    let first_due_ms = timetable.next_after(now_ms);

    if let Some(first_due_ms) = first_due_ms
        && timetable.fixed_delay_ms().is_some()
    {
        // A touch cannot name a past time, so a run that is overdue or nearly due starts shortly after the import.
        let earliest_ms = first_due_ms.min(now_ms + DELAYED_RUN_LEAD_MS);
        let due_ms = exported_due_ms.max(earliest_ms);
        if due_ms != first_due_ms {
            task.move_next_run_to(due_ms);
        }
        return Ok(None);
    }

    if exported_due_ms <= now_ms {
        return Ok(plan_past_run(task, state, &timetable, first_due_ms));
    }

    let Some(first_due_ms) = first_due_ms else {
        // The last run was moved beyond the end of the schedule.
        convert_to_one_shot(task, outline, exported_due_ms);
        return Ok(None);
    };

    if moved_to_ms.is_some() {
        Ok(plan_moved_run(task, state, exported_due_ms, first_due_ms))
    } else {
        Ok(plan_regular_run(task, &timetable, exported_due_ms, first_due_ms))
    }
}

fn convert_to_one_shot(task: &mut PlannedTask, outline: &DefinitionOutline, due_ms: u64) {
    task.definition = with_one_shot_schedule(&task.definition, outline, "at", &rfc3339_ms(due_ms));

    // The import would otherwise restore the original, recurring schedule.
    task.original = None;
}

/// Plans the import of a recurring task whose schedule cannot be evaluated here. That is left to the node, which either
/// reports the error or is newer and understands the schedule.
///
/// `moved_to_ms` is the time to which a client had moved the next run, if any. Returns a loss if the exported due time
/// has passed.
fn plan_unknown_schedule(
    task: &mut PlannedTask,
    state: &ReadState<'_>,
    moved_to_ms: Option<u64>,
    now_ms: u64,
) -> Option<Loss> {
    // A planned `position` sets the next due time directly, which usually makes a move needless. But if the 18:00 run
    // was moved to 15:00, only repeating that move tells the cluster not to run at 18:00 as well.
    let sets_due_time_directly = task.position.is_some();
    let replaces_due_time = state.moved_from.is_some();
    if let Some(moved_to_ms) = moved_to_ms
        && (!sets_due_time_directly || replaces_due_time)
    {
        task.move_next_run_to(moved_to_ms);
    }

    let next_ms = parse_time_ms(state.next_due_at.as_ref())?;
    let is_missed = state.paused.is_none() && next_ms <= now_ms;
    is_missed.then_some(Loss::MissedRun)
}

/// Plans the import of a recurring task whose exported due time has passed. `first_ms` is the schedule's first due time
/// after the import, or `None` if the schedule has ended by then.
///
/// Returns what the import loses. A paused task would have skipped the run anyway, so it loses nothing unless its
/// schedule has ended.
fn plan_past_run(
    task: &mut PlannedTask,
    state: &ReadState<'_>,
    timetable: &Timetable,
    first_ms: Option<u64>,
) -> Option<Loss> {
    let mut has_ended = first_ms.is_none();

    // A run that was brought forward has used up its original due time, so the task continues after that time.
    if let Some(moved_from_ms) = parse_time_ms(state.moved_from.as_ref()) {
        match timetable.next_after(moved_from_ms) {
            Some(following_ms) => {
                let is_already_past_original = first_ms.is_some_and(|due_ms| due_ms >= following_ms);
                if !is_already_past_original {
                    task.move_next_run_to(following_ms);
                }
            }
            None => has_ended = true,
        }
    }

    if state.paused.is_none() {
        Some(Loss::MissedRun)
    } else if has_ended {
        Some(Loss::EndedInPause)
    } else {
        None
    }
}

/// Plans the requests that give an imported task the run that a client had moved to `moved_to_ms`. The import can only
/// move the new task's first run, which is due at `first_ms`. Returns a loss if that run should have happened too.
///
/// A move uses up all due times until the later of the run's old and new time, and the schedule continues from there.
fn plan_moved_run(task: &mut PlannedTask, state: &ReadState<'_>, moved_to_ms: u64, first_ms: u64) -> Option<Loss> {
    let original_ms = parse_time_ms(state.moved_from.as_ref());

    if let Some(original_ms) = original_ms
        && original_ms > moved_to_ms.max(first_ms)
    {
        // A direct move would leave the original due time on the schedule, so go by way of that time to use it up.
        task.move_next_run_to(original_ms);
        task.move_next_run_to(moved_to_ms);
    } else if moved_to_ms != first_ms {
        task.move_next_run_to(moved_to_ms);
    }

    // The first run is lost if the client's move had not used it up. For example, today's 09:00 run was postponed to
    // 15:00, and an import at noon has only tomorrow's run to move there.
    let displaces_first_run = original_ms.is_some_and(|original_ms| original_ms.max(moved_to_ms) < first_ms);
    displaces_first_run.then_some(Loss::DisplacedRun)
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
