//! `GET /v1/tasks/{id}/explain` and `POST /v1/schedules:preview`: a task or a schedule in plain language, with its next runs.

use std::iter::successors;
use std::time::Duration;

use axum::extract::State;

use crate::http::call::{show, timed_out, within};
use crate::http::error::read_error;
use crate::http::search::{offload_if_slow, with_step_limit};
use crate::http::{ApiError, Context, Json, Operation, Query, QueryFirst, READS, Routes, TaskInPath};
use crate::v1::directory::load_directory;
use crate::v1::writes::task_id;
use crate::{ApiState, Shared};
use xcron_cluster::router::{Consistency, EndedFire};
use xcron_core::access::Scope;
use xcron_core::explain::{explain, explain_due, opening_dues, schedule};
use xcron_core::features::calendars::running_out_warning;
use xcron_core::flow::timers_flow_of;
use xcron_core::form;
use xcron_core::intent::first_due_of_new;
use xcron_core::reason::Reason;
use xcron_core::task::{
    AttemptRecord, Bounds, Definition, Life, LiveFire, Outcome, Phase, Schedule, TaskView, Trigger,
};
use xcron_schedule::{Cron, CronError, Seed, Timetable, steps};
use xcron_types::explain::{ExplainQuery, PreviewQuery};
use xcron_types::id::{Namespace, NodeHex, TaskId};
use xcron_types::instant::{duration, rfc3339_ms};
use xcron_types::json::Timestamp;
use xcron_types::language::Language;
use xcron_types::limits::{LIST_TASKS_MAX, REQUEST_STEPS_MAX};
use xcron_types::problem::Code;
use xcron_types::v1::{Explanation, Preview, PreviewRequest, ScheduledRun};

/// The number of runs in an explanation, and by default in a preview.
const DUES_SHOWN: usize = 5;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&EXPLAIN, explain_task).route(&PREVIEW, preview)
}

static EXPLAIN: Operation = Operation {
    id: "explain",
    summary: "Explain a task",
    description: "Says in plain language when the task runs, what it is waiting for, and how its latest runs ended.",
    problems: &[READS, &[Code::TaskNotFound, Code::BadSchedule]],
    ..Operation::get("/v1/tasks/{id}/explain")
};

async fn explain_task(
    State(api): Shared,
    Context { timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
    query: Result<Query<ExplainQuery>, ApiError>,
) -> Result<Json<Explanation>, ApiError> {
    // A missing task is reported before an invalid parameter.
    let mut view = show(&api, timeout, id, Consistency::Linearizable, "id").await?;
    let Query(query) = query?;
    attach_calendar(
        &api,
        timeout,
        view.task.id.namespace(),
        &mut view.task.definition.bounds,
    )
    .await?;
    let (language, mut first) = (query.language.unwrap_or_default().into(), Vec::new());
    if let Some(due_ms) = query.due.map(Timestamp::as_millis) {
        let history = within(timeout, history(&api, &view)).await;
        let history = history.ok_or_else(|| timed_out(timeout, "could not read the history", "retry"))??;
        let outcomes: Vec<Outcome> = history.iter().map(|fire| fire.outcome).collect();
        let task = view.clone();
        let search = move || with_step_limit("use another `due`", || explain_due(&task, &outcomes, due_ms, language));
        first = offload_if_slow(&api, view.task.id.namespace(), search).await?;
        let fires = history.iter().filter(|fire| fire.outcome.fire.due_ms == due_ms);
        let attempts = fires.flat_map(|fire| &fire.attempts);
        first.extend(attempts.map(|attempt| who_made(attempt, language)));
    }
    let mut explained = explanation(&api, &view, Some(&view.task.id), first, language).await?;
    if view.state.life == Life::Pending {
        let asked = api
            .tasks
            .unreachable(view.task.id.clone(), view.state.lane(Trigger::Schedule));
        let told = |(at_ms, reason): (u64, Reason)| {
            let told =
                language.t("Its target could not be reached at {}, when a connection was opened in advance ({}).");
            String::from(told.with(rfc3339_ms(at_ms)).with(reason.with_cause()))
        };
        explained.text.extend(within(timeout, asked).await.flatten().map(told));
        let held = within(timeout, adaptive_limit(&api, &view, language)).await;
        explained.text.extend(held.flatten());
        explained.text.extend(
            api.risk_monitor
                .blocked_host(&view.task)
                .await
                .map(|host| crate::risk_monitor::blocked_text(&host, language)),
        );
    }
    Ok(Json(explained))
}

pub(super) async fn attach_calendar(
    api: &ApiState,
    limit: Option<Duration>,
    namespace: &str,
    bounds: &mut Bounds,
) -> Result<(), ApiError> {
    if bounds.calendar.is_some() {
        load_directory(api, limit).await?.attach_calendar(namespace, bounds);
    }
    Ok(())
}

fn who_made(attempt: &AttemptRecord, language: Language) -> String {
    let told = language.t("Node {} made attempt {} in generation {}; the result ({}) is at log position {}.");
    let told = told
        .with(NodeHex(attempt.node))
        .with(attempt.number)
        .with(attempt.generation);
    told.with(attempt.reason.with_cause()).with(attempt.log_index).into()
}

/// The whole history of the task, newest first.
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

/// Explains a task after the sentences in `text`.
pub(super) async fn explanation(
    api: &ApiState,
    view: &TaskView,
    id: Option<&TaskId>,
    mut text: Vec<String>,
    language: Language,
) -> Result<Explanation, ApiError> {
    let now_ms = api.clock.wall_ms();
    let mut unlisted: Option<String> = None;
    let timetable = match view.task.timetable() {
        // A task that has finished may name a deleted calendar.
        Err(error @ CronError::UnknownCalendar { .. }) => {
            unlisted = Some(language.t("Its runs cannot be listed: {}.").with(error).into());
            None
        }
        read => read.map_err(|error| unreadable(&error))?,
    };
    let runs_left = match view.task.definition.bounds.runs_max {
        0 => DUES_SHOWN,
        runs_max => usize::try_from(u64::from(runs_max).saturating_sub(view.state.begun)).unwrap_or(DUES_SHOWN),
    };
    let (searched_in, task, count) = (timetable.clone(), view.clone(), DUES_SHOWN.min(runs_left));
    let search = move || {
        // A stored task is explained however long its searches are: with the due times that were found.
        let mut found = Vec::new();
        let opening = searched_in.as_ref().and_then(|table| opening_dues(&task, table));
        steps::within(REQUEST_STEPS_MAX, || match opening {
            Some(opening) => found.extend(opening.take(count)),
            None => found.extend(dues(searched_in.as_ref(), task.earliest_next_due_ms(now_ms), count)),
        });
        Ok(found)
    };
    let dues_ms = offload_if_slow(api, view.task.id.namespace(), search).await?;
    // With `period`, the next run can be later than the next due time.
    let mut told = view.clone();
    told.state.next_due_ms = dues_ms.first().copied().or(view.state.next_due_ms);
    let mut usual = explain(&told, now_ms, language);
    usual.retain(|sentence| !text.contains(sentence));
    text.append(&mut usual);
    text.extend(limits(api, view, language));
    text.extend(alert_rules(api, view, language));
    text.extend(unlisted);
    let timetable = timetable.as_ref();
    let next = shown(timetable, &dues_ms, view.state.delay_ms);
    let Definition { schedule, bounds, .. } = &view.task.definition;
    let mut notes = notes((schedule, bounds), timetable, &next, now_ms, language);
    notes.extend(crate::v1::writes::notes_on_ineffective_options(
        api,
        &view.task.id,
        &view.task.definition,
        language,
    ));

    let mut explanation = Explanation::default();
    explanation.id = id.map(|id| id.id().to_owned());
    explanation.text = text;
    explanation.next = next;
    explanation.notes = notes;
    Ok(explanation)
}

/// Explains a hold on all runs, or the limits of the task's flow and namespace.
fn limits(api: &ApiState, view: &TaskView, language: Language) -> Option<String> {
    let definition = &view.task.definition;
    let directory = api.directory.known()?;
    let now_ms = api.clock.wall_ms();
    let keys = directory.governing_flow_keys(&view.task.id, definition, now_ms);
    if directory.holds_firing() {
        let told = language.t("All runs in the cluster are on hold until an operator resumes them.");
        return Some(told.into());
    }
    let of_flows = (keys.iter()).filter_map(|key| directory.flow_in_words(key, now_ms, language));
    let quota = directory.fire_quota(view.task.id.namespace());
    let rate = (quota.attempts_per_second).map(|most| language.t("begin at most {}").with(format!("{most}/s")));
    let at_once = (quota.callbacks_in_flight).map(|most| language.t("run at most {} at a time").with(most));
    let limits: Vec<String> = rate.into_iter().chain(at_once).map(String::from).collect();
    let of_quota = (!limits.is_empty()).then(|| {
        let told = language.t("Under the namespace's quota, callbacks {}, so runs may be delayed.");
        String::from(told.with(limits.join(&language.t(", and ").to_string())))
    });
    of_flows.chain(of_quota).reduce(|flow, quota| format!("{flow} {quota}"))
}

/// Names the adaptive limit, if the task has a run that is due and the limit is holding back runs of its flow.
async fn adaptive_limit(api: &ApiState, view: &TaskView, language: Language) -> Option<String> {
    let state = &view.state;
    let waiting = (state.live.iter()).filter(|live| !matches!(live.phase, Phase::Running { .. }));
    let start_ms = waiting.map(LiveFire::at_ms).chain(state.next_start_ms()).min()?;
    if start_ms > api.clock.wall_ms() {
        return None;
    }
    let (id, flow) = (view.task.id.clone(), state.lane(Trigger::Schedule));
    let most = api.tasks.binding_limit(id, flow).await?;

    if view.task.definition.flow.as_deref().and_then(timers_flow_of).is_some() {
        let told = language.t(
            "The application is busy or slow, so the task's node limits this handler's timers to {} at a time. Look for hung handlers, add instances, or raise the SDK's `process_concurrency`.",
        );
        return Some(told.with(most).into());
    }

    let told = language.t(
        "Runs of its flow are waiting for the adaptive limit, which is {} at a time on the task's node. The limit starts low, and falls when the target is slow or responds with 429. If you know the target's capacity, set `concurrency` on the flow.",
    );
    Some(told.with(most).into())
}

/// Names the alert rules that match the task.
fn alert_rules(api: &ApiState, view: &TaskView, language: Language) -> Option<String> {
    let (directory, task) = (api.directory.known()?, &view.task);
    let matching = directory.rules_of_task(&task.id, &task.definition.labels).into_iter();
    let names = matching.map(|(name, rule)| format!("{name} ({})", rule.channels.join(", ")));
    let names = names.reduce(|names, name| format!("{names}, {name}"))?;
    Some(
        language
            .t("Matching alert rules, with their channels: {}.")
            .with(names)
            .into(),
    )
}

/// What people often mean otherwise, how clock changes affect the schedule, and whether its calendar ends.
fn notes(
    (schedule, bounds): (&Schedule, &Bounds),
    timetable: Option<&Timetable>,
    next: &[ScheduledRun],
    now_ms: u64,
    language: Language,
) -> Vec<String> {
    let mut notes = xcron_core::explain::notes(schedule, bounds, language);
    if let (Some(timetable), Some(first), Some(last)) = (timetable, next.first(), next.last()) {
        let shown_ms = first.at.as_millis()..=last.at.as_millis();
        let of_clock = |cron: &Cron| cron.clock_notes(now_ms.max(timetable.start_ms), &shown_ms, language);
        notes.extend(timetable.rhythm.cron().map_or_default(of_clock));
    }
    let calendar = bounds
        .calendar
        .as_deref()
        .and_then(|used| Some((&used.name, used.attached.as_ref()?)));
    notes.extend(calendar.and_then(|(name, calendar)| running_out_warning(name, &calendar.days, now_ms, language)));
    notes
}

static PREVIEW: Operation = Operation {
    id: "preview",
    summary: "Preview a schedule",
    description: "Describes a schedule and lists its next runs, without creating a task.",
    scope: Some(Scope::Read),
    problems: &[&[Code::BadSchedule, Code::UnknownCalendar]],
    examples: &[r#"{"schedule":{"cron":"0 9 L * *","timezone":"Europe/Berlin"},"count":3}"#],
    ..Operation::post("/v1/schedules:preview")
};

async fn preview(
    State(api): Shared,
    Context { timeout, .. }: Context,
    namespace: Namespace,
    QueryFirst(query): QueryFirst<PreviewQuery>,
    Json(request): Json<PreviewRequest>,
) -> Result<Json<Preview>, ApiError> {
    let (now_ms, language) = (api.clock.wall_ms(), query.language.unwrap_or_default().into());
    let id = request.id.map(|id| task_id("id", &id, &namespace)).transpose()?;
    let own_seed = id.map(|id| Seed::of(id.key()));
    let seed = own_seed.unwrap_or_default();
    let count = request
        .count
        .and_then(|count| count.0.try_into().ok())
        .unwrap_or(DUES_SHOWN);
    let (mut when, mut bounds) = form::schedule::from_spec(request.schedule, now_ms)?;
    form::defaults::anchor_at_start(&mut when, &mut bounds, &[]);
    attach_calendar(&api, timeout, namespace.as_str(), &mut bounds).await?;
    let timetable = when
        .timetable(&bounds, seed, now_ms)
        .map_err(|error| unreadable(&error))?;
    let once_ms = match when {
        Schedule::Once { at_ms } => Some(at_ms),
        Schedule::After { after_ms } => Some(now_ms.saturating_add(after_ms)),
        Schedule::Manual => Some(now_ms),
        _ => None,
    };
    // `max_runs` counts fires with an attempt: of a new task, all of them.
    let most = match bounds.runs_max {
        _ if when == Schedule::Manual => 0,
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
    let (searched_in, limits) = (timetable.clone(), bounds.clone());
    let search = move || {
        with_step_limit("use a lower `count`", || {
            let first_ms = once_ms.map_or_else(|| first_due_of_new(searched_in.as_ref(), &limits, now_ms), Ok);
            let first_ms = first_ms.map_err(|why| ApiError::new(Code::BadSchedule, why))?;
            Ok(dues(searched_in.as_ref(), Some(first_ms), most).collect::<Vec<_>>())
        })?
    };
    let dues_ms = offload_if_slow(&api, namespace.as_str(), search).await?;

    let mut preview = Preview::default();
    preview.text = text.join(" ");
    preview.next = shown(timetable.as_ref(), &dues_ms, delay_ms);
    preview.notes = notes((&when, &bounds), timetable.as_ref(), &preview.next, now_ms, language);
    Ok(Json(preview))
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

fn shown(timetable: Option<&Timetable>, dues_ms: &[u64], delay_ms: u64) -> Vec<ScheduledRun> {
    let show = |due_ms: u64| {
        let mut run = ScheduledRun::default();
        run.at = Timestamp::from_millis(due_ms);
        run.local = timetable.and_then(|timetable| timetable.local_text(due_ms));
        run.starts_at = (delay_ms != 0).then(|| Timestamp::from_millis(due_ms + delay_ms));
        run
    };
    dues_ms.iter().copied().map(show).collect()
}

fn unreadable(error: &CronError) -> ApiError {
    let is_calendar = matches!(error, CronError::UnknownCalendar { .. });
    ApiError::new(
        if is_calendar {
            Code::UnknownCalendar
        } else {
            Code::BadSchedule
        },
        error.to_string(),
    )
}
