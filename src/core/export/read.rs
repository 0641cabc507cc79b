//! Reads the line of a task for an import. The command line chooses a request for it, and the node turns it into a write.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use crate::export::{LINE_V1, LINE_V2, RUNS_V1, ReadLine, ReadState};
use crate::form::merge::merge;
use crate::form::{json, outset, read, sizes};
use crate::intent::{ImportTerms, Intent};
use crate::stored;
use crate::task::imported::{ExportedRuns, IMPORTED_NUMBER_MAX, ImportedState};
use crate::task::{Api, Definition, PauseState, Schedule};
use xcron_types::id::{DEFAULT, Namespace, TaskId};
use xcron_types::json::{Fault, Invalid, Timestamp, malformed, must_be};
use xcron_types::limits::{BATCH_ITEM_BYTES_MAX, CONTENT_TYPE_BYTES_MAX, REQUEST_BYTES_MAX};
use xcron_types::text::escaped_json;
use xcron_types::v1::{self as api, PauseRequest};

/// The longest `runs`. Together with the largest definition, it fits into a log entry.
const RUNS_CHARS_MAX: usize = 256 << 10;

/// The facts of a task's line that the command line needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportPlan {
    pub id: String,
    pub namespace: String,
    /// `false` for a task that has finished and is of no further use. At most its ledger is imported.
    pub is_imported: bool,
    /// The item of a batch that creates the task, if it is a timer without any state. Batches are much faster.
    pub batch_item: Option<String>,
    /// Whether the task had unfinished runs or open failures that the line only counts.
    pub has_only_counts: bool,
}

/// The fields of a definition that the command line needs. The node validates the whole.
#[derive(Deserialize)]
struct Outline {
    id: String,
    namespace: Option<String>,
    #[serde(default)]
    schedule: ScheduleOutline,
    ledger: Option<IgnoredAny>,
    owner: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
struct ScheduleOutline {
    at: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Touched {
    at: Timestamp,
}

impl ImportPlan {
    pub fn of(line: &ReadLine<'_>) -> serde_json::Result<Self> {
        let outline: Outline = serde_json::from_str(line.task.get())?;
        let namespace = outline.namespace.unwrap_or_else(|| DEFAULT.to_owned());
        let state = &line.state;

        let is_needed_when_finished = state.open_runs > 0 || state.open_failures > 0 || outline.owner.is_some();
        let is_imported = state.is_pending() || (line.runs.is_some() && is_needed_when_finished);

        let has_state = line.runs.is_some()
            || state.paused.is_some()
            || state.touched.is_some()
            || state.restarts_since.is_some()
            || state.overdue;
        let is_plain_timer = is_imported && outline.schedule.at.is_some() && !has_state;
        let batch_item = is_plain_timer.then(|| line.definition());

        Ok(Self {
            id: outline.id,
            is_imported,
            batch_item: batch_item.filter(|item| fits_batch(item, &namespace)),
            has_only_counts: line.runs.is_none() && outline.ledger.is_none() && state.has_open_work(),
            namespace,
        })
    }

    /// The task's name for messages: `namespace/id`, or just the id in the default namespace.
    pub fn name(&self) -> String {
        if self.namespace == DEFAULT {
            self.id.clone()
        } else {
            format!("{}/{}", self.namespace, self.id)
        }
    }
}

/// Whether a batch accepts the definition. A task from before the size limits is accepted only by itself.
fn fits_batch(definition: &str, namespace: &str) -> bool {
    // Most definitions are shorter than the smallest size limit, and need not be parsed.
    if definition.len() <= CONTENT_TYPE_BYTES_MAX {
        return true;
    }

    let namespace = Namespace::parse(namespace).unwrap_or_default();
    let parsed = read::new_task(definition.as_bytes(), &namespace, 0);
    let is_within_limits = parsed.is_ok_and(|(_, task)| sizes::check(&task.callback, None).is_ok());
    is_within_limits && definition.len() < BATCH_ITEM_BYTES_MAX
}

impl ReadState<'_> {
    pub fn has_known_life(&self) -> bool {
        self.is_pending() || self.life == "finished"
    }

    pub(super) fn is_pending(&self) -> bool {
        self.life == "pending"
    }

    /// Whether the task had open failures, or unfinished runs besides the one that a timer's definition stands for.
    pub(super) fn has_open_work(&self) -> bool {
        self.open_runs > usize::from(self.retrying) || self.open_failures > 0
    }
}

impl ReadLine<'_> {
    /// The definition as JSON, with the callback's body as its client wrote it.
    ///
    /// An export escapes more characters than JSON requires. If that has altered a JSON body, `body` has the original.
    fn definition(&self) -> String {
        let task = self.task.get();
        if let Some(body) = &self.body {
            let original_field = format!("\"body\":{body}");
            return task.replacen(&escaped_json(&original_field), &original_field, 1);
        }
        if task.len() <= REQUEST_BYTES_MAX {
            return task.to_owned();
        }

        // Without the extra escapes, `body_text` fits the size limit again.
        let callback = json::fields(task.as_bytes()).remove("callback");
        let members = json::fields(callback.map_or("", RawValue::get).as_bytes());
        let text = members
            .get("body_text")
            .and_then(|raw| json::string(raw, "body_text").ok());
        merge(task, &json!({"callback": {"body_text": text}}).to_string())
    }

    /// The definition with the schedule as its client wrote it, and with its `progress`.
    pub(super) fn original_definition(&self) -> String {
        let definition = self.definition();
        let definition = if let Some(original) = self.original {
            // Remove the adjusted schedule first, or the patch would mix the fields of both.
            merge(&merge(&definition, r#"{"schedule":null}"#), original.get())
        } else {
            let progress = json!({"progress": {"created_at": self.state.created_at}});
            merge(&definition, &progress.to_string())
        };

        if self.v == LINE_V1 {
            with_days_in_hours(definition)
        } else {
            definition
        }
    }

    fn exported_runs(&self) -> Result<Option<ExportedRuns>, Invalid> {
        let Some(text) = &self.runs else {
            let ended = ExportedRuns {
                has_ended: true,
                ..ExportedRuns::default()
            };
            return Ok(if self.state.is_pending() { None } else { Some(ended) });
        };

        let damaged = || {
            must_be(
                "runs",
                "as `xcron export` wrote it, but is damaged or from a later release",
            )
        };
        if text.len() > RUNS_CHARS_MAX {
            return Err(damaged());
        }
        let bytes = STANDARD.decode(text).map_err(|_| damaged())?;
        let runs: ExportedRuns = stored::decode("runs", RUNS_V1, &bytes).map_err(|_| damaged())?;
        if self.state.revision > IMPORTED_NUMBER_MAX || !runs.are_valid(self.state.revision) {
            return Err(damaged());
        }
        Ok(Some(runs))
    }
}

/// Writes the days in the intervals of a JSON `definition` as hours, so that a node does not read them as calendar days.
fn with_days_in_hours(definition: String) -> String {
    let schedule = json::value_at(&definition, "schedule").filter(|schedule| schedule.contains(r#""every""#));
    // The node reports an invalid schedule.
    let Some(Ok(mut schedule)) = schedule.map(serde_json::from_str::<api::Schedule>) else {
        return definition;
    };

    let listed = schedule.any.iter_mut().flatten().map(|entry| &mut entry.every);
    for every in listed.chain([&mut schedule.every]).flatten() {
        if let Some(length) = every.duration() {
            *every = length.into();
        }
    }
    merge(&definition, &json!({"schedule": schedule}).to_string())
}

/// A task's line, as the node that imports it has read it.
#[derive(Debug)]
pub struct ImportRequest {
    pub definition: Definition,
    terms: ImportTerms,
}

impl ImportRequest {
    /// `runs_overdue` is the client's choice to send the runs that the old cluster may have sent since the export.
    pub fn read(text: &[u8], id: &TaskId, runs_overdue: bool, now_ms: u64) -> Result<Self, Invalid> {
        let line = ReadLine::from_json(text).map_err(|error| not_a_line(&error))?;
        if !(LINE_V1..=LINE_V2).contains(&line.v) {
            return Err(must_be("v", format_args!("{LINE_V1} or {LINE_V2}")));
        }
        if !line.state.has_known_life() {
            return Err(must_be("state.life", "pending or finished"));
        }

        let namespace = Namespace::parse(id.namespace()).unwrap_or_default();
        let (id_in_line, mut definition) = read::new_task(line.original_definition().as_bytes(), &namespace, now_ms)?;
        if let Some(is_original) = line.state.original_api {
            definition.set_api(if is_original { Api::Original } else { Api::V1 });
        }
        if id_in_line.is_some_and(|other| other != *id) {
            return Err(must_be("task.id", "the id in the path"));
        }
        if stored::encode_new_task(id, now_ms, &definition).len() > REQUEST_BYTES_MAX {
            let message = format!("`task` is larger than {REQUEST_BYTES_MAX} bytes");
            return Err(Invalid::new(Fault::TooLarge, message));
        }

        let terms = ImportTerms {
            state: imported_state(&line, &definition, runs_overdue, now_ms)?,
            was_overdue: line.state.overdue,
            has_unknown_ids: line.runs.is_none() && line.state.revision > 1 && definition.schedule.is_periodic(),
            runs_overdue,
        };
        Ok(Self { definition, terms })
    }

    pub fn into_intent(self) -> Intent {
        Intent::Import(Box::new(Intent::Create(self.definition)), Box::new(self.terms))
    }
}

fn not_a_line(error: &serde_json::Error) -> Invalid {
    malformed(format!("the body is not a task's line of an export: {error}"))
}

fn imported_state(
    line: &ReadLine<'_>,
    definition: &Definition,
    runs_overdue: bool,
    now_ms: u64,
) -> Result<ImportedState, Invalid> {
    let state = &line.state;
    let runs = line.exported_runs()?;

    let touched = state.touched.map(|raw| serde_json::from_str::<Touched>(raw.get()));
    let touched = touched.transpose().map_err(|error| not_a_line(&error))?;
    let touched_ms = touched.map(|touched| touched.at.as_millis());
    let exported_ms = state.next_due_at.map(Timestamp::as_millis);

    // A line without `runs` and without a due time is that of a timer whose run had begun.
    let has_begun = runs.is_none() && exported_ms.is_none();
    let is_held_or_wanted = runs_overdue || state.paused.is_some();
    let next_due_ms = match definition.schedule {
        // `misfire.grace` limits only a first attempt, and would drop the retry.
        Schedule::Once { at_ms } if has_begun && is_held_or_wanted && definition.misfire.grace_ms.is_some() => {
            Some(at_ms.max(now_ms))
        }
        Schedule::Once { at_ms } if has_begun || exported_ms.is_some() => Some(at_ms),
        Schedule::After { .. } if has_begun && runs_overdue => Some(now_ms),
        _ => exported_ms,
    };
    let next_due_ms = touched_ms.or(next_due_ms);

    // A pause whose start is unknown must precede the next due time, or that run would not be skipped.
    let assumed_ms = next_due_ms.map_or(now_ms, |due_ms| now_ms.min(due_ms.saturating_sub(1)));
    let paused_ms = runs.as_ref().and_then(|runs| runs.paused_ms).unwrap_or(assumed_ms);

    Ok(ImportedState {
        revision: if line.runs.is_some() { state.revision } else { 1 },
        next_due_ms,
        moved_from_ms: touched_ms.map(|_| state.moved_from.map_or(0, Timestamp::as_millis)),
        restarts_since_ms: state.restarts_since.map(Timestamp::as_millis),
        pause: state.paused.map(|raw| read_pause(raw, paused_ms)).transpose()?,
        runs,
    })
}

fn read_pause(json: &RawValue, at_ms: u64) -> Result<PauseState, Invalid> {
    let request: PauseRequest = serde_json::from_str(json.get()).map_err(|error| not_a_line(&error))?;
    let (until_ms, note) = outset::pause(request, "state.paused.note")?;
    Ok(PauseState { at_ms, until_ms, note })
}

#[cfg(test)]
mod tests;
