//! Reads the body of `PUT /v1/tasks/{id}`. If the body omits `period`, decides whether the task keeps or loses its
//! stored `period`.
//!
//! The node that receives the request decides this, with one read of the task. So it works whichever release the leader
//! of the task's Raft group runs.

use std::time::Duration;

use axum::http::header::{IF_MATCH, USER_AGENT};

use crate::ApiState;
use crate::http::{ApiError, Incoming, Input, JsonBytes, Signature, call};
use crate::v1::writes::words;
use xcron_cluster::router::{Consistency, Failed};
use xcron_core::form::read;
use xcron_core::form::replace::{excludes_period, keeping_period};
use xcron_core::task::Definition;
use xcron_types::id::TaskId;
use xcron_types::json::JsonMembers;

type Body = JsonBytes<xcron_types::task::Definition>;

/// The body of `PUT /v1/tasks/{id}`.
pub(super) struct Replacement {
    pub(super) json: Body,
    limit: Option<Duration>,
    looks_like_old_deploy: bool,
}

impl Input for Replacement {
    fn describe(signature: &mut Signature) {
        Body::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            limit: request.context.limit,
            looks_like_old_deploy: looks_like_old_deploy(request),
            json: Body::extract(request).await?,
        })
    }
}

/// Whether the request has the headers and parameters of release 0.3.0's `xcron apply` or of its Java class `Schedules`. Both remove
/// `period` by omitting it, and neither sends its version.
fn looks_like_old_deploy(request: &Incoming) -> bool {
    let headers = &request.parts.headers;
    let has = |parameter| request.query().split('&').any(|pair| pair.starts_with(parameter));
    let is_conditional = headers.contains_key(IF_MATCH);
    if let Some(agent) = headers.get(USER_AGENT) {
        return agent == "xcron-java" && is_conditional && has("revive=true");
    }
    headers.contains_key("idempotency-key")
        && has("namespace=")
        && (is_conditional || (has("revive=true") && has("dry_run=true")))
}

impl Replacement {
    /// Parses the new definition. If the body omits `period` and the stored one is kept, also returns a note that says
    /// so.
    pub(super) async fn read(self, api: &ApiState, id: &TaskId) -> Result<(Definition, Option<String>), ApiError> {
        let (body, now_ms) = (&self.json.bytes, api.clock.wall_ms());
        let given = read::whole(body, id.namespace(), now_ms);
        let may_keep = match &given {
            Ok(definition) => !excludes_period(definition),
            // An error about a missing `period`, caused by `needs` or a placeholder, may go away once the stored
            // `period` is added.
            Err(invalid) => invalid.message.ends_with("`period`"),
        };
        if may_keep && self.leaves_period_open() {
            let stored = call::within(self.limit, api.tasks.read(id.clone(), Consistency::Linearizable)).await;
            match stored.ok_or_else(|| call::timed_out(self.limit, "the task was not updated", "try again"))? {
                Ok(stored) if stored.task.definition.period.is_some() => {
                    let (definition, note) = keeping_period(body, &stored.task.definition, id.namespace(), now_ms)?;
                    return Ok((definition, Some(note)));
                }
                Ok(_) | Err(Failed::Rejected(_)) => {}
                // Reading the stored task has failed. Word the error as a failed update, which is what the client asked
                // for.
                Err(failed) => return Err(words("updated").error(failed)),
            }
        }
        Ok((given?, None))
    }

    /// Whether the request neither sets nor removes `period`.
    fn leaves_period_open(&self) -> bool {
        JsonMembers::parse(&self.json.bytes).is_ok_and(|members| {
            // Release 0.3.0's deploy tools remove `period` by omitting it. A body with a `delivery` field is assumed to
            // come from another client: every task response has that field, so a client that writes back what it has
            // read keeps `period`.
            let is_old_deploy = self.looks_like_old_deploy && members.get("delivery").is_none();
            members.get("period").is_none() && !is_old_deploy
        })
    }
}
