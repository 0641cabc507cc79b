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

use axum::http::header::{HeaderValue, IF_MATCH, USER_AGENT};

use crate::ApiState;
use crate::http::headers::if_match;
use crate::http::{ApiError, Incoming, Input, JsonBytes, Signature, call};
use crate::v1::writes::error_wording;
use xcron_cluster::router::{Consistency, Failed};
use xcron_core::form::read;
use xcron_core::form::replace::{fields_to_keep, is_response_about, is_written_back, keeping};
use xcron_core::intent::Condition;
use xcron_core::task::Definition;
use xcron_types::id::TaskId;
use xcron_types::v1::{DefinitionSchema, KNOWN_FIELDS_HEADER, READ_FROM_HEADER, TaskDiff};

/// The bit that marks the revision in a plan. It is far above any real revision.
const PLAN_MARK: u32 = 1 << 31;

type Body = JsonBytes<DefinitionSchema>;

/// The body of `PUT /v1/tasks/{id}`.
pub(super) struct Replacement {
    pub(super) json: Body,
    timeout: Option<Duration>,
    client: ClientKind,
    /// The id of the task from which an SDK has read the definition.
    read_from: Option<HeaderValue>,
}

impl Input for Replacement {
    fn describe(signature: &mut Signature) {
        Body::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            timeout: request.context.timeout,
            client: ClientKind::of(request),
            read_from: request.parts.headers.get(READ_FROM_HEADER).cloned(),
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
    /// Looks like a write by `xcron apply` of release 0.3.0, but no dry run has announced the removal of a field.
    UnconfirmedApply,
    /// The plan of an `xcron apply` of release 0.3.0 or 0.4.0, or the write that a marked plan has announced.
    PlannedApply {
        /// The newer field that this release knows, and therefore omits only in order to remove it.
        known_field: &'static str,
    },
    /// Looks like the Java class `Schedules` of either release.
    JavaSchedules,
    Unknown,
}

impl ClientKind {
    /// Identifies the client, to tell whether it omits a field in order to remove it, or because it does not know it.
    ///
    /// Current clients declare their fields in a header. Older deploy tools do not, so they are recognised by their
    /// user agent, and by the headers and parameters that they are known to send.
    fn of(request: &Incoming) -> Self {
        let headers = &request.parts.headers;
        if let Some(fields) = headers.get(KNOWN_FIELDS_HEADER) {
            return Self::Declared(fields.to_str().unwrap_or_default().to_owned());
        }

        match headers.get(USER_AGENT) {
            None => Self::detect_apply_of_release_0_3(request),
            Some(agent) if agent == "xcron-rust" => Self::detect_apply_of_release_0_4(request),
            Some(agent) if agent == "xcron-java" => Self::detect_java_schedules(request),
            Some(_) => Self::Unknown,
        }
    }

    /// Recognises `xcron apply` of release 0.3.0, which knows the field `period`.
    fn detect_apply_of_release_0_3(request: &Incoming) -> Self {
        if !looks_like_older_apply(request) {
            return Self::Unknown;
        }

        if is_plan_or_planned_write(request) {
            Self::PlannedApply { known_field: "period" }
        } else if request.parts.headers.contains_key(IF_MATCH) {
            Self::UnconfirmedApply
        } else {
            Self::Unknown
        }
    }

    /// Recognises `xcron apply` of release 0.4.0, which knows the field `overdue_after`.
    fn detect_apply_of_release_0_4(request: &Incoming) -> Self {
        if looks_like_older_apply(request) && is_plan_or_planned_write(request) {
            Self::PlannedApply {
                known_field: "overdue_after",
            }
        } else {
            Self::Unknown
        }
    }

    /// Recognises the class `Schedules` in the Java SDK of releases 0.3.0 and 0.4.0.
    fn detect_java_schedules(request: &Incoming) -> Self {
        if request.parts.headers.contains_key(IF_MATCH) && has_parameter(request, "revive=true") {
            Self::JavaSchedules
        } else {
            Self::Unknown
        }
    }

    /// Whether the client means to remove `field` if `body` omits it.
    fn knows(&self, field: &str, body: &str) -> bool {
        match (self, field) {
            (Self::Declared(fields), _) => fields.split(',').any(|known| ["*", field].contains(&known.trim())),
            (Self::UnconfirmedApply | Self::JavaSchedules, "period") => !is_written_back(body),
            (Self::JavaSchedules, "overdue_after") => true,
            (Self::PlannedApply { known_field }, _) => field == *known_field,
            _ => false,
        }
    }
}

fn has_parameter(request: &Incoming, prefix: &str) -> bool {
    request.query().split('&').any(|pair| pair.starts_with(prefix))
}

/// Whether the request has an idempotency key and a namespace, as every request of an older `xcron apply` does.
fn looks_like_older_apply(request: &Incoming) -> bool {
    request.parts.headers.contains_key("idempotency-key") && has_parameter(request, "namespace=")
}

/// Whether the request looks like the dry run with which `xcron apply` plans, or sends back a revision that such a plan
/// has marked because it removes a field.
fn is_plan_or_planned_write(request: &Incoming) -> bool {
    let is_plan = has_parameter(request, "revive=true") && has_parameter(request, "dry_run=true");
    let is_marked = matches!(if_match(&request.parts.headers), Ok(Some(revision)) if revision & PLAN_MARK != 0);
    is_plan || is_marked
}

impl Replacement {
    /// Returns what this request needs so that an older `xcron apply` can confirm the removal of a field.
    pub(super) fn removal_confirmation(&self) -> RemovalConfirmation {
        let ClientKind::PlannedApply { known_field } = self.client else {
            return RemovalConfirmation::default();
        };

        // A body that was read from the API and sent back may have lost the field by accident.
        let needs_confirmation = is_written_back(&self.text());
        RemovalConfirmation {
            may_send_mark: true,
            field_to_confirm: needs_confirmation.then_some(known_field),
        }
    }

    /// Whether the client writes back a definition that it has read from the task `id`. A guess is not enough here,
    /// because a program may rely on a fresh definition to restart a countdown.
    pub(super) fn was_read_from(&self, id: &TaskId) -> bool {
        match &self.read_from {
            Some(source) => source == id.id(),
            None => is_response_about(id.id(), &self.text()),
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

        // A parse error is not final yet. For example, a body with `needs` is invalid without `period`, but may become
        // valid once the stored `period` is filled in.
        let body = &*self.text();
        // For some older clients, only the body reveals which fields they know.
        let kept_fields = fields_to_keep(body, &parsed, |field| self.client.knows(field, body));

        if !kept_fields.is_empty()
            && let Some(stored) = read_stored_definition(api, self.timeout, id).await?
        {
            // Parse the body again, with the stored values of those fields filled in.
            let (definition, note) = keeping(&kept_fields, body, &stored, id.namespace(), now_ms)?;
            return Ok((definition, note));
        }

        // There is nothing to keep, or the task does not exist yet.
        let definition = parsed.map_err(read::DefinitionError::into_invalid)?;
        Ok((definition, None))
    }
}

/// Reads the definition that a `PUT` is about to replace. Returns `None` if the task does not exist.
///
/// Errors speak of a failed update, because that is what the client has asked for.
async fn read_stored_definition(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
) -> Result<Option<Definition>, ApiError> {
    let reading = api.tasks.read(id.clone(), Consistency::Linearizable);
    let Some(result) = call::within(timeout, reading).await else {
        return Err(call::timed_out(timeout, "the task was not updated", "try again"));
    };

    match result {
        Ok(view) => Ok(Some(view.task.definition)),
        // The leader rejects a read only if there is no such task.
        Err(Failed::Rejected(_)) => Ok(None),
        Err(failed) => Err(error_wording("updated").error(failed)),
    }
}

/// Lets an older `xcron apply` confirm that it means to remove a field. It has no effect on other clients.
///
/// That tool makes a dry run first, and then sends the dry run's revision in `If-Match`. If the dry run shows the
/// removal, its revision gets a mark. A write that sends the mark back may remove the field.
#[derive(Clone, Copy, Default)]
pub(super) struct RemovalConfirmation {
    may_send_mark: bool,
    field_to_confirm: Option<&'static str>,
}

impl RemovalConfirmation {
    /// Adds the mark to the revision in a dry run's `diff`, if that diff removes the field.
    pub(super) fn offer_in_dry_run(self, diff: &mut TaskDiff) {
        let Some(field) = self.field_to_confirm else { return };
        let mut changes = diff.changes.iter();
        if changes.any(|change| change.field.starts_with(field) && change.to.is_none()) {
            diff.revision |= PLAN_MARK;
        }
    }

    /// Removes the mark from the revision in the request's precondition, which leaves the task's real revision.
    pub(super) fn strip_mark(self, condition: Condition) -> Condition {
        match condition {
            Condition::Revision(revision) if self.may_send_mark => Condition::Revision(revision & !PLAN_MARK),
            _ => condition,
        }
    }
}
