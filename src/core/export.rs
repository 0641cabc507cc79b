//! A task as a line of JSON, to move tasks from one cluster to another. `xcron export` and `GET /v1/export` write the lines, and
//! `xcron import` reads them.
//!
//! A line is `{"v":1,"task":{...},"state":{...}}`; `task` is a body for `POST /v1/tasks`. A task with a past also has
//! `runs`. Lines are kept for years: a new field comes last and may be missing. Any other change needs a new `v`.
//!
//! | Step | File |
//! |---|---|
//! | The lines of the resources | `export/limits.rs`, `export/alerting.rs` |
//! | The content of `runs` | `task/imported.rs` |
//! | The accepting node reads and validates a line | `export/read.rs` |
//! | The leader finds the runs that the old cluster may have sent since | `intent/decide/import.rs` |
//! | Every replica creates the task with its state, in one operation | `apply/import.rs` |

mod alerting;
mod groups;
mod limits;
mod read;
mod revivable;

pub use alerting::{NamedLine, SealedChannel, alerting_lines};
pub use groups::GroupSet;
pub use limits::{FlowLine, LimitLine, MoveLine, QuotaLine, limit_lines_of};
pub use read::{ImportPlan, ImportRequest};
pub use revivable::RevivableTask;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::features::periods::form::exported_ledger;
use crate::form::show;
use crate::stored::versioned;
use crate::task::imported::ExportedRuns;
use crate::task::{Api, BodyForm, Life, Task, TaskState, Trigger, secret};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;
use xcron_types::ledgers::RetiredLedger;
use xcron_types::text::{escaped_json, is_control};
use xcron_types::v1::{Progress, Schedule, TaskSpec};

pub const LINE_V1: u32 = 1;
/// The version of a task's line in which `every` counts calendar days or months. In version 1, a day has 24 hours.
pub const LINE_V2: u32 = 2;
/// The version byte of a line's `runs`.
const RUNS_V1: u8 = 1;
/// The longest line. It fits a task with the largest body, even if every character is escaped.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// One line to write.
#[derive(Debug, Serialize)]
struct Line<'a> {
    v: u32,
    /// `namespace` is left out if it is `default`.
    task: TaskSpec,
    state: StateLine<'a>,
    /// The exact text of a JSON body with control characters. In `task`, [`text`] turns them into spaces and escapes.
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    original: Option<OriginalLine>,
    /// The [`ExportedRuns`] in their stored encoding, as Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    runs: Option<String>,
}

/// The schedule as its client wrote it, and how far it has come. `task` has both in one, for clusters that know no progress. But a
/// later `PUT` of the unchanged definition would count as a change of that schedule.
#[derive(Debug, Serialize)]
struct OriginalLine {
    schedule: Schedule,
    progress: Progress,
}

/// The progress of the task.
#[derive(Debug, Serialize)]
struct StateLine<'a> {
    life: &'static str,
    revision: u32,
    created_at: String,
    next_due_at: Option<String>,
    delivered: u64,
    failed: u64,
    skipped: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    paused: Option<PausedLine<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    touched: Option<TouchedLine>,
    /// The due time that was moved: the schedule goes on after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_from: Option<String>,
    /// Runs that have begun or are queued, and have no outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    open_runs: Option<usize>,
    /// The run of a one-shot is among the open ones.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    retrying: bool,
    /// The first restart of a debounce timer, from which `max_wait` counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    restarts_since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    open_failures: Option<u64>,
    /// The run of a one-shot was due, and had no result yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    overdue: bool,
    /// The open failures that `runs` lacks, because they are stored outside the task's state.
    #[serde(skip_serializing_if = "Option::is_none")]
    unlisted_failures: Option<u64>,
    /// Whether the task comes from the original API. Omitted if its other fields show that (`task/api.rs`).
    #[serde(skip_serializing_if = "Option::is_none")]
    original_api: Option<bool>,
}

/// The next due time of a periodic task, if a client has moved it.
#[derive(Debug, Serialize)]
struct TouchedLine {
    at: String,
}

/// When the pause ends, and the client's note.
#[derive(Debug, Serialize)]
struct PausedLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<String>,
    note: &'a str,
}

/// One line, with the fields that an import needs.
#[derive(Debug, Deserialize)]
pub struct ReadLine<'a> {
    /// Version of the line format.
    pub v: u32,
    /// The body of `POST /v1/tasks`, byte for byte.
    #[serde(borrow)]
    pub task: &'a RawValue,
    #[serde(borrow)]
    pub state: ReadState<'a>,
    /// The exact text of a JSON body with line breaks.
    pub body: Option<String>,
    #[serde(borrow, default)]
    pub original: Option<&'a RawValue>,
    pub runs: Option<String>,
}

impl<'a> ReadLine<'a> {
    /// Unlike `serde_json::from_slice`, it is compiled here, so an unoptimised caller is fast too.
    pub fn from_json(json: &'a [u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }
}

/// The fields of a task's state that an import needs.
#[derive(Debug, Deserialize)]
pub struct ReadState<'a> {
    /// `pending` or `finished`.
    pub life: String,
    /// The body of `POST /v1/tasks/{id}/pause`, if the task is paused.
    #[serde(borrow, default)]
    pub paused: Option<&'a RawValue>,
    /// The body of `POST /v1/tasks/{id}/touch`, if a client has moved the next due time of a periodic task.
    #[serde(borrow, default)]
    pub touched: Option<&'a RawValue>,
    #[serde(default)]
    pub revision: u32,
    pub created_at: Option<Timestamp>,
    pub next_due_at: Option<Timestamp>,
    pub moved_from: Option<Timestamp>,
    #[serde(default)]
    pub open_runs: usize,
    #[serde(default)]
    pub retrying: bool,
    pub restarts_since: Option<Timestamp>,
    #[serde(default)]
    pub open_failures: u64,
    #[serde(default)]
    pub overdue: bool,
    #[serde(default)]
    pub unlisted_failures: u64,
    pub original_api: Option<bool>,
}

/// Whether an export contains the task. Most finished tasks must be asked for.
pub fn is_exported(task: &Task, state: &TaskState, with_finished: bool) -> bool {
    // The owner of a finished schedule would create it again, and so repeat its runs.
    let is_declared = task.definition.owner.is_some() && task.definition.schedule.is_periodic();
    match state.life {
        Life::Pending => true,
        Life::Finished => with_finished || !state.open_failures().is_empty() || state.ledger.is_some() || is_declared,
        Life::Deleted => false,
    }
}

/// The line of a task. Fails if the callback's body is not JSON, which the API never accepts.
///
/// `known_at_ms` is the time at which `state` is known to be the truth. The state in a backup or on a stopped node has
/// none, because its overdue timers may have been sent or deleted since.
fn line<'a>(task: &'a Task, state: &'a TaskState, known_at_ms: Option<u64>) -> Result<Line<'a>, serde_json::Error> {
    let paused = state.pause.as_ref().map(|pause| PausedLine {
        until: pause.until_ms.map(rfc3339_ms),
        note: &pause.note,
    });
    let Task {
        definition: stored,
        created_ms,
        ..
    } = task;
    let is_periodic = stored.schedule.is_periodic();
    let rounding_ms = if stored.schedule.is_mixed(&stored.bounds) {
        created_ms % 1_000
    } else {
        0
    };
    let mut definition = show::spec(stored, |url| secret::literal(url).into())?;
    let schedule = definition.schedule.clone();
    go_on(&mut definition.schedule, created_ms - rounding_ms, state.begun);
    let original = original(task, state, schedule, &definition.schedule);
    // A claimed run may have been sent, and a running job was: neither must be sent again.
    let mut waiting = (state.live.iter()).filter(|live| !live.is_claimed() && !live.is_running());
    let retry = waiting.find(|live| !is_periodic && live.fire.trigger == Trigger::Schedule);
    let due_ms = state.next_due_ms.or(retry.map(|live| live.fire.due_ms));
    if let Some(at_ms) = due_ms.filter(|_| !is_periodic) {
        let mut once = Schedule::at(Timestamp::from_millis(at_ms));
        once.jitter = definition.schedule.jitter;
        once.timezone = definition.schedule.timezone;
        definition.schedule = once;
    }
    // A task whose schedule is over may still have open runs.
    let life = if due_ms.is_some() || state.definition_summary.stays_pending {
        state.life
    } else if state.ledger.is_some() && (stored.bounds.runs_max == 0 || state.begun < stored.bounds.runs_max.into()) {
        // An import creates the task without a due time, so that its periods can still be run and its children can ask for them.
        Life::Pending
    } else {
        Life::Finished
    };
    let touched = state.next_due_ms.filter(|_| state.is_touched && is_periodic);
    let moved_from_ms = touched.and(Some(state.moved_from_ms)).filter(|from_ms| *from_ms > 0);
    let body = str::from_utf8(&stored.callback.body).ok();
    let mut spec = definition.with_id(task.id.id());
    spec.namespace = task.id.other_namespace().map(str::to_owned);
    spec.ledger = exported_ledger(task, state);
    if !stored.callback.moved_from().is_empty() {
        spec.progress.get_or_insert_default().moved_from = stored.callback.moved_from().to_vec();
    }
    Ok(Line {
        v: line_version(task),
        task: spec,
        state: StateLine {
            life: life.name(),
            revision: state.revision,
            created_at: rfc3339_ms(task.created_ms),
            next_due_at: state.next_due_ms.map(rfc3339_ms),
            delivered: state.counts.delivered,
            failed: state.counts.failed,
            skipped: state.counts.skipped,
            paused,
            touched: touched.map(|at_ms| TouchedLine { at: rfc3339_ms(at_ms) }),
            moved_from: moved_from_ms.map(rfc3339_ms),
            open_runs: Some(state.live.len()).filter(|count| *count > 0),
            retrying: retry.is_some(),
            restarts_since: state.lifecycle.series_since_ms(state.next_due_ms).map(rfc3339_ms),
            open_failures: Some(state.open_failures().count()).filter(|count| *count > 0),
            overdue: !is_periodic && state.next_due_ms.is_some() && state.next_due_ms <= known_at_ms,
            unlisted_failures: Some(state.open_failures().count_unlisted()).filter(|count| *count > 0),
            original_api: stored.unexpected_api.map(|api| api == Api::Original),
        },
        body: body.filter(|body| stored.callback.form == BodyForm::Json && body.contains(is_control)),
        original,
        runs: encoded_runs(state),
    })
}

/// The lowest version of a line that can describe the task. A reader refuses a version that it does not know.
fn line_version(task: &Task) -> u32 {
    if task.definition.schedule.has_local_interval() {
        LINE_V2
    } else {
        LINE_V1
    }
}

/// `None` if the task has no past, like most timers.
fn encoded_runs(state: &TaskState) -> Option<String> {
    let runs = ExportedRuns::of(state);
    let has_past = state.revision > 1 || runs != ExportedRuns::default();
    has_past.then(|| STANDARD.encode(versioned(RUNS_V1, &runs)))
}

/// `None` if the schedule that goes on says all that there is to know.
fn original(task: &Task, state: &TaskState, schedule: Schedule, going_on: &Schedule) -> Option<OriginalLine> {
    let (stored, is_template) = (&task.definition.schedule, task.definition.callback.is_template());
    let has_interval = stored
        .lines()
        .any(|(line, _)| line.contains("rate(") || line.contains("@every"));

    let mut progress = Progress::default();
    progress.created_at = Some(Timestamp::from_millis(task.created_ms));
    progress.runs = schedule.max_runs.zip(going_on.max_runs).map(|(all, left)| all - left);
    progress.last_success = state
        .last_success_ms()
        .filter(|_| is_template)
        .map(Timestamp::from_millis);

    let has_progress = stored.is_periodic()
        && (schedule != *going_on || has_interval || is_template || task.definition.bounds.jitter_ms != 0);
    has_progress.then_some(OriginalLine { schedule, progress })
}

/// Lets a copy of the task go on where it is: an interval counts from the same instant, and `begun` runs are over.
fn go_on(schedule: &mut Schedule, created_ms: u64, begun: u64) {
    let begun = u32::try_from(begun).unwrap_or(u32::MAX);
    schedule.max_runs = schedule.max_runs.map(|runs| runs.saturating_sub(begun).max(1));
    if schedule.fixed_delay == Some(true) {
        return;
    }
    let listed = schedule
        .any
        .iter_mut()
        .flatten()
        .map(|entry| (entry.every, &mut entry.anchor));
    for (every, anchor) in listed.chain([(schedule.every, &mut schedule.anchor)]) {
        if every.is_some() {
            anchor.get_or_insert(Timestamp::from_millis(created_ms).into());
        }
    }
}

/// The `line` of a task as exactly one line of text, with its end.
pub fn text(task: &Task, state: &TaskState, known_at_ms: Option<u64>) -> Result<String, serde_json::Error> {
    Ok(escaped_json(&serde_json::to_string(&line(task, state, known_at_ms)?)?) + "\n")
}

/// The line of a retired ledger, with its end. It has the form of a finished task.
pub fn ledger_text(retired: &RetiredLedger) -> String {
    let RetiredLedger {
        id,
        namespace,
        content,
        unfinished,
        ..
    } = retired;
    let period = serde_json::json!({"unit": content.unit});
    let task = serde_json::json!({"id": id, "namespace": namespace, "period": period, "ledger": content.ledger});
    let state = serde_json::json!({"life": "finished", "next_due_at": null, "open_failures": unfinished});
    format!(r#"{{"v":{LINE_V1},"task":{task},"state":{state}}}"#) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Target;
    use crate::task::testing::{once, task};
    use crate::task::{Definition, PauseState, Schedule};

    #[test]
    fn a_line_is_frozen() {
        let mut task = task("t-1", once(1_893_456_000_001, "http://h/"));
        task.definition.callback.body = br#"{"n": 1.0}"#.to_vec();
        task.created_ms = 1_772_323_230_456;
        let state = TaskState::new(1_893_456_000_001, Target([0; 16]));
        let text = serde_json::to_string(&line(&task, &state, None).expect("JSON")).expect("it encodes");
        assert_eq!(
            text,
            r#"{"v":1,"task":{"id":"t-1","schedule":{"at":"2030-01-01T00:00:00.001Z"},"callback":{"url":"http://h/","body":{"n": 1.0}},"delivery":"at_least_once"},"state":{"life":"pending","revision":1,"created_at":"2026-03-01T00:00:30.456Z","next_due_at":"2030-01-01T00:00:00.001Z","delivered":0,"failed":0,"skipped":0}}"#
        );
        let read: ReadLine<'_> = serde_json::from_str(&text).expect("it is read back");
        assert!(read.task.get().contains(r#""body":{"n": 1.0}"#), "{}", read.task);
        assert!(read.state.paused.is_none());
    }

    #[test]
    fn a_line_has_the_whole_definition_and_the_pause() {
        let mut task = task("t", once(1_893_456_000_001, "http://h/"));
        task.definition.callback.timeout_ms = 2_500;
        let mut state = TaskState::new(1_893_456_000_001, Target([0; 16]));
        state.pause = Some(PauseState {
            at_ms: 1,
            until_ms: Some(1_893_456_000_000),
            note: "later".to_owned(),
        });
        let text = serde_json::to_string(&line(&task, &state, None).expect("JSON")).expect("it encodes");
        let read: ReadLine<'_> = serde_json::from_str(&text).expect("it is read back");
        assert!(read.task.get().contains(r#""timeout":"2500ms""#), "{text}");
        let paused = read.state.paused.map(RawValue::get);
        assert_eq!(paused, Some(r#"{"until":"2030-01-01T00:00:00.000Z","note":"later"}"#));
    }

    #[test]
    fn a_moved_due_is_exported() {
        let moved_ms = 1_924_992_000_000;
        let mut state = TaskState::new(moved_ms, Target([0; 16]));
        state.is_touched = true;
        let text = |definition: Definition| {
            let task = task("t", definition);
            serde_json::to_string(&line(&task, &state, None).expect("JSON")).expect("it encodes")
        };
        let moved = r#"{"at":"2031-01-01T00:00:00.000Z"}"#;
        let one_shot = text(once(1_893_456_000_001, "http://h/"));
        assert!(one_shot.contains(&format!(r#""schedule":{moved}"#)), "{one_shot}");
        let crontab = text(Definition {
            schedule: Schedule::Cron {
                expression: "0 1 * * *".to_owned(),
                timezone: "UTC".to_owned(),
            },
            ..once(0, "http://h/")
        });
        assert!(crontab.contains(r#""cron":"0 1 * * *""#), "{crontab}");
        assert!(crontab.ends_with(&format!(r#""touched":{moved}}}}}"#)), "{crontab}");
    }

    #[test]
    fn the_rhythm_and_the_runs_go_on_elsewhere() {
        let every = Schedule::Every {
            interval_ms: 7 * 86_400_000,
            anchor_ms: None,
        };
        let mut task = task(
            "t",
            Definition {
                schedule: every,
                ..once(0, "http://h/")
            },
        );
        task.created_ms = 1_893_456_000_000;
        task.definition.bounds.runs_max = 14;
        let mut state = TaskState::new(1_894_060_800_000, Target([0; 16]));
        state.begun = 4;
        let text =
            |state: &TaskState| serde_json::to_string(&line(&task, state, None).expect("JSON")).expect("it encodes");
        let schedule = r#""schedule":{"every":"7d","anchor":"2030-01-01T00:00:00.000Z","max_runs":10}"#;
        assert!(text(&state).contains(schedule), "{}", text(&state));
        (state.begun, state.next_due_ms) = (14, None);
        assert!(text(&state).contains(r#""life":"finished""#), "no run is left");
    }

    #[test]
    fn a_deleted_task_is_never_exported() {
        for (life, asked, is_in) in [
            (Life::Pending, false, true),
            (Life::Finished, false, false),
            (Life::Finished, true, true),
            (Life::Deleted, true, false),
        ] {
            let mut state = TaskState::new(1, Target([0; 16]));
            state.life = life;
            assert_eq!(is_exported(&task("t", once(1, "http://h/")), &state, asked), is_in);
        }
    }
}
