//! Lists of tasks.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::common::Label;
use crate::explain::TextLanguage;
use crate::json::{Bounded, Timestamp};
use crate::limits::{LISTED_OUTCOMES_MAX, NAME_CHARS_MAX, SORTED_TASKS_MAX, TASK_ID_BYTES_MAX, URL_BYTES_MAX};
use crate::named_enum;
use crate::v1::{Health, ID_PATTERN, StatusFilter};

/// Selects tasks, for a list or a bulk operation. A task must match every field. An empty filter matches the whole namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Filter {
    /// Only tasks with this status. `pending` includes paused tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"pending")]
    pub status: Option<StatusFilter>,
    /// Only tasks with this health.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"scheduled")]
    pub health: Option<Health>,
    /// Only tasks whose id starts with this.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = TASK_ID_BYTES_MAX), example = &"order-")]
    pub id_prefix: Option<String>,
    /// Only tasks whose id or name contains this, in upper or lower case. It has no index, so combine it with another filter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = NAME_CHARS_MAX), example = &"clearing")]
    pub search: Option<String>,
    /// Only tasks that have all of these labels, each as `name=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "one_or_more_labels", example = &"team=billing")]
    pub label: Vec<Label>,
    /// Only tasks whose callback URL has this scheme, host and port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = URL_BYTES_MAX), example = &"http://127.0.0.1:9000")]
    pub target: Option<String>,
    /// Only tasks with this `flow`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(ID_PATTERN), example = &"billing-api")]
    pub flow: Option<String>,
    /// Only tasks with this `owner`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(ID_PATTERN), example = &"billing-repo")]
    pub owner: Option<String>,
    /// Only recurring tasks (`periodic`), or only the others (`one_shot`).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"periodic")]
    pub kind: Option<KindFilter>,
    /// Only tasks with failed runs that have not been retried. Must be `true` if given.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub failed: Option<bool>,
    /// The order of the tasks. Defaults to `due` with `due_after` or `due_before`, and otherwise to `id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"due")]
    pub order: Option<ListOrder>,
    /// Only tasks whose next run is at or after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2027-01-01T08:00:00Z")]
    pub due_after: Option<Timestamp>,
    /// Only tasks whose next run is before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2027-01-01T08:00:00Z")]
    pub due_before: Option<Timestamp>,
}

/// Returns the schema of `label`: an array of labels, or a single label, which a bulk request also accepts.
fn one_or_more_labels(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({"anyOf": [generator.subschema_for::<Vec<Label>>(), generator.subschema_for::<Label>()]})
}

named_enum! {
    /// The kind of schedule that a listed task must have.
    pub enum KindFilter {
        /// A recurring schedule.
        Periodic = "periodic",
        /// Any other schedule.
        OneShot = "one_shot",
    }
}

named_enum! {
    /// `id`: a stable but arbitrary order. `due`: by the next run, without paused and finished tasks. `created`: oldest first.
    /// `name`: alphabetical, by the name or else the id.
    #[derive(Default)]
    pub enum ListOrder {
        /// By a hash of the id, as the tasks are stored.
        #[default]
        Id = "id",
        /// By the next run. Paused and finished tasks are left out.
        Due = "due",
        /// By creation time, oldest first.
        Created = "created",
        /// By the name or else the id, ignoring case.
        Name = "name",
    }
}

/// Query parameters that add details to each task in a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListDetails {
    /// Include up to this many `outcomes` from each task's history. A page then has at most 100 tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 10)]
    pub outcomes: Option<Bounded<1, LISTED_OUTCOMES_MAX>>,
    /// Add `schedule_text` in this language. A page then has at most 100 tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"en")]
    pub describe: Option<TextLanguage>,
}

/// The query parameter that limits the work of counting tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CountQuery {
    /// Stop after reading about this many tasks. Defaults to 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 1000)]
    pub limit: Option<Bounded<1, { SORTED_TASKS_MAX as u64 }>>,
}
