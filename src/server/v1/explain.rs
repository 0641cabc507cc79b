//! `GET /v1/tasks/{id}/explain` and `POST /v1/schedules:preview`: a task in words, and the next due times of a schedule.

use std::iter::successors;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::compat::request::task_id;
use crate::http::body::WholeBody;
use crate::http::call::{choice, namespace, read, show, timed_out, within};
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind, read_error};
use crate::http::problem::codes;
use crate::http::search::{bounded, searched};
use crate::openapi::{Answer, BODIES, Body, Call, NAMESPACE, Parameter, READS, TASK_ID};
use crate::v1::paging::{instant, parameters};
use crate::v1::{Shared, TaskInPath, answer};
use xcron_cluster::router::{Consistency, EndedFire};
use xcron_core::access::Scope;
use xcron_core::explain::{explain, explain_due, schedule};
use xcron_core::flow::{flow_key_of, parts_of};
use xcron_core::form::fields::Fields;
use xcron_core::form::schedule::read_schedule;
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::form::task::{ID, SCHEDULE};
use xcron_core::intent::first_due_of_new;
use xcron_core::schedule::{Cron, CronError, Seed, Timetable, steps};
use xcron_core::task::{AttemptRecord, Outcome, Schedule, TaskView};
use xcron_types::id::{Namespace, NodeHex};
use xcron_types::instant::{duration, rfc3339_ms};
use xcron_types::language::Language;
use xcron_types::limits::{LIST_TASKS_MAX, REQUEST_STEPS_MAX};

/// Due times that are shown of a task, and of a schedule if the request does not say more.
const DUES_SHOWN: usize = 5;
/// Most due times of a preview.
const DUES_MAX: u64 = 1_000;

const LANGUAGE: Parameter = Parameter::query(
    "language",
    FieldKind::Choice(|| vec!["en", "zh"]),
    "The language of the sentences. Default `en`",
    "zh",
);
const DUE: Parameter = Parameter::query(
    "due",
    FieldKind::Instant,
    "The first sentences tell what became of this due time",
    "2026-03-01T01:00:00Z",
);
const PREVIEW_FIELDS: Form = Form::new(
    "PreviewOf",
    &[
        FormField::required("schedule", FieldKind::Object(&SCHEDULE), "The schedule"),
        FormField::new(
            "count",
            FieldKind::Integer(1, DUES_MAX),
            "How many due times. Default 5",
        ),
        FormField::new("id", ID, "The id of the task, on which `~` in a crontab line depends"),
    ],
);

pub(super) static EXPLAIN: Call = Call {
    id: "explain",
    title: "Tells in words when a task fires, what it waits for, and why",
    parameters: &[TASK_ID, NAMESPACE, DUE, LANGUAGE],
    answers: &[Answer::json::<Explanation<'_>>(
        200,
        "Sentences, and the next due times",
    )],
    problems: &[
        READS,
        &[&codes::TASK_NOT_FOUND, &codes::BAD_SCHEDULE, &codes::TOO_MANY_REQUESTS],
    ],
    ..Call::get("/v1/tasks/{id}/explain")
};
pub(super) static PREVIEW: Call = Call {
    id: "preview",
    title: "Shows the next due times of a schedule",
    about: "It needs no task.",
    parameters: &[NAMESPACE, LANGUAGE],
    body: Some(Body::new(
        &PREVIEW_FIELDS,
        &[r#"{"schedule":{"cron":"0 9 L * *","timezone":"Europe/Berlin"},"count":3}"#],
    )),
    answers: &[Answer::json::<Preview>(200, "The schedule in words, and its due times")],
    problems: &[BODIES, &[&codes::BAD_SCHEDULE]],
    needs: Some(Scope::Read),
    ..Call::post("/v1/schedules:preview")
};

#[derive(Serialize, JsonSchema)]
pub(super) struct Explanation<'a> {
    /// Null in a dry run if the node would make the id.
    id: Option<&'a str>,
    /// Sentences.
    text: Vec<String>,
    next: Vec<Due>,
    /// What the next changes of the clocks, as for daylight saving time, do to a crontab line.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct Preview {
    text: String,
    next: Vec<Due>,
    /// What the next changes of the clocks, as for daylight saving time, do to a crontab line.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct Due {
    #[serde(skip)]
    at_ms: u64,
    at: String,
    /// In the time zone of a crontab line.
    #[serde(skip_serializing_if = "Option::is_none")]
    local: Option<String>,
    /// When the fire starts, if the task has a delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    starts_at: Option<String>,
}

/// `GET /v1/tasks/{id}/explain`.
pub(super) async fn task(State(api): Shared, id: TaskInPath, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let language = language(&request);
    let given = parameters(request.uri().query().unwrap_or_default(), &EXPLAIN);
    drop(request);
    answer(&api, &EXPLAIN, async {
        let view = show(&api, limit, id.0?, Consistency::Linearizable, "id").await?;
        let (language, mut first) = (language?, Vec::new());
        if let Some((name, due)) = given?.iter().find(|(name, _)| name == DUE.field.name) {
            let due_ms = instant(name, due)?;
            let history = within(limit, history(&api, &view)).await;
            let history = history.ok_or_else(|| timed_out(limit, "the history was not read", "try again"))??;
            let outcomes: Vec<Outcome> = history.iter().map(|fire| fire.outcome).collect();
            let asked = view.clone();
            let search = move || {
                bounded("ask for another instant", || {
                    explain_due(&asked, &outcomes, due_ms, language)
                })
            };
            first = searched(&api, view.task.id.namespace(), search).await?;
            let fires = history.iter().filter(|fire| fire.outcome.fire.due_ms == due_ms);
            first.extend(
                fires
                    .flat_map(|fire| &fire.attempts)
                    .map(|attempt| who_made(attempt, language)),
            );
        }
        explained(&api, &view, Some(view.task.id.id()), first, language).await
    })
    .await
}

fn who_made(attempt: &AttemptRecord, language: Language) -> String {
    let told = language.t("Node {} made attempt {} in generation {}; the result ({}) is at log position {}.");
    let told = told
        .with(NodeHex(attempt.node))
        .with(attempt.number)
        .with(attempt.generation);
    told.with(attempt.reason.with_cause()).with(attempt.log_index).into()
}

/// All fires that the task keeps, the newest first.
async fn history(api: &ApiState, view: &TaskView) -> Result<Vec<EndedFire>, ApiError> {
    let (mut fires, mut next) = (Vec::new(), Some(u64::MAX));
    while let Some(before) = next {
        let found = api.tasks.fires(view.task.id.clone(), before, LIST_TASKS_MAX).await;
        let found = found.map_err(|failed| read_error(failed, "id"))?;
        fires.extend(found.fires);
        next = found.next.filter(|next| *next < before);
    }
    Ok(fires)
}

/// The task in words, after the sentences in `text`, and its next due times.
pub(super) async fn explained(
    api: &ApiState,
    view: &TaskView,
    id: Option<&str>,
    mut text: Vec<String>,
    language: Language,
) -> Result<Response, ApiError> {
    let now_ms = api.clock.wall_ms();
    let mut usual = explain(view, now_ms, language);
    usual.retain(|sentence| !text.contains(sentence));
    text.append(&mut usual);
    text.extend(limits(api, view, language));
    let timetable = view.task.timetable().map_err(|error| unreadable(&error))?;
    let runs_left = match view.task.definition.bounds.runs_max {
        0 => DUES_SHOWN,
        runs_max => usize::try_from(u64::from(runs_max).saturating_sub(view.state.begun)).unwrap_or(DUES_SHOWN),
    };
    let (searched_in, first_ms) = (timetable.clone(), view.state.next_due_ms);
    let search = move || {
        // A stored task is explained however long its searches are: with the due times that were found.
        let mut found = Vec::new();
        let dues = dues(searched_in.as_ref(), first_ms, DUES_SHOWN.min(runs_left));
        steps::within(REQUEST_STEPS_MAX, || found.extend(dues));
        Ok(found)
    };
    let dues_ms = searched(api, view.task.id.namespace(), search).await?;
    let timetable = timetable.as_ref();
    let next = shown(timetable, &dues_ms, view.state.delay_ms);
    let notes = notes(timetable, &next, now_ms, language);
    let explanation = Explanation { id, text, next, notes };
    Ok(json(&explanation))
}

/// A hold on all firing, or the limits of the task's flow or namespace, in words.
fn limits(api: &ApiState, view: &TaskView, language: Language) -> Option<String> {
    let definition = &view.task.definition;
    let key = flow_key_of(&view.task.id, definition.flow.as_deref(), &definition.callback.url);
    let (directory, (_, name)) = (api.directory.known()?, parts_of(&key));
    if directory.firing_held_ms.is_some() {
        let told = language.t("All runs in the cluster are on hold until an operator resumes them.");
        return Some(told.into());
    }
    let of_flow = directory.flows.get(&key).map(|limits| limits.in_words(name, language));
    let quota = directory.fire_quota(view.task.id.namespace());
    let rate = (quota.attempts_per_second).map(|most| language.t("begin at most {}").with(format!("{most}/s")));
    let at_once = (quota.callbacks_in_flight).map(|most| language.t("run at most {} at a time").with(most));
    let limits: Vec<String> = rate.into_iter().chain(at_once).map(String::from).collect();
    let of_quota = (!limits.is_empty()).then(|| {
        let told = language.t("Under the namespace's quota, callbacks {}, so runs may be delayed.");
        String::from(told.with(limits.join(&language.t(", and ").to_string())))
    });
    of_flow
        .into_iter()
        .chain(of_quota)
        .reduce(|flow, quota| format!("{flow} {quota}"))
}

fn language(request: &Request) -> Result<Language, ApiError> {
    let tag = choice(request.uri().query().unwrap_or_default(), &LANGUAGE)?;
    Ok(tag.and_then(Language::of_tag).unwrap_or_default())
}

/// What changes of the clocks do to the schedule.
fn notes(timetable: Option<&Timetable>, next: &[Due], now_ms: u64, language: Language) -> Vec<String> {
    let (Some(timetable), Some(first), Some(last)) = (timetable, next.first(), next.last()) else {
        return Vec::new();
    };
    let notes = |cron: &Cron| cron.clock_notes(now_ms.max(timetable.start_ms), &(first.at_ms..=last.at_ms), language);
    timetable.rhythm.cron().map(notes).unwrap_or_default()
}

/// `POST /v1/schedules:preview`.
pub(super) async fn preview(State(api): Shared, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    answer(&api, &PREVIEW, async {
        let namespace = namespace(request.uri().query().unwrap_or_default())?;
        let language = language(&request)?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        preview_of(&api, &namespace, &bytes, language).await
    })
    .await
}

async fn preview_of(
    api: &ApiState,
    namespace: &Namespace,
    bytes: &[u8],
    language: Language,
) -> Result<Response, ApiError> {
    let now_ms = api.clock.wall_ms();
    let fields = Fields::of_request(bytes, &PREVIEW_FIELDS)?;
    let id = fields.text("id")?.map(|id| task_id(&id, "id")).transpose()?;
    let own_seed = id.map(|id| Seed::of(id.within(namespace).key()));
    let seed = own_seed.unwrap_or_default();
    let count = fields.integer("count", 1..=DUES_MAX)?;
    let count = count
        .and_then(|count| usize::try_from(count).ok())
        .unwrap_or(DUES_SHOWN);
    let (when, bounds) = read_schedule(&fields, now_ms)?;
    let timetable = when
        .timetable(&bounds, seed, now_ms)
        .map_err(|error| unreadable(&error))?;
    let once_ms = match when {
        Schedule::Once { at_ms } => Some(at_ms),
        Schedule::After { after_ms } => Some(now_ms.saturating_add(after_ms)),
        _ => None,
    };
    // `max_runs` counts fires with an attempt: of a new task, all of them.
    let most = match bounds.runs_max {
        0 => count,
        runs => count.min(runs as usize),
    };
    let mut text = schedule(&when, &bounds, seed, now_ms, language);
    if bounds.jitter_ms != 0 {
        let jitter = duration(bounds.jitter_ms);
        let told = language.t("Each run starts up to {} after its scheduled time; the task id determines the delay.");
        text.push(told.with(jitter).into());
    }
    let delay_ms = own_seed.map_or(0, |seed| seed.delay_ms(bounds.jitter_ms));
    let searched_in = timetable.clone();
    let search = move || {
        bounded("give a lower `count`", || {
            let first_ms = once_ms.map_or_else(|| first_due_of_new(searched_in.as_ref(), &bounds, now_ms), Ok);
            let first_ms = first_ms.map_err(|why| ApiError::new(Kind::BadSchedule, why))?;
            Ok(dues(searched_in.as_ref(), Some(first_ms), most).collect::<Vec<_>>())
        })?
    };
    let dues_ms = searched(api, namespace.as_str(), search).await?;
    let next = shown(timetable.as_ref(), &dues_ms, delay_ms);
    let preview = Preview {
        text: text.join(" "),
        notes: notes(timetable.as_ref(), &next, now_ms, language),
        next,
    };
    Ok(json(&preview))
}

/// `first` and the due times after it, `count` in all.
fn dues(timetable: Option<&Timetable>, first: Option<u64>, count: usize) -> impl Iterator<Item = u64> {
    // Nothing is searched after the last one.
    let next = move |(number, due_ms): &(usize, u64)| {
        let next_ms = timetable.filter(|_| *number < count)?.next_after(*due_ms)?;
        Some((number + 1, next_ms))
    };
    let dues = successors(first.map(|first_ms| (1, first_ms)), next);
    dues.map(|(_, due_ms)| due_ms).take(count)
}

fn shown(timetable: Option<&Timetable>, dues_ms: &[u64], delay_ms: u64) -> Vec<Due> {
    let show = |due_ms: u64| Due {
        at_ms: due_ms,
        at: rfc3339_ms(due_ms),
        local: timetable.and_then(|timetable| timetable.local_text(due_ms)),
        starts_at: (delay_ms != 0).then(|| rfc3339_ms(due_ms + delay_ms)),
    };
    dues_ms.iter().copied().map(show).collect()
}

fn unreadable(error: &CronError) -> ApiError {
    ApiError::new(Kind::BadSchedule, error.to_string())
}

fn json(value: &impl Serialize) -> Response {
    respond(
        StatusCode::OK,
        serde_json::to_vec(value).expect("plain structs always encode"),
    )
}
