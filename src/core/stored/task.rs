//! The stored form of a task: its id, when it was created, and its definition. Nodes send a definition to each other in the same
//! form.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::features::calendars::CalendarId;
use crate::retry::RetryPolicy;
use crate::secondary_index;
use crate::stored::schedule::{ExclusionV1, ScheduleV1, joined, others};
use crate::stored::sections::{Sections, sections};
use crate::stored::{RecordError, decode, implied, raw_bytes, versioned};
use crate::target::{flow_of, target_in};
use crate::task::{
    Api, BodyForm, Bounds, CalendarUse, Callback, Definition, DefinitionSummary, Delivery, Dialect, HistoryLimit,
    Method, Misfire, MisfirePolicy, OnResult, Overlap, RareCallbackOptions, ResultCall, Success, Task, Verdicts,
};
use xcron_schedule::DayChoice;
use xcron_types::id::TaskId;
use xcron_types::task::Capture;

const TASK_V1: u8 = 1;
const WHAT: &str = "task";
/// The content of the section `CHOSEN` for a task whose policies need no correction.
const CHOSEN_POLICIES: u8 = 1;

// The sections of a definition. Append-only.
sections! {
    DELIVERY = 1,
    TIMEOUT = 2,
    METHOD = 3,
    HEADERS = 4,
    BODY_FORM = 5,
    CONTENT_TYPE = 6,
    SUCCESS = 7,
    RETRY = 8,
    NAME = 9,
    LABELS = 10,
    BOUNDS = 11,
    MISFIRE = 12,
    /// `allow` is omitted, except in a task of `/v1` that looks like one of the original API (`task/api.rs`).
    OVERLAP = 13,
    RETENTION = 14,
    /// The schedules of a list after the first.
    ALSO = 15,
    EXCLUDE = 16,
    JITTER = 17,
    FLOW = 18,
    HISTORY = 19,
    ON_RESULT = 20,
    SIGN_WITH = 21,
    SECRET_HEADERS = 22,
    CAPTURE = 23,
    SUCCESS_IF = 24,
    COMPLETION = 25,
    BATCH = 26,
    TEMPLATE = 27,
    DIALECT = 28,
    TIMEZONE = 29,
    CALENDAR = 30,
    /// The client has chosen values that a reader would otherwise correct. Without this section, the zones of the
    /// exclusions were filled in without regard to `CRON_TZ=`. Unless it has the byte [`CHOSEN_POLICIES`], the task has
    /// the policies of `implied.rs`. A new section for that would prevent a downgrade.
    CHOSEN = 31,
    /// Only between nodes.
    OUTSET = 32,
    OWNER = 33,
    PERIOD = 34,
    OVERDUE_AFTER = 35,
    /// Replaces `RETRY` for a persistent policy. `None` stands for the preset, which saves space in each pending order.
    PERSISTENT_RETRY = 36,
    /// Marks the anchor of an interval as floating, which makes it a fixed delay.
    FIXED_DELAY = 37,
    /// Marks a one-shot of the original API.
    ORIGINAL_API = 38,
    MOVED_FROM = 39,
}

#[derive(Serialize, Deserialize)]
enum DeliveryV1 {
    AtLeastOnce,
    AtMostOnce,
}

/// A definition in stored form.
#[derive(Serialize, Deserialize)]
pub struct DefinitionRecord<'a> {
    #[serde(borrow)]
    schedule: ScheduleV1<'a>,
    url: &'a str,
    #[serde(borrow, serialize_with = "raw_bytes")]
    body: &'a [u8],
    #[serde(borrow)]
    sections: Sections<'a>,
}

#[derive(Serialize, Deserialize)]
struct RetryV1 {
    attempts_max: u16,
    first_delay_ms: u64,
    factor_percent: u16,
    delay_max_ms: u64,
    jitter_percent: u8,
    age_max_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct TaskV1<'a> {
    id: Cow<'a, TaskId>,
    created_ms: u64,
    revision: u32,
    #[serde(borrow)]
    definition: DefinitionRecord<'a>,
}

impl From<Delivery> for DeliveryV1 {
    fn from(delivery: Delivery) -> Self {
        match delivery {
            Delivery::AtLeastOnce => Self::AtLeastOnce,
            Delivery::AtMostOnce => Self::AtMostOnce,
        }
    }
}

impl From<DeliveryV1> for Delivery {
    fn from(delivery: DeliveryV1) -> Self {
        match delivery {
            DeliveryV1::AtLeastOnce => Self::AtLeastOnce,
            DeliveryV1::AtMostOnce => Self::AtMostOnce,
        }
    }
}

impl From<&RetryPolicy> for RetryV1 {
    fn from(policy: &RetryPolicy) -> Self {
        let RetryPolicy {
            attempts_max,
            first_delay_ms,
            factor_percent,
            delay_max_ms,
            jitter_percent,
            age_max_ms,
        } = *policy;
        Self {
            attempts_max,
            first_delay_ms,
            factor_percent,
            delay_max_ms,
            jitter_percent,
            age_max_ms,
        }
    }
}

impl From<RetryV1> for RetryPolicy {
    fn from(record: RetryV1) -> Self {
        let RetryV1 {
            attempts_max,
            first_delay_ms,
            factor_percent,
            delay_max_ms,
            jitter_percent,
            age_max_ms,
        } = record;
        Self {
            attempts_max,
            first_delay_ms,
            factor_percent,
            delay_max_ms,
            jitter_percent,
            age_max_ms,
        }
    }
}

impl<'a> From<&'a Definition> for DefinitionRecord<'a> {
    fn from(definition: &'a Definition) -> Self {
        let Definition {
            name,
            labels,
            schedule,
            bounds,
            misfire,
            overlap,
            callback,
            retry,
            delivery,
            retention_ms,
            flow,
            history,
            outset: _,
            owner: _,
            period: _,
            overdue_after_ms: _,
            unexpected_api,
        } = definition;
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
            handling,
        } = callback;
        let mut sections = Sections::default();
        let at_most_once = *delivery != Delivery::default();
        sections.put(DELIVERY, at_most_once.then(|| DeliveryV1::from(*delivery)));
        sections.put(TIMEOUT, (*timeout_ms != 0).then_some(*timeout_ms));
        sections.put(METHOD, Some(*method as u8).filter(|ordinal| *ordinal != 0));
        sections.put(HEADERS, (!headers.is_empty()).then_some(headers));
        sections.put(BODY_FORM, Some(*form as u8).filter(|ordinal| *ordinal != 0));
        sections.put(CONTENT_TYPE, content_type.as_ref());
        sections.put(SUCCESS, (!success.0.is_empty()).then_some(&success.0));
        sections.put(RETRY, retry.as_ref().and_then(counted_retry));
        sections.put(NAME, (!name.is_empty()).then_some(name));
        sections.put(LABELS, (!labels.is_empty()).then_some(labels));
        let limits = (bounds.start_ms, bounds.end_ms, bounds.runs_max);
        sections.put(BOUNDS, (limits != (None, None, 0)).then_some(limits));
        let missed = (misfire.policy as u8, misfire.grace_ms);
        sections.put(MISFIRE, (*misfire != Misfire::default()).then_some(missed));
        let states_overlap = *overlap != Overlap::Allow || *unexpected_api == Some(Api::V1);
        sections.put(OVERLAP, states_overlap.then_some(*overlap as u8));
        sections.put(RETENTION, *retention_ms);
        sections.put(ALSO, others(schedule));
        let exclude: Vec<ExclusionV1<'_>> = bounds.exclude.iter().map(Into::into).collect();
        sections.put(EXCLUDE, (!exclude.is_empty()).then_some(exclude));
        sections.put(JITTER, (bounds.jitter_ms != 0).then_some(bounds.jitter_ms));
        sections.put(FLOW, flow.as_ref());
        sections.put(HISTORY, (*history != HistoryLimit::default()).then_some(history));
        let on_result = on_result.as_ref();
        sections.put(ON_RESULT, on_result.map(|told| (&told.url, told.when)));
        sections.put(SIGN_WITH, sign_with.as_ref());
        sections.put(SECRET_HEADERS, (!secret_headers.is_empty()).then_some(secret_headers));
        put_handling(&mut sections, handling.as_deref());
        put_later_sections(&mut sections, definition);
        Self {
            schedule: schedule.into(),
            url,
            body,
            sections,
        }
    }
}

impl TryFrom<DefinitionRecord<'_>> for Definition {
    type Error = RecordError;

    fn try_from(record: DefinitionRecord<'_>) -> Result<Self, RecordError> {
        let mut definition = Self::as_written(&record)?;
        if !definition.bounds.exclude.is_empty() && !record.sections.has(CHOSEN) {
            definition.rezone_exclusions();
        }

        if !matches!(record.sections.get(WHAT, CHOSEN), Ok(Some(CHOSEN_POLICIES))) {
            implied::state_policies(&mut definition);
        }
        Ok(definition)
    }
}

impl Definition {
    #[inline]
    fn as_written(record: &DefinitionRecord<'_>) -> Result<Self, RecordError> {
        let sections = &record.sections;
        sections.check(WHAT, SECTIONS)?;
        let delivery = sections.get::<DeliveryV1>(WHAT, DELIVERY)?;
        let method: Option<u8> = sections.get(WHAT, METHOD)?;
        let form: Option<u8> = sections.get(WHAT, BODY_FORM)?;
        let missed: Option<(u8, Option<u64>)> = sections.get(WHAT, MISFIRE)?;
        let (policy, grace_ms) = missed.unwrap_or_default();
        let on_result: Option<(String, Verdicts)> = sections.get(WHAT, ON_RESULT)?;
        let overlap: Option<u8> = sections.get(WHAT, OVERLAP)?;
        let unexpected_api = if sections.has(ORIGINAL_API) {
            Some(Api::Original)
        } else {
            (overlap == Some(Overlap::Allow as u8)).then_some(Api::V1)
        };
        Ok(Self {
            unexpected_api,
            name: sections.get(WHAT, NAME)?.unwrap_or_default(),
            labels: sections.get(WHAT, LABELS)?.unwrap_or_default(),
            schedule: joined(record.schedule.clone(), sections.get(WHAT, ALSO)?),
            bounds: bounds(sections)?,
            misfire: Misfire {
                policy: ordinal(
                    "misfire policy",
                    Some(policy),
                    &MisfirePolicy::ALL.map(|(_, policy)| policy),
                )?,
                grace_ms,
            },
            overlap: ordinal("overlap", overlap, &Overlap::ALL.map(|(_, overlap)| overlap))?,
            callback: Callback {
                url: record.url.to_owned(),
                method: ordinal("method", method, &Method::ALL.map(|(_, method)| method))?,
                headers: sections.get(WHAT, HEADERS)?.unwrap_or_default(),
                secret_headers: sections.get(WHAT, SECRET_HEADERS)?.unwrap_or_default(),
                body: record.body.to_vec(),
                form: ordinal(
                    "form of the body",
                    form,
                    &[BodyForm::Json, BodyForm::Text, BodyForm::Bytes],
                )?,
                content_type: sections.get(WHAT, CONTENT_TYPE)?,
                timeout_ms: sections.get(WHAT, TIMEOUT)?.unwrap_or(0),
                success: Success(sections.get(WHAT, SUCCESS)?.unwrap_or_default()),
                on_result: on_result.map(|(url, when)| OnResult { url, when }),
                sign_with: sections.get(WHAT, SIGN_WITH)?,
                handling: handling(sections)?,
            },
            retry: retry_policy(sections)?,
            delivery: delivery.map_or(Delivery::default(), Into::into),
            retention_ms: sections.get(WHAT, RETENTION)?,
            flow: sections.get(WHAT, FLOW)?,
            history: sections.get(WHAT, HISTORY)?.unwrap_or_default(),
            outset: sections.get(WHAT, OUTSET)?,
            owner: sections.get(WHAT, OWNER)?,
            period: sections.get(WHAT, PERIOD)?,
            overdue_after_ms: sections.get(WHAT, OVERDUE_AFTER)?,
        })
    }
}

fn counted_retry(policy: &RetryPolicy) -> Option<RetryV1> {
    if policy.is_persistent() {
        None
    } else {
        Some(policy.into())
    }
}

fn put_later_sections(sections: &mut Sections<'_>, definition: &Definition) {
    let Bounds {
        dialect,
        timezone,
        calendar,
        ..
    } = &definition.bounds;
    sections.put(DIALECT, (*dialect != Dialect::Linux).then_some(*dialect as u8));
    sections.put(TIMEZONE, timezone.as_ref());
    sections.put(CALENDAR, calendar.as_ref().map(|used| (&used.name, used.choice)));
    if implied::has_other_policies(definition) {
        sections.put(CHOSEN, Some(CHOSEN_POLICIES));
    } else {
        sections.put(CHOSEN, definition.has_overridden_exclusion().then_some(()));
    }
    sections.put(OUTSET, definition.outset.as_ref());
    sections.put(OWNER, definition.owner.as_ref());
    sections.put(PERIOD, definition.period.as_ref());
    sections.put(OVERDUE_AFTER, definition.overdue_after_ms);

    if let Some(policy) = &definition.retry
        && policy.is_persistent()
    {
        let customized = (*policy != RetryPolicy::PERSISTENT).then(|| RetryV1::from(policy));
        sections.put(PERSISTENT_RETRY, Some(customized));
    }
    sections.put(FIXED_DELAY, definition.schedule.is_fixed_delay().then_some(()));
    sections.put(
        ORIGINAL_API,
        (definition.unexpected_api == Some(Api::Original)).then_some(()),
    );
}

#[inline]
fn retry_policy(sections: &Sections<'_>) -> Result<Option<RetryPolicy>, RecordError> {
    Ok(match sections.get::<Option<RetryV1>>(WHAT, PERSISTENT_RETRY)? {
        Some(Some(customized)) => Some(customized.into()),
        Some(None) => Some(RetryPolicy::PERSISTENT),
        None => sections.get::<RetryV1>(WHAT, RETRY)?.map(Into::into),
    })
}

#[inline]
fn bounds(sections: &Sections<'_>) -> Result<Bounds, RecordError> {
    let (start_ms, end_ms, runs_max) = sections.get(WHAT, BOUNDS)?.unwrap_or_default();
    let exclude: Option<Vec<ExclusionV1<'static>>> = sections.get(WHAT, EXCLUDE)?;
    let used = |(name, choice)| {
        Box::new(CalendarUse {
            name,
            choice,
            attached: None,
        })
    };
    Ok(Bounds {
        start_ms,
        end_ms,
        runs_max,
        exclude: exclude.unwrap_or_default().into_iter().map(Into::into).collect(),
        jitter_ms: sections.get(WHAT, JITTER)?.unwrap_or(0),
        dialect: ordinal(
            "dialect",
            sections.get(WHAT, DIALECT)?,
            &Dialect::ALL.map(|(_, dialect)| dialect),
        )?,
        timezone: sections.get(WHAT, TIMEZONE)?,
        calendar: sections.get(WHAT, CALENDAR)?.map(used),
    })
}

fn put_handling(sections: &mut Sections<'_>, handling: Option<&RareCallbackOptions>) {
    if let Some(RareCallbackOptions {
        capture,
        success_if,
        completion,
        batch_max,
        is_template,
        moved_from,
    }) = handling
    {
        sections.put(CAPTURE, capture.map(|capture| capture as u8));
        sections.put(SUCCESS_IF, success_if.as_ref());
        sections.put(COMPLETION, *completion);
        sections.put(BATCH, *batch_max);
        sections.put(TEMPLATE, is_template.then_some(()));
        sections.put(MOVED_FROM, (!moved_from.is_empty()).then_some(moved_from));
    }
}

fn handling(sections: &Sections<'_>) -> Result<Option<Box<RareCallbackOptions>>, RecordError> {
    let capture = |stored| ordinal("capture", Some(stored), &Capture::ALL.map(|(_, capture)| capture));
    let handling = RareCallbackOptions {
        capture: sections.get(WHAT, CAPTURE)?.map(capture).transpose()?,
        success_if: sections.get(WHAT, SUCCESS_IF)?,
        completion: sections.get(WHAT, COMPLETION)?,
        batch_max: sections.get(WHAT, BATCH)?,
        is_template: sections.has(TEMPLATE),
        moved_from: sections.get(WHAT, MOVED_FROM)?.unwrap_or_default(),
    };
    Ok(handling.boxed())
}

/// The value with this stored ordinal. `None`: the first one.
fn ordinal<T: Copy>(what: &str, ordinal: Option<u8>, all: &[T]) -> Result<T, RecordError> {
    let found = all.get(usize::from(ordinal.unwrap_or(0)));
    found.copied().ok_or_else(|| RecordError::Damaged {
        what: WHAT,
        reason: format!("{what} {ordinal:?} is unknown"),
    })
}

pub fn encode_task(task: &Task) -> Vec<u8> {
    encode(&task.id, task.created_ms, task.revision, &task.definition)
}

/// The first revision of a task.
pub fn encode_new_task(id: &TaskId, created_ms: u64, definition: &Definition) -> Vec<u8> {
    encode(id, created_ms, 1, definition)
}

fn encode(id: &TaskId, created_ms: u64, revision: u32, definition: &Definition) -> Vec<u8> {
    let record = TaskV1 {
        id: Cow::Borrowed(id),
        created_ms,
        revision,
        definition: DefinitionRecord::from(definition),
    };
    versioned(TASK_V1, &record)
}

pub fn decode_task(bytes: &[u8]) -> Result<Task, RecordError> {
    let record: TaskV1<'_> = decode(WHAT, TASK_V1, bytes)?;
    Ok(Task {
        id: record.id.into_owned(),
        definition: record.definition.try_into()?,
        created_ms: record.created_ms,
        revision: record.revision,
    })
}

/// What the state repeats of an encoded task. Reads nothing else of it, because every create needs this.
pub fn definition_summary_of(bytes: &[u8]) -> DefinitionSummary {
    definition_summary_as(bytes, true)
}

/// Without `is_tracking`, a list of schedules has the kind of its first entry (`history.rs`).
pub(crate) fn definition_summary_as(bytes: &[u8], is_tracking: bool) -> DefinitionSummary {
    let Ok(TaskV1 { id, definition, .. }) = decode(WHAT, TASK_V1, bytes) else {
        return DefinitionSummary::default();
    };
    let id = id.into_owned();
    let sections = &definition.sections;
    let namespace = id.other_namespace();
    let is_periodic = !matches!(definition.schedule, ScheduleV1::Once { .. } | ScheduleV1::After { .. })
        || (is_tracking && sections.has(ALSO));
    let flow: Option<String> = sections.get(WHAT, FLOW).unwrap_or_default();
    let owner: Option<String> = sections.get(WHAT, OWNER).unwrap_or_default();
    let labels: Option<Vec<(&str, &str)>> = sections.get(WHAT, LABELS).unwrap_or_default();
    let labels = labels.unwrap_or_default();
    let labels = labels.iter().map(|(name, value)| secondary_index::label(name, value));
    let on_result: Option<(String, Verdicts)> = sections.get(WHAT, ON_RESULT).unwrap_or_default();
    let overlap: Option<u8> = sections.get(WHAT, OVERLAP).unwrap_or_default();
    let calendar: Option<(String, DayChoice)> = sections.get(WHAT, CALENDAR).unwrap_or_default();
    let calendar = calendar.map(|(name, _)| CalendarId::of(id.namespace(), &name));
    let is_endless = || {
        matches!(
            sections.get::<(Option<u64>, Option<u64>, u32)>(WHAT, BOUNDS),
            Ok(None | Some((_, None, 0)))
        )
    };
    DefinitionSummary {
        is_template: sections.has(TEMPLATE),
        stays_pending: matches!(definition.schedule, ScheduleV1::Manual) || (calendar.is_some() && is_endless()),
        calendar,
        is_queued: overlap == Some(Overlap::QueueOne as u8),
        has_exclusive_jobs: overlap.is_some() && sections.has(COMPLETION),
        labels: (namespace.map(secondary_index::namespace).into_iter())
            .chain(flow.as_deref().map(secondary_index::flow))
            .chain(is_periodic.then(secondary_index::periodic))
            .chain(calendar.map(CalendarId::label))
            .chain(owner.as_deref().map(secondary_index::owner))
            .chain(sections.has(PERIOD).then_some(secondary_index::WITH_PERIOD))
            .chain(sections.has(FIXED_DELAY).then_some(secondary_index::WITH_FIXED_DELAY))
            .chain(labels)
            .collect(),
        flow: flow.map(|flow| flow_of(namespace.unwrap_or_default(), &flow)),
        history: (sections.get(WHAT, HISTORY).unwrap_or_default()).unwrap_or_default(),
        on_result: on_result.map(|(url, when)| ResultCall {
            target: target_in(namespace, &url),
            when,
        }),
        id: Some(id),
    }
}

/// Whether this encoded task has a single due time and no exclusion. This is far cheaper than decoding the task.
pub fn is_plain_one_shot(bytes: &[u8]) -> bool {
    let Ok(TaskV1 { definition, .. }) = decode(WHAT, TASK_V1, bytes) else {
        return false;
    };
    matches!(definition.schedule, ScheduleV1::Once { .. } | ScheduleV1::After { .. })
        && !definition.sections.has(ALSO)
        && !definition.sections.has(EXCLUDE)
}

/// Whether this encoded task has an exclusion that was stored with another time zone than it now follows.
pub fn has_rezoned_exclusion(bytes: &[u8]) -> bool {
    let record = decode::<TaskV1<'_>>(WHAT, TASK_V1, bytes)
        .ok()
        .map(|task| task.definition);
    let written = record
        .filter(|record| !record.sections.has(CHOSEN))
        .map(|record| Definition::as_written(&record));
    written.is_some_and(|written| written.is_ok_and(|definition| definition.has_overridden_exclusion()))
}
