//! `?dry_run=true`: checks a write as its leader would, and explains the resulting task. Nothing is written.

use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::http::call::{random_key, show, within};
use crate::http::error::read_error;
use crate::http::search::{bounded, searched};
use crate::http::{ApiError, Tagged, Upserted};
use crate::v1::directory::fresh;
use crate::v1::explain::explanation;
use crate::v1::writes::words;
use xcron_cluster::router::{Consistency, Failed};
use xcron_core::intent::{self, Condition, Intent, Rejection, rehearse_with};
use xcron_core::task::{BodyForm, Definition, FireKey, HIDDEN, TaskView, secret};
use xcron_core::{form, template};
use xcron_types::explain::{RenderedRequest, TaskDiff};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::language::Language;
use xcron_types::problem::Code;
use xcron_types::tasks::WriteResponse;

/// `id` is `None` if the node would generate one. `done` is the verb for error messages.
pub(super) async fn explain(
    api: &ApiState,
    limit: Option<Duration>,
    namespace: &str,
    id: Option<TaskId>,
    intent: Intent,
    done: &'static str,
) -> Result<Tagged<Upserted<WriteResponse>>, ApiError> {
    let stored = match &id {
        Some(id) => match show(api, limit, id.clone(), Consistency::Linearizable, "id").await {
            Err(error) if error.code == Code::TaskNotFound => None,
            found => Some(found?),
        },
        None => None,
    };
    let now_ms = api.clock.wall_ms();
    let request = intent::Request {
        id: id.clone().unwrap_or_else(|| {
            TaskId::generate(now_ms, [0; 10]).within(&Namespace::parse(namespace).unwrap_or_default())
        }),
        key: random_key(api.entropy.as_ref()),
        received_ms: now_ms,
        intent,
    };
    let rejected = |rejection| words(done).error(Failed::Rejected(rejection));
    if stored.is_none()
        && let Intent::Arm(definition, _, arming) = &request.intent
        && !arming.revives
    {
        // A read does not tell a deleted id from a free one. A write for revision 0, which no task has, does, and changes nothing.
        let probe = intent::Request {
            intent: Intent::Put(definition.clone(), Condition::Revision(0)),
            ..request.clone()
        };
        match within(limit, api.tasks.write(probe)).await {
            Some(Err(Failed::Rejected(reserved @ Rejection::Reserved { .. }))) => return Err(rejected(reserved)),
            Some(Ok(_) | Err(Failed::Rejected(_))) => {}
            Some(Err(failed)) => return Err(read_error(failed, "id")),
            None => return Err(read_error(Failed::Unknown, "id")),
        }
    }
    let has_calendar = |definition: &Definition| definition.bounds.calendar.is_some();
    let may_need_calendar = match &request.intent {
        Intent::Create(definition) | Intent::Put(definition, _) | Intent::Arm(definition, ..) => {
            has_calendar(definition)
        }
        _ => true,
    } || stored.as_ref().is_some_and(|view| has_calendar(&view.task.definition));
    let directory = if may_need_calendar {
        fresh(api, limit).await?
    } else {
        Arc::default()
    };
    let (known, old) = (directory.clone(), stored.as_ref().map(|view| view.task.clone()));
    let search = move || {
        bounded("use fewer exclusions", || {
            rehearse_with(&request, stored.clone(), &known, now_ms)
        })
    };
    let view = searched(api, namespace, search).await?.map_err(rejected)?;
    let mut view = view.ok_or_else(|| rejected(Rejection::NotFound))?;
    directory.attach_calendar(namespace, &mut view.task.definition.bounds);
    let mut body = WriteResponse::from(explanation(api, &view, id.as_ref(), Vec::new(), Language::English).await?);
    body.diff = old.and_then(|old| {
        let changes = form::show::changes(&old.definition, &view.task.definition).ok()?;
        Some(TaskDiff {
            revision: old.revision,
            changes,
        })
    });
    body.request = view
        .task
        .definition
        .callback
        .is_template()
        .then(|| rendered(view, now_ms));
    Ok(Tagged(0, Upserted { body, location: None }))
}

/// The request of the next run, or of one that is started now.
fn rendered(TaskView { task, state }: TaskView, now_ms: u64) -> RenderedRequest {
    let callback = template::render(&task, &state, FireKey::scheduled(state.next_due_ms.unwrap_or(now_ms)));
    let shown = |(name, value): &(String, String)| {
        (
            name.clone(),
            if callback.is_secret(name) { HIDDEN } else { value }.to_owned(),
        )
    };
    RenderedRequest {
        url: secret::masked(&callback.url),
        headers: callback.headers.iter().map(shown).collect(),
        body: (callback.form != BodyForm::Bytes).then(|| String::from_utf8_lossy(&callback.body).into_owned()),
    }
}
