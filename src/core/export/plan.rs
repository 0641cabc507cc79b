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

    /// Whether the task exceeds a size limit for new tasks. A node accepts such a task only as a single import, not in
    /// a batch.
    pub fn is_oversize(&self) -> bool {
        let read = || {
            let namespace = Namespace::parse(&self.namespace).ok()?;
            read::new_task(self.definition.as_bytes(), &namespace, 0).ok()
        };
        // Most definitions are shorter than the smallest size limit, and need not be parsed.
        self.definition.len() > CONTENT_TYPE_BYTES_MAX
            && read().is_some_and(|(_, definition)| sizes::check(&definition.callback, None).is_err())
    }
}

/// The fields of a definition that planning needs. The node validates the complete definition later.
#[derive(Deserialize)]
struct Outline {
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

/// Plans the import of one line at `now_ms`.
pub fn plan(line: &ReadLine<'_>, overdue: Overdue, now_ms: u64) -> Result<ImportPlan, serde_json::Error> {
    let (outline, state): (Outline, _) = (serde_json::from_str(line.task.get())?, &line.state);
    let mut plan = ImportPlan {
        name: match &outline.namespace {
            Some(namespace) => format!("{namespace}/{}", outline.id),
            None => outline.id.clone(),
        },
        task: None,
        losses: Vec::new(),
    };
    if state.open_runs > usize::from(state.retrying) {
        plan.losses.push(Loss::OpenRuns);
    }
    plan.losses
        .extend((state.open_failures > 0).then_some(Loss::OpenFailures));
    if state.life != "pending" {
        // A task with a ledger (a record of its periods) loses nothing: the ledger is imported separately, with its
        // unfinished periods.
        plan.losses.retain(|_| outline.ledger.is_none());
        return Ok(plan);
    }
    let mut task = PlannedTask {
        id: outline.id.clone(),
        namespace: (outline.namespace.clone()).unwrap_or_else(|| Namespace::default().to_string()),
        definition: definition(line),
        when_past: None,
        original: line.original.map(|raw| raw.get().to_owned()),
        touches: Vec::new(),
        pause: pause(state, now_ms),
        position: position(&outline, state, now_ms),
    };
    if outline.schedule.at.is_some() || outline.schedule.after.is_some() {
        plan_once(&mut task, &outline, state, overdue, now_ms);
    } else {
        let loss = plan_periodic(&mut task, &outline, state, now_ms)?;
        plan.losses.extend(loss);
    }
    if outline.ledger.is_some() {
        // A task with a period ledger does not lose its unfinished, failed or missed runs: the import marks their
        // periods as in doubt (possibly done), for a person to check.
        plan.losses.retain(|loss| {
            !matches!(
                loss,
                Loss::OpenRuns | Loss::OpenFailures | Loss::MissedRun | Loss::EndedInPause
            )
        });
    }
    plan.task = Some(task).filter(|_| !plan.losses.contains(&Loss::EndedInPause));
    Ok(plan)
}

/// The exported task's definition as JSON, with the callback body restored to its exact original text.
pub(super) fn definition(line: &ReadLine<'_>) -> String {
    let task = line.task.get();
    if let Some(body) = &line.body {
        let exact = format!("\"body\":{body}");
        return task.replacen(&escaped_json(&exact), &exact, 1);
    }
    if task.len() <= REQUEST_BYTES_MAX {
        return task.to_owned();
    }
    // An export escapes more characters than JSON requires. Re-encode `body_text` without those escapes, so that the
    // request fits the size limit again.
    let callback = json::fields(task.as_bytes()).remove("callback");
    let members = json::fields(callback.map_or("", RawValue::get).as_bytes());
    let text = members.get("body_text").and_then(|raw| json::string(raw, "").ok());
    merge(task, &json!({"callback": {"body_text": text}}).to_string())
}

/// Returns the next due time that the import must set explicitly, or `None` if the new cluster can compute it. The
/// cluster cannot if a client has restarted the task's `after` countdown, or if the task has a calendar: its due time
/// then depends on when the calendar was changed, which an export does not record.
fn position(outline: &Outline, state: &ReadState<'_>, now_ms: u64) -> Option<TaskPosition> {
    let next_ms = instant(state.next_due_at.as_ref()).filter(|next_ms| *next_ms > now_ms)?;
    let since = instant(state.restarts_since.as_ref()).map(Timestamp::from_millis);
    (outline.schedule.calendar.is_some() || since.is_some())
        .then(|| TaskPosition::new(Timestamp::from_millis(next_ms), since))
}

/// The body of the request that pauses the imported task. `None` if the task was not paused, or its pause has ended.
fn pause(state: &ReadState<'_>, now_ms: u64) -> Option<String> {
    let body = state.paused?.get();
    let until = serde_json::from_str(body).ok().and_then(|PauseOutline { until }| until);
    let is_over = instant(until.as_ref()).is_some_and(|until_ms| until_ms <= now_ms);
    (!is_over).then(|| body.to_owned())
}

fn instant(text: Option<&String>) -> Option<u64> {
    instant_ms(text?)
}

/// Plans what to do if a one-shot task's due time has passed. A paused task is imported even with `Overdue::Skip`,
/// because it still runs only when somebody resumes it.
fn plan_once(task: &mut PlannedTask, outline: &Outline, state: &ReadState<'_>, overdue: Overdue, now_ms: u64) {
    if overdue == Overdue::Skip && task.pause.is_none() {
        return;
    }
    let now = || with_schedule(&task.definition, outline, "after", "0s");
    let Some(at_ms) = instant(outline.schedule.at.as_ref()) else {
        // Release 0.1.0 exported the original countdown of a one-shot task whose run had already begun.
        if overdue == Overdue::Fire && state.next_due_at.is_none() {
            task.definition = now();
        }
        return;
    };
    let duration = |text: &Option<String>| duration_ms(text.as_ref()?);
    let grace_ms = outline.misfire.as_ref().and_then(|misfire| duration(&misfire.grace));
    let latest_start_ms = at_ms + duration(&outline.schedule.jitter).unwrap_or(0);
    let is_too_late = !state.retrying && grace_ms.is_some_and(|grace_ms| now_ms > latest_start_ms + grace_ms);
    task.when_past = (!is_too_late).then(now);
}

/// The time that an import allows itself to create a task with a fixed delay and to move its first run.
const DELAYED_RUN_LEAD_MS: u64 = 60_000;

/// Plans the touches (requests that move the next run) that give a recurring task its exported next due time. Returns
/// what the import cannot carry over, if anything.
///
/// A new task is due at its schedule's first due time. A touch moves that run, and the schedule then continues after
/// the later of the old and the new time.
fn plan_periodic(
    task: &mut PlannedTask,
    outline: &Outline,
    state: &ReadState<'_>,
    now_ms: u64,
) -> Result<Option<Loss>, serde_json::Error> {
    let touched: Option<TouchOutline> = state.touched.map(|raw| serde_json::from_str(raw.get())).transpose()?;
    let touched_ms = touched.and_then(|touched| instant_ms(&touched.at));
    let (Some(timetable), Some(next_ms)) = (
        timetable(task, now_ms),
        touched_ms.or(instant(state.next_due_at.as_ref())),
    ) else {
        // The schedule cannot be evaluated here, so leave it to the node, which either reports the error or is newer
        // and understands it.
        task.touches
            .extend(touched_ms.filter(|_| task.position.is_none() || state.moved_from.is_some()));
        let is_missed =
            state.paused.is_none() && instant(state.next_due_at.as_ref()).is_some_and(|next_ms| next_ms <= now_ms);
        return Ok(is_missed.then_some(Loss::MissedRun));
    };
    let (first_ms, moved_from_ms) = (timetable.next_after(now_ms), instant(state.moved_from.as_ref()));
    if let Some(first_ms) = first_ms
        && timetable.fixed_delay_ms().is_some()
    {
        // A touch cannot name a past time, so a run that is overdue or nearly due starts shortly after the import.
        let due_ms = next_ms.max(first_ms.min(now_ms + DELAYED_RUN_LEAD_MS));
        if due_ms != first_ms {
            task.touches.push(due_ms);
        }
        return Ok(None);
    }
    if next_ms <= now_ms {
        let following_ms = moved_from_ms.and_then(|from_ms| timetable.next_after(from_ms));
        task.touches.extend(following_ms.filter(|_| following_ms > first_ms));
        if state.paused.is_some() {
            let is_over = first_ms.is_none() || (moved_from_ms.is_some() && following_ms.is_none());
            return Ok(is_over.then_some(Loss::EndedInPause));
        }
        return Ok(Some(Loss::MissedRun));
    }
    let Some(first_ms) = first_ms else {
        // The last run was moved beyond the end of the schedule.
        task.definition = with_schedule(&task.definition, outline, "at", &rfc3339_ms(next_ms));
        task.original = None;
        return Ok(None);
    };
    if touched_ms.is_none() {
        // The exported due time is later than the schedule's first if a run was brought forward. A time that is not on
        // the schedule at all comes from different time zone rules.
        let is_later = next_ms > first_ms && timetable.next_after(next_ms - 1) == Some(next_ms);
        task.touches.extend(is_later.then_some(next_ms));
        return Ok((!is_later && next_ms != first_ms && task.original.is_none()).then_some(Loss::OtherNextRun));
    }
    task.touches
        .extend(moved_from_ms.filter(|from_ms| *from_ms > next_ms.max(first_ms)));
    if next_ms != first_ms || !task.touches.is_empty() {
        task.touches.push(next_ms);
    }
    let is_displaced = moved_from_ms.is_some_and(|from_ms| from_ms.max(next_ms) < first_ms);
    Ok(is_displaced.then_some(Loss::DisplacedRun))
}

fn timetable(task: &PlannedTask, now_ms: u64) -> Option<Timetable> {
    let namespace = Namespace::parse(&task.namespace).ok()?;
    let (id, definition) = read::new_task(task.definition.as_bytes(), &namespace, now_ms).ok()?;
    definition.timetable(Seed::of(id?.key()), now_ms).ok()?
}

/// Replaces the definition's schedule with a one-shot schedule. `kind` is `at` or `after`, and `value` is that field's
/// value.
fn with_schedule(definition: &str, outline: &Outline, kind: &str, value: &str) -> String {
    let mut patch = json!({"schedule": {kind: value, "jitter": outline.schedule.jitter}});
    if outline.schedule.at.is_some() || outline.schedule.after.is_some() {
        patch["schedule"]["timezone"] = json!(outline.schedule.timezone);
    }
    if outline.misfire.is_some() {
        patch["misfire"] = json!({"policy": null});
    }
    merge(&merge(definition, r#"{"schedule":null}"#), &patch.to_string())
}

#[cfg(test)]
mod tests;
