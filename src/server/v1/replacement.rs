//! Reads the body of `PUT /v1/tasks/{id}`. Finds out which fields its client knows, so that the task keeps the others.
//!
//! The node that receives the request decides this, with one read of the task. So it works whichever release the leader
//! of the task's Raft group runs.
//!
//! A write by an older `xcron apply` can look exactly like that of a program which has read the task and lost a field.
//! But `apply` first plans with a dry run, and sends that run's `diff.revision` as `If-Match`. So if such a plan shows
//! the removal of a field, the node marks the revision, and a write with the mark removes the field. Any node can read
//! the mark, which matters behind a load balancer.

use std::borrow::Cow;
use std::time::Duration;

use axum::http::header::{IF_MATCH, USER_AGENT};

use crate::ApiState;
use crate::http::headers::if_match;
use crate::http::{ApiError, Incoming, Input, JsonBytes, Signature, call};
use crate::v1::writes::error_wording;
use xcron_cluster::router::{Consistency, Failed};
use xcron_core::form::read;
use xcron_core::form::replace::{fields_to_keep, is_written_back, keeping};
use xcron_core::intent::Condition;
use xcron_core::task::Definition;
use xcron_types::id::TaskId;
use xcron_types::v1::{DefinitionSchema, KNOWN_FIELDS_HEADER, TaskDiff};

/// The bit that marks the revision in a plan. It is far above any real revision.
const PLAN_MARK: u32 = 1 << 31;

type Body = JsonBytes<DefinitionSchema>;

/// The body of `PUT /v1/tasks/{id}`.
pub(super) struct Replacement {
    pub(super) json: Body,
    timeout: Option<Duration>,
    client: ClientKind,
}

impl Input for Replacement {
    fn describe(signature: &mut Signature) {
        Body::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            timeout: request.context.timeout,
            client: ClientKind::of(request),
            json: Body::extract(request).await?,
        })
    }
}

/// The kind of client that sent a request, judged by its headers and parameters.
///
/// The deploy tools of releases 0.3.0 and 0.4.0 remove a field by omitting it, and send neither their fields nor their
/// version. Other programs with the SDKs of those releases can send requests that look the same.
enum ClientKind {
    /// The value of `xcron-known-fields`.
    Declared(String),
    /// Looks like a write by `xcron apply` of release 0.3.0.
    ApplyWithoutPlanMark,
    /// The plan of an `xcron apply` of release 0.3.0 or 0.4.0, or the write that a marked plan has announced.
    PlannedApply {
        /// The field that this release removes by omitting it.
        removable_field: &'static str,
    },
    /// Looks like the Java class `Schedules` of either release.
    JavaSchedules,
    Unknown,
}

impl ClientKind {
    /// Identifies the client, to tell whether it omits a field in order to remove it, or because it does not know it.
    ///
    /// Current clients declare their fields in a header. Older deploy tools do not, so they are recognised by the
    /// headers and parameters that they are known to send.
    fn of(request: &Incoming) -> Self {
        let headers = &request.parts.headers;
        if let Some(fields) = headers.get(KNOWN_FIELDS_HEADER) {
            return Self::Declared(fields.to_str().unwrap_or_default().to_owned());
        }

        let is_conditional = headers.contains_key(IF_MATCH);
        // An older `xcron apply` always sends an idempotency key and a namespace. It first plans with a dry run.
        let may_be_apply = headers.contains_key("idempotency-key") && has_parameter(request, "namespace=");
        let is_planned_apply = is_plan_or_planned_write(request) && may_be_apply;

        match headers.get(USER_AGENT) {
            // `xcron apply` of release 0.3.0 sends no user agent. It knows `period`, so it omits that on purpose.
            None if is_planned_apply => Self::PlannedApply {
                removable_field: "period",
            },
            None if may_be_apply && is_conditional => Self::ApplyWithoutPlanMark,
            // `xcron apply` of release 0.4.0 sends this user agent, and knows `overdue_after`.
            Some(agent) if agent == "xcron-rust" && is_planned_apply => Self::PlannedApply {
                removable_field: "overdue_after",
            },
            // The class `Schedules` in the Java SDK of either release.
            Some(agent) if agent == "xcron-java" && is_conditional && has_parameter(request, "revive=true") => {
                Self::JavaSchedules
            }
            _ => Self::Unknown,
        }
    }

    /// Whether the client means to remove `field` if `body` omits it.
    fn knows(&self, field: &str, body: &str) -> bool {
        match (self, field) {
            (Self::Declared(fields), _) => fields.split(',').any(|known| ["*", field].contains(&known.trim())),
            (Self::ApplyWithoutPlanMark | Self::JavaSchedules, "period") => !is_written_back(body),
            (Self::JavaSchedules, "overdue_after") => true,
            (Self::PlannedApply { removable_field }, _) => field == *removable_field,
            _ => false,
        }
    }
}

fn has_parameter(request: &Incoming, prefix: &str) -> bool {
    request.query().split('&').any(|pair| pair.starts_with(prefix))
}

/// Whether the request looks like the dry run with which `xcron apply` plans, or sends back a revision that such a plan
/// has marked because it removes a field.
fn is_plan_or_planned_write(request: &Incoming) -> bool {
    let is_plan = has_parameter(request, "revive=true") && has_parameter(request, "dry_run=true");
    let is_marked = matches!(if_match(&request.parts.headers), Ok(Some(revision)) if revision & PLAN_MARK != 0);
    is_plan || is_marked
}

impl Replacement {
    /// The request's precondition, without the mark of a plan.
    pub(super) fn strip_plan_mark(&self, condition: Condition) -> Condition {
        match (&self.client, condition) {
            (ClientKind::PlannedApply { .. }, Condition::Revision(revision)) => {
                Condition::Revision(revision & !PLAN_MARK)
            }
            _ => condition,
        }
    }

    /// If this request is a plan, returns the field that its write could remove only with a mark.
    pub(super) fn removal_by_older_apply(&self) -> Option<PlannedRemoval> {
        match self.client {
            ClientKind::PlannedApply { removable_field: field } if is_written_back(&self.text()) => {
                Some(PlannedRemoval { field })
            }
            _ => None,
        }
    }

    fn text(&self) -> Cow<'_, str> {
        let bytes: &[u8] = &self.json.bytes;
        String::from_utf8_lossy(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))
    }

    /// Parses the new definition. An omitted field that the client does not know keeps its stored value, so that an
    /// older client cannot remove it by accident. In that case, also returns a note that says so.
    pub(super) async fn parse_keeping_unknown_fields(
        self,
        api: &ApiState,
        id: &TaskId,
    ) -> Result<(Definition, Option<String>), ApiError> {
        let now_ms = api.clock.wall_ms();
        let parsed = read::replacement(&self.json.bytes, id.namespace(), now_ms);

        let body = &*self.text();
        // A parse error is not final yet: the body may be invalid only because it lacks the stored `period`.
        let kept_fields = fields_to_keep(body, &parsed, |field| self.client.knows(field, body));
        if kept_fields.is_empty() {
            return Ok((parsed.map_err(read::DefinitionError::into_invalid)?, None));
        }

        let stored = call::within(self.timeout, api.tasks.read(id.clone(), Consistency::Linearizable)).await;
        let stored = stored.ok_or_else(|| call::timed_out(self.timeout, "the task was not updated", "try again"))?;
        match stored {
            Ok(stored) => {
                // Parse the body again, with the stored values of the kept fields.
                let (merged_definition, note) =
                    keeping(&kept_fields, body, &stored.task.definition, id.namespace(), now_ms)?;
                Ok((merged_definition, note))
            }
            // The task does not exist, so there is nothing to keep.
            Err(Failed::Rejected(_)) => Ok((parsed.map_err(read::DefinitionError::into_invalid)?, None)),
            // Word the failed read as a failed update, which is what the client asked for.
            Err(failed) => Err(error_wording("updated").error(failed)),
        }
    }
}

/// A field that an older `xcron apply` may be about to remove.
pub(super) struct PlannedRemoval {
    field: &'static str,
}

impl PlannedRemoval {
    /// Marks the revision of the plan's `diff`, if the diff removes the field.
    pub(super) fn approve_in_dry_run(&self, diff: &mut TaskDiff) {
        let mut changes = diff.changes.iter();
        if changes.any(|change| change.field.starts_with(self.field) && change.to.is_none()) {
            diff.revision |= PLAN_MARK;
        }
    }
}
