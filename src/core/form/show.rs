//! Converts a stored definition and the outcome of a run into the types of the API.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::features::periods::form::period_fields;
use crate::form::defaults::has_literal_placeholders;
use crate::form::handling::{show_completion, show_success_if};
use crate::form::{interval, retry};
use crate::task::PeriodRun;
use crate::task::tracking::Resolution;
use crate::task::{
    BodyForm, Bounds, CalendarUse, Callback, Definition, Dialect, Exclusion, HIDDEN, HistoryLimit, Method, Misfire,
    OnResult, Outcome, Overlap, Schedule, TaskState, Verdicts, secret,
};
use xcron_schedule::DayChoice;
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::json::diff;
use xcron_types::json::{Duration, RawJson, ScheduleTime, Timestamp};
use xcron_types::task::ResultNotification;
use xcron_types::v1::{self as api, FailureResolution, FieldChange, NotifyOn, ResolvedBy, RunState, StatusPattern};

/// The definition with its secrets, and with each URL as `url` writes it. Most fields that have their defaults are left out. Fails if
/// the stored body is not JSON, which the API never accepts.
pub fn spec(stored: &Definition, url: impl Fn(&str) -> Cow<'_, str>) -> Result<api::TaskSpec, serde_json::Error> {
    let Definition {
        name,
        labels,
        schedule: kind,
        bounds: _,
        misfire,
        overlap,
        callback,
        retry,
        delivery,
        flow,
        owner,
        history,
        retention_ms,
        outset: _,
        period: _,
        overdue_after_ms,
        unexpected_api: _,
    } = stored;

    let mut shown = api::TaskSpec::default();
    shown.name = (!name.is_empty()).then(|| name.clone());
    shown.labels = labels.iter().cloned().collect();
    shown.schedule = schedule_spec(stored);
    let has_notable_misfire = *misfire != Misfire::default() || stored.default_misfire_policy() != misfire.policy;
    shown.misfire = has_notable_misfire.then(|| self::misfire(*misfire));
    shown.overlap = unless(*overlap, &Overlap::standard(kind.is_periodic())).map(Into::into);
    shown.callback = self::callback(callback, url)?;
    if has_literal_placeholders(stored) {
        shown.callback.template = Some(false);
    }
    shown.retry = retry.map(retry::show);
    shown.delivery = Some((*delivery).into());
    shown.flow.clone_from(flow);
    shown.owner = owner.as_deref().map(str::to_owned);
    shown.retention = retention_ms.map(Duration::from_millis);
    shown.history = (*history != HistoryLimit::default()).then(|| self::history(*history));
    shown.overdue_after = overdue_after_ms.map(Duration::from_millis);

    let periods = period_fields(stored);
    shown.period = periods.period;
    shown.needs = periods.needs;
    Ok(shown)
}

/// What differs between two definitions. Secrets are compared, but not shown.
pub fn changes(old: &Definition, new: &Definition) -> Result<Vec<FieldChange>, serde_json::Error> {
    let literal = |definition| spec(definition, |url| secret::literal(url).into());
    // A header that either of them calls secret is hidden in both.
    let hidden = |definition| {
        let mut shown = spec(definition, |url| secret::masked(url).into())?;
        let headers = shown.callback.headers.iter_mut();
        for (_, value) in headers.filter(|(name, _)| old.callback.is_secret(name) || new.callback.is_secret(name)) {
            HIDDEN.clone_into(value);
        }
        Ok::<_, serde_json::Error>(shown)
    };
    let (shown, secret) = (diff::changes(&hidden(old)?, &hidden(new)?)?, RawJson::of(&HIDDEN)?);
    let show = |FieldChange { field, .. }| {
        let known = shown.iter().find(|change| change.field == field).cloned();
        known.unwrap_or(FieldChange::new(field, Some(secret.clone()), Some(secret.clone())))
    };
    let mut all: Vec<_> = diff::changes(&literal(old)?, &literal(new)?)?
        .into_iter()
        .map(show)
        .collect();

    // These fields are listed last.
    all.sort_by_key(|change| {
        ["period", "needs", "overdue_after"]
            .iter()
            .any(|name| change.field.starts_with(name))
    });
    Ok(all)
}

/// Like [`spec`], but with the values of secret headers hidden, for responses.
pub fn public_spec(
    stored: &Definition,
    url: impl Fn(&str) -> Cow<'_, str>,
) -> Result<api::TaskSpec, serde_json::Error> {
    let mut definition = spec(stored, url)?;
    let headers = definition.callback.headers.iter_mut();
    for (_, value) in headers.filter(|(name, _)| stored.callback.is_secret(name)) {
        HIDDEN.clone_into(value);
    }
    Ok(definition)
}

fn unless<T: PartialEq>(value: T, default: &T) -> Option<T> {
    (value != *default).then_some(value)
}

fn callback(stored: &Callback, shown: impl Fn(&str) -> Cow<'_, str>) -> Result<api::Callback, serde_json::Error> {
    let Callback {
        url,
        method,
        headers,
        secret_headers,
        body,
        form,
        content_type,
        timeout_ms,
        success,
        on_result,
        sign_with,
        handling: _,
    } = stored;
    let is_json = *form == BodyForm::Json && !body.is_empty();
    let status = |status: &u16| match status {
        1..=5 => StatusPattern(format!("{status}xx")),
        _ => (*status).into(),
    };

    let mut callback = api::Callback::default();
    callback.url = shown(url).into_owned();
    callback.method = unless(*method, &Method::default()).map(Into::into);
    callback.headers = headers.iter().cloned().collect();
    callback.secret_headers.clone_from(secret_headers);
    callback.body = is_json.then(|| RawJson::from_slice(body)).transpose()?;
    callback.body_text = (*form == BodyForm::Text).then(|| String::from_utf8_lossy(body).into_owned());
    callback.body_base64 = (*form == BodyForm::Bytes).then(|| STANDARD.encode(body));
    callback.content_type.clone_from(content_type);
    callback.timeout = unless(*timeout_ms, &0).map(Duration::from_millis);
    callback.success = unless(success.0.iter().map(status).collect(), &Vec::new());
    callback.success_if = stored.success_if().map(show_success_if).transpose()?;
    callback.capture = stored.capture().map(Into::into);
    callback.completion = stored.completion().map(show_completion);
    callback.batch = stored.batch_max().map(batching);
    callback.template = stored.is_template().then_some(true);
    callback.sign_with.clone_from(sign_with);
    callback.on_result = on_result
        .as_ref()
        .map(|OnResult { url, when }| self::on_result(shown(url).into_owned(), *when));
    Ok(callback)
}

fn misfire(stored: Misfire) -> api::Misfire {
    let mut shown = api::Misfire::default().with_policy(stored.policy);
    shown.grace = stored.grace_ms.map(Duration::from_millis);
    shown
}

fn history(mut stored: HistoryLimit) -> api::History {
    if stored == HistoryLimit::STATED_DEFAULT {
        stored = HistoryLimit::default();
    }

    let mut shown = api::History::default().with_max_age(Duration::from_millis(stored.ms));
    shown.max_fires = Some(stored.fires);
    shown
}

fn batching(max: u16) -> api::Batching {
    let mut shown = api::Batching::default();
    shown.max = Some(max.into());
    shown
}

fn on_result(url: String, when: Verdicts) -> api::OnResult {
    let mut shown = api::OnResult::default();
    shown.url = url;
    shown.when = Some(notify_on(when));
    shown
}

fn notify_on(verdicts: Verdicts) -> Vec<NotifyOn> {
    let all = NotifyOn::ALL.into_iter().map(|(_, on)| on);
    all.filter(|on| verdicts.includes(Verdicts::TOLD[*on as usize].1))
        .collect()
}

/// The schedule of a definition, with its bounds.
pub fn schedule_spec(stored: &Definition) -> api::Schedule {
    let Bounds {
        start_ms,
        end_ms,
        runs_max,
        exclude,
        jitter_ms,
        dialect,
        timezone,
        calendar,
    } = &stored.bounds;
    let mut shown = match &stored.schedule {
        Schedule::After { after_ms } => api::Schedule::after(Duration::from_millis(*after_ms)),
        Schedule::Any(list) => {
            let mut any = api::Schedule::default();
            any.any = Some(list.iter().map(|one| entry(one, timezone.as_deref())).collect());
            any
        }
        Schedule::Manual => api::Schedule::manual(),
        delayed @ Schedule::Every { interval_ms, .. } if delayed.is_fixed_delay() => {
            let mut shown = api::Schedule::every(interval::show_exact(*interval_ms, None));
            shown.fixed_delay = Some(true);
            shown
        }
        single => entry(single, timezone.as_deref()).into(),
    };

    shown.start_at = start_ms.map(time);
    shown.end_at = end_ms.map(time);
    shown.max_runs = unless(*runs_max, &0);
    shown.exclude = unless(exclude.iter().map(exclusion).collect(), &Vec::new());
    shown.jitter = unless(*jitter_ms, &0).map(Duration::from_millis);
    shown.dialect = unless(*dialect, &Dialect::default()).map(Into::into);
    shown.timezone = shown.timezone.or(timezone.as_deref().map(str::to_owned));
    shown.calendar = calendar.as_deref().map(calendar_rule);
    shown
}

fn time(at_ms: u64) -> ScheduleTime {
    Timestamp::from_millis(at_ms).into()
}

fn calendar_rule(used: &CalendarUse) -> api::CalendarRule {
    let (on_holiday, business_day) = match used.choice {
        DayChoice::Same => (None, None),
        DayChoice::Next => (Some(api::OnHoliday::Next), None),
        DayChoice::Previous => (Some(api::OnHoliday::Previous), None),
        DayChoice::Nth(nth) => (None, Some(nth.into())),
    };

    let mut shown = api::CalendarRule::default();
    shown.name = Some(used.name.clone());
    shown.on_holiday = on_holiday;
    shown.business_day = business_day;
    shown
}

/// Shows one schedule, which may be part of a list. `outer_zone` is the `timezone` of the whole.
fn entry(schedule: &Schedule, outer_zone: Option<&str>) -> api::ScheduleEntry {
    let mut entry = api::ScheduleEntry::default();
    match schedule {
        Schedule::Cron { expression, timezone } => {
            (entry.cron, entry.timezone) = (Some(expression.clone()), Some(timezone.clone()));
        }
        Schedule::Once { at_ms } => entry.at = Some(time(*at_ms)),
        Schedule::Every { interval_ms, anchor_ms } => {
            entry.every = Some(interval::show_exact(*interval_ms, outer_zone));
            entry.anchor = anchor_ms.map(time);
        }
        Schedule::EveryLocal {
            step,
            anchor_ms,
            timezone,
        } => {
            entry.every = Some(interval::show_step(*step));
            entry.anchor = anchor_ms.map(time);
            entry.timezone = timezone.as_deref().map(str::to_owned);
        }
        // Never in a list.
        Schedule::After { .. } | Schedule::Any(_) | Schedule::Manual => {}
    }
    entry
}

fn exclusion(stored: &Exclusion) -> api::Exclusion {
    let mut shown = api::Exclusion::default();
    match stored {
        Exclusion::Cron { expression, timezone } => {
            (shown.cron, shown.timezone) = (Some(expression.clone()), Some(timezone.clone()));
        }
        Exclusion::Span { from_ms, end_ms } => {
            shown.from = Some(time(*from_ms));
            shown.to = Some(time(*end_ms));
        }
    }
    shown
}

/// An outcome of the task with this key.
pub fn outcome(ended: &Outcome, task: TaskKey) -> api::Outcome {
    let due_at = Timestamp::from_millis(ended.fire.due_ms);
    let reason = ended.reason.name().into_owned();

    let mut shown = api::Outcome::new(due_at, ended.verdict, reason, Timestamp::from_millis(ended.at_ms));
    shown.fire_id = (ended.attempts > 0).then(|| ended.run().id(task).to_string());
    shown.trigger = ended.fire.trigger.into();
    shown.dues = ended.count;
    shown.cause = ended.reason.cause().map(str::to_owned);
    shown.attempts = ended.attempts;
    shown.http_status = ended.http_status();
    shown.sent = ended.is_sent;
    shown.revision = ended.revision;
    shown
}

/// The same with what the task's state knows of the run now.
pub fn tracked_outcome(ended: &Outcome, task: TaskKey, state: &TaskState) -> api::Outcome {
    let resolution = state.tracking.resolution(ended.run()).filter(|_| ended.is_undone());
    let mut shown = outcome(ended, task);
    shown.period = ended.fire.trigger.period().map(PeriodRun::label);
    if let Some(body) = state.own_body(ended.fire) {
        shown.body = Some(body.json.clone());
        shown.note.clone_from(&body.note);
    }
    let failure = state.open_failures().get(ended.run());
    shown.open = ended.is_undone() && state.open_failures().contains(ended.run());
    let is_outside_ledger = state.ledger.is_none() || ended.fire.has_own_body();
    shown.redriving = shown.open && is_outside_ledger && failure.is_none_or(|failure| failure.is_being_retried);
    shown.in_doubt = state.with_late_doubt(ended).is_in_doubt()
        && resolution.is_none_or(|known| known.by != ResolvedBy::LateSuccess);
    shown.stopping = state.is_stopping(ended);
    shown.state = state.standing(ended).state.unless_implied_by(ended.verdict);
    shown.resolution = resolution.map(self::resolution);
    if shown.open || resolution.is_some() {
        shown.fire_id = Some(ended.run().id(task).to_string());
    }
    shown
}

pub fn resolution(stored: &Resolution) -> FailureResolution {
    FailureResolution::new(stored.by, Timestamp::from_millis(stored.at_ms), stored.note.clone())
}

/// Like [`outcome`], for a failure that is known to be open.
pub fn open_failure(ended: &Outcome, task: TaskKey, is_redriven: bool) -> api::Outcome {
    let mut shown = outcome(ended, task);
    shown.fire_id = Some(ended.run().id(task).to_string());
    shown.period = ended.fire.trigger.period().map(PeriodRun::label);
    (shown.open, shown.redriving, shown.in_doubt) = (true, is_redriven, ended.is_in_doubt());

    let state = if is_redriven {
        RunState::Retrying
    } else {
        ended.own_state()
    };
    shown.state = state.unless_implied_by(ended.verdict);
    shown
}

/// The body of the request that notifies `on_result` of an outcome.
pub fn result_body(task: &TaskId, ended: &Outcome) -> Vec<u8> {
    let mut shown = outcome(ended, task.key());
    shown.period = ended.fire.trigger.period().map(PeriodRun::label);

    let body = ResultNotification::new(task.id().to_owned(), task.namespace().to_owned(), shown);
    serde_json::to_vec(&body).expect("strings and numbers always encode")
}
