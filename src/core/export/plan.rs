//! Decides which requests give an imported task the same future as the exported one, and what they cannot carry over.
//!
//! Pure: the caller passes the time. `cli/import/requests.rs` sends the requests.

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

/// What happens to a one-shot whose instant has passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overdue {
    /// It is not imported.
    #[default]
    Skip,
    /// It is due at once.
    Fire,
}

/// What the imported task will not do, although the exported one would have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Retries, manual runs and calls to `on_result` that were open.
    OpenRuns,
    /// The next due time of a periodic task has passed.
    MissedRun,
    /// A moved run comes before the next regular one, and does not replace it. A touch can only replace it.
    DisplacedRun,
    /// The schedule ended while the task was paused.
    EndedInPause,
    OpenFailures,
    /// Its next due time is not the exported one.
    OtherNextRun,
}

#[derive(Debug)]
pub struct ImportPlan {
    /// The id, after its namespace unless that is the default.
    pub name: String,
    /// `None`: the task has no run left.
    pub task: Option<PlannedTask>,
    pub losses: Vec<Loss>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedTask {
    pub id: String,
    pub namespace: String,
    /// A body for `POST /v1/tasks`.
    pub definition: String,
    /// The body to send if `definition` is refused because its instant has passed. It does not depend on the time, so a repeated import
    /// finds the same task.
    pub when_past: Option<String>,
    /// A merge patch of `definition` that gives it the original schedule and its progress, for a cluster that accepts these.
    pub original: Option<String>,
    /// The instants for `/touch`, in this order.
    pub touches: Vec<u64>,
    /// The body for its `/pause`, if it is paused.
    pub pause: Option<String>,
    /// What its definition cannot tell the new cluster.
    pub position: Option<TaskPosition>,
}

impl PlannedTask {
    /// The body that creates it with its original schedule.
    pub fn with_original(&self) -> Option<String> {
        let original = self.original.as_ref()?;
        Some(merge(&merge(&self.definition, r#"{"schedule":null}"#), original))
    }

    /// Whether it exceeds a limit of new tasks. A node takes it only as an import, and not in a batch.
    pub fn is_oversize(&self) -> bool {
        let read = || {
            let namespace = Namespace::parse(&self.namespace).ok()?;
            read::new_task(self.definition.as_bytes(), &namespace, 0).ok()
        };
        // Most tasks are shorter than the least of these limits, and need not be read.
        self.definition.len() > CONTENT_TYPE_BYTES_MAX
            && read().is_some_and(|(_, definition)| sizes::check(&definition.callback, None).is_err())
    }
}

/// The fields of a definition that a plan needs. The node checks all of them.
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
        // The ledger is imported by itself, with the unfinished periods.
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
        // They become periods in doubt.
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

/// The definition, with the exact text of its body.
pub(super) fn definition(line: &ReadLine<'_>) -> String {
    let task = line.task.get();
    if let Some(body) = &line.body {
        let exact = format!("\"body\":{body}");
        return task.replacen(&escaped_json(&exact), &exact, 1);
    }
    if task.len() <= REQUEST_BYTES_MAX {
        return task.to_owned();
    }
    // An export has more escapes than JSON needs. Without them, a text fits into a request as it did when the task was created.
    let callback = json::fields(task.as_bytes()).remove("callback");
    let members = json::fields(callback.map_or("", RawValue::get).as_bytes());
    let text = members.get("body_text").and_then(|raw| json::string(raw, "").ok());
    merge(task, &json!({"callback": {"body_text": text}}).to_string())
}

/// The next run by a calendar depends on when the calendar was changed, which an export does not have.
fn position(outline: &Outline, state: &ReadState<'_>, now_ms: u64) -> Option<TaskPosition> {
    let next_ms = instant(state.next_due_at.as_ref()).filter(|next_ms| *next_ms > now_ms)?;
    let since = instant(state.restarts_since.as_ref()).map(Timestamp::from_millis);
    (outline.schedule.calendar.is_some() || since.is_some())
        .then(|| TaskPosition::new(Timestamp::from_millis(next_ms), since))
}

/// The pause, unless it is over.
fn pause(state: &ReadState<'_>, now_ms: u64) -> Option<String> {
    let body = state.paused?.get();
    let until = serde_json::from_str(body).ok().and_then(|PauseOutline { until }| until);
    let is_over = instant(until.as_ref()).is_some_and(|until_ms| until_ms <= now_ms);
    (!is_over).then(|| body.to_owned())
}

fn instant(text: Option<&String>) -> Option<u64> {
    instant_ms(text?)
}

/// A paused one-shot is taken in any case: it fires only when somebody resumes it, as it would have.
fn plan_once(task: &mut PlannedTask, outline: &Outline, state: &ReadState<'_>, overdue: Overdue, now_ms: u64) {
    if overdue == Overdue::Skip && task.pause.is_none() {
        return;
    }
    let now = || with_schedule(&task.definition, outline, "after", "0s");
    let Some(at_ms) = instant(outline.schedule.at.as_ref()) else {
        // Release 0.1.0 has written the countdown of a one-shot whose run had begun.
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

/// A new task is due at the first due time of its schedule. A touch moves that one, and the schedule goes on after both.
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
        // The node says what is wrong with the definition, or it knows more than this release.
        task.touches
            .extend(touched_ms.filter(|_| task.position.is_none() || state.moved_from.is_some()));
        let is_missed =
            state.paused.is_none() && instant(state.next_due_at.as_ref()).is_some_and(|next_ms| next_ms <= now_ms);
        return Ok(is_missed.then_some(Loss::MissedRun));
    };
    let (first_ms, moved_from_ms) = (timetable.next_after(now_ms), instant(state.moved_from.as_ref()));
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
        // It is later than the first if a run was brought forward. One that is not in the schedule comes from other zone rules.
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

/// The same task as a one-shot. `kind` is `at` or `after`.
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
