//! The actions on one task: pause, resume, run, touch and skip-next. They do not change its definition.

use axum::extract::{Request, State};
use axum::response::Response;

use crate::Shared;
use crate::http::body::WholeBody;
use crate::http::call::{read, write};
use crate::http::context::Context;
use crate::http::error::Words;
use crate::http::problem::codes::{self, Code};
use crate::http::routes::Routes;
use crate::openapi::{Answer, BODIES, Body, Call, IDEMPOTENCY_KEY, NAMESPACE, REVISION, TASK_ID, WRITES};
use crate::v1::task::Written as WrittenFields;
use crate::v1::{Success, TaskInPath, answer, headers, words};
use xcron_core::form::fields::Fields;
use xcron_core::form::invalid::{Invalid, malformed};
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::intent::{Condition, Intent, When};
use xcron_types::limits::{INSTANT_MS_MAX, NOTE_CHARS_MAX};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(&PAUSE, pause)
        .on(&RESUME, resume)
        .on(&RUN, run)
        .on(&TOUCH, touch)
        .on(&SKIP_NEXT, skip_next)
}

/// The problems of all actions.
const ACTIONS: &[&[&Code]] = &[BODIES, WRITES, &[&codes::TASK_NOT_FOUND, &codes::BAD_SCHEDULE]];
const DONE: &[Answer] = &[Answer::json::<WrittenFields<'_>>(200, "It is done").with_headers(&[REVISION])];

pub(super) const UNTIL: FormField = FormField::new(
    "until",
    FieldKind::Instant,
    "The pause ends here by itself. Default: when the task is resumed",
);
pub(super) const NOTE: FormField =
    FormField::new("note", FieldKind::Text(NOTE_CHARS_MAX), "Why it is paused, for people");
const PAUSE_FIELDS: Form = Form::new("Pause", &[UNTIL, NOTE]);
const NO_FIELDS: Form = Form::new("Nothing", &[]);
const TOUCH_FIELDS: Form = Form::new(
    "Touch",
    &[
        FormField::new("at", FieldKind::Instant, "The new due time"),
        FormField::new(
            "after",
            FieldKind::Duration(0, INSTANT_MS_MAX),
            "The new due time, from now on",
        ),
    ],
)
.with_one_of(&["at", "after"]);

pub(super) static PAUSE: Call = Call {
    id: "pauseTask",
    title: "Stops the schedule of a task",
    about: "Due times that pass during the pause are skipped. A one-shot and waiting retries are held.",
    parameters: &[TASK_ID, NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(Body {
        is_optional: true,
        ..Body::new(
            &PAUSE_FIELDS,
            &[r#"{"until":"2027-01-01T08:00:00Z","note":"the target is moving"}"#],
        )
    }),
    answers: DONE,
    problems: &[ACTIONS[0], ACTIONS[1], ACTIONS[2], &[&codes::FINISHED, &codes::PAST]],
    ..Call::post("/v1/tasks/{id}/pause")
};
pub(super) static RESUME: Call = Call {
    id: "resumeTask",
    title: "Ends the pause of a task",
    parameters: &[TASK_ID, NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(EMPTY),
    answers: DONE,
    problems: ACTIONS,
    ..Call::post("/v1/tasks/{id}/resume")
};
pub(super) static RUN: Call = Call {
    id: "runTask",
    title: "Fires a task now, in addition to its schedule",
    about: "It works for paused and finished tasks too. Send an `Idempotency-Key`, so that the request can be repeated.",
    parameters: &[TASK_ID, NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(EMPTY),
    answers: DONE,
    problems: ACTIONS,
    ..Call::post("/v1/tasks/{id}/run")
};
pub(super) static TOUCH: Call = Call {
    id: "touchTask",
    title: "Moves the next due time of a task",
    about: "Use it to put off a timeout each time a client is active.",
    parameters: &[TASK_ID, NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(Body::new(
        &TOUCH_FIELDS,
        &[r#"{"after":"30m"}"#, r#"{"at":"2027-01-01T08:00:00Z"}"#],
    )),
    answers: DONE,
    problems: &[
        ACTIONS[0],
        ACTIONS[1],
        ACTIONS[2],
        &[&codes::FINISHED, &codes::FIRING, &codes::PAST],
    ],
    ..Call::post("/v1/tasks/{id}/touch")
};
pub(super) static SKIP_NEXT: Call = Call {
    id: "skipNext",
    title: "Skips the next due time of a task",
    parameters: &[TASK_ID, NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(EMPTY),
    answers: DONE,
    problems: &[ACTIONS[0], ACTIONS[1], ACTIONS[2], &[&codes::FINISHED, &codes::FIRING]],
    ..Call::post("/v1/tasks/{id}/skip-next")
};
const EMPTY: Body = Body {
    is_optional: true,
    ..Body::new(&NO_FIELDS, &[])
};

/// `POST /v1/tasks/{id}/pause`.
pub(super) async fn pause(state: Shared, id: TaskInPath, request: Request) -> Response {
    act(state, id, request, &PAUSE, ("paused", "until"), |bytes| {
        read_pause(&Fields::of_action(bytes, &PAUSE_FIELDS)?)
    })
    .await
}

/// A pause with the fields [`UNTIL`] and [`NOTE`].
pub(super) fn read_pause(fields: &Fields<'_>) -> Result<Intent, Invalid> {
    let note = fields.text(NOTE.name)?.unwrap_or_default().into_owned();
    if note.chars().count() > NOTE_CHARS_MAX {
        return Err(fields.must_be(NOTE.name, &format!("a text of at most {NOTE_CHARS_MAX} characters")));
    }
    let until_ms = fields.instant_ms(UNTIL.name)?;
    Ok(Intent::Pause { until_ms, note })
}

/// `POST /v1/tasks/{id}/resume`.
pub(super) async fn resume(state: Shared, id: TaskInPath, request: Request) -> Response {
    act(state, id, request, &RESUME, ("resumed", ""), |bytes| {
        Fields::of_action(bytes, &NO_FIELDS).map(|_| Intent::Resume)
    })
    .await
}

/// `POST /v1/tasks/{id}/run`.
pub(super) async fn run(state: Shared, id: TaskInPath, request: Request) -> Response {
    act(state, id, request, &RUN, ("run", ""), |bytes| {
        Fields::of_action(bytes, &NO_FIELDS).map(|_| Intent::Run)
    })
    .await
}

/// `POST /v1/tasks/{id}/skip-next`.
pub(super) async fn skip_next(state: Shared, id: TaskInPath, request: Request) -> Response {
    act(state, id, request, &SKIP_NEXT, ("skipped", ""), |bytes| {
        Fields::of_action(bytes, &NO_FIELDS).map(|_| Intent::SkipNext)
    })
    .await
}

/// `POST /v1/tasks/{id}/touch`.
pub(super) async fn touch(state: Shared, id: TaskInPath, request: Request) -> Response {
    act(state, id, request, &TOUCH, ("touched", "at"), |bytes| {
        let fields = Fields::of_action(bytes, &TOUCH_FIELDS)?;
        match (
            fields.instant_ms("at")?,
            fields.duration_ms("after", 0..=INSTANT_MS_MAX)?,
        ) {
            (Some(at_ms), None) => Ok(Intent::Touch(When::At(at_ms))),
            (None, Some(after_ms)) => Ok(Intent::Touch(When::After(after_ms))),
            _ => Err(malformed(
                "`at` (an RFC 3339 instant) or `after` (a duration such as \"30m\") must be there, and not both",
            )),
        }
    })
    .await
}

/// Handles one action. `intent` reads its fields. `names` are its word in error texts, and its field with an instant.
async fn act(
    State(api): Shared,
    id: TaskInPath,
    request: Request,
    call: &'static Call,
    names: (&'static str, &'static str),
    intent: impl FnOnce(&[u8]) -> Result<Intent, Invalid>,
) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, call, async {
        headers::refuse_conditions(request.headers())?;
        let key = headers::idempotency_key(request.headers())?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let id = id.0?;
        let key = headers::request_key(key, names.0, Condition::None, &bytes);
        let intent = intent(&bytes)?;
        drop(bytes);
        let mut words = Words {
            instant: names.1,
            ..words(names.0)
        };
        if [RUN.id, SKIP_NEXT.id].contains(&call.id) && key.is_none() {
            let advice =
                "Sending it again may do it twice: only a request that had an Idempotency-Key can be repeated safely";
            advice.clone_into(&mut words.if_unknown);
        }
        let written = write(&api, limit, key, id.clone(), intent, &words).await?;
        Ok(Success::written(&id, written))
    })
    .await
}
