//! Writes the definition of a task as JSON.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::retry::RetryPolicy;
use crate::task::{
    BodyForm, Callback, Definition, Exclusion, HIDDEN, HistoryLimit, Misfire, Overlap, Schedule, Success,
};
use xcron_types::instant::{duration, rfc3339_ms};

/// The fields of a definition; doc/api.md describes them.
#[derive(Debug, Serialize)]
pub struct DefinitionForm<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<&'a str, &'a str>,
    schedule: ScheduleForm<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    misfire: Option<MisfireForm>,
    #[serde(skip_serializing_if = "Option::is_none")]
    overlap: Option<&'static str>,
    callback: CallbackForm<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry: Option<RetryForm>,
    delivery: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    flow: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retention: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<HistoryForm>,
}

/// When a task is due: one of `cron`, `at`, `after`, `every` and `any`, with the fields that belong to it.
#[derive(Debug, Default, Serialize)]
pub struct ScheduleForm<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    cron: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timezone: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    every: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    anchor: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    any: Vec<ScheduleForm<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_runs: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exclude: Vec<ExclusionForm<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    jitter: Option<String>,
}

/// What a schedule passes over: a crontab line, or a span of time.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum ExclusionForm<'a> {
    Cron { cron: &'a str, timezone: &'a str },
    Span { from: String, to: String },
}

#[derive(Debug, Serialize)]
struct MisfireForm {
    policy: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    grace: Option<String>,
}

#[derive(Debug, Serialize)]
struct HistoryForm {
    #[serde(rename = "for")]
    age: String,
    max_fires: u32,
}

#[derive(Debug, Serialize)]
struct OnResultForm<'a> {
    url: Cow<'a, str>,
    when: Vec<&'static str>,
}

#[derive(Debug, Serialize)]
struct CallbackForm<'a> {
    url: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<&'static str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    secret_headers: &'a [String],
    /// The client's bytes, unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_text: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    success: Vec<Cow<'static, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sign_with: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_result: Option<OnResultForm<'a>>,
}

#[derive(Debug, Serialize)]
struct RetryForm {
    max_attempts: u16,
    initial_delay: String,
    factor: f64,
    max_delay: String,
    jitter: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_age: Option<String>,
}

impl<'a> DefinitionForm<'a> {
    /// The definition with all its values, for exports and patches. Fails if the callback's body is not JSON, which the API never
    /// accepts.
    pub fn whole(definition: &'a Definition) -> Result<Self, serde_json::Error> {
        let standard = Overlap::standard(definition.schedule.is_periodic());
        Ok(Self {
            name: &definition.name,
            labels: pairs(&definition.labels),
            schedule: definition.into(),
            misfire: (definition.misfire != Misfire::default()).then(|| MisfireForm {
                policy: definition.misfire.policy.name(),
                grace: definition.misfire.grace_ms.map(duration),
            }),
            overlap: (definition.overlap != standard).then(|| definition.overlap.name()),
            callback: CallbackForm::new(&definition.callback)?,
            retry: definition.retry.as_ref().map(RetryForm::new),
            delivery: definition.delivery.name(),
            flow: definition.flow.as_deref(),
            retention: definition.retention_ms.map(duration),
            history: (definition.history != HistoryLimit::default()).then(|| HistoryForm {
                age: duration(definition.history.ms),
                max_fires: definition.history.fires,
            }),
        })
    }

    /// The same with secret header values hidden, for answers.
    pub fn public(definition: &'a Definition) -> Result<Self, serde_json::Error> {
        let mut form = Self::whole(definition)?;
        let headers = form.callback.headers.iter_mut();
        for (_, value) in headers.filter(|(name, _)| definition.callback.is_secret(name)) {
            *value = HIDDEN;
        }
        Ok(form)
    }

    /// The same definition with each URL as `shown` writes it.
    #[must_use]
    pub fn with_urls(mut self, shown: impl Fn(&str) -> Cow<'_, str>) -> Self {
        let told = self.callback.on_result.iter_mut().map(|told| &mut told.url);
        for url in told.chain([&mut self.callback.url]) {
            if let Cow::Owned(other) = shown(url) {
                *url = other.into();
            }
        }
        self
    }

    /// The same definition with one instant as its schedule: a client has moved the one-shot there.
    #[must_use]
    pub fn moved_to(mut self, at_ms: u64) -> Self {
        self.schedule = ScheduleForm {
            at: Some(rfc3339_ms(at_ms)),
            jitter: self.schedule.jitter.take(),
            ..ScheduleForm::default()
        };
        self
    }

    /// The same definition for a copy of the task that goes on where it is: an interval counts from the same instant, and `begun` runs
    /// are over.
    #[must_use]
    pub fn going_on(mut self, created_ms: u64, begun: u64) -> Self {
        let schedule = &mut self.schedule;
        schedule.max_runs = schedule.max_runs.map(|most| {
            let left = u64::from(most).saturating_sub(begun).max(1);
            u32::try_from(left).unwrap_or(most)
        });
        schedule.anchored(created_ms);
        schedule.any.iter_mut().for_each(|one| one.anchored(created_ms));
        self
    }
}

fn pairs(pairs: &[(String, String)]) -> BTreeMap<&str, &str> {
    pairs
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect()
}

impl<'a> CallbackForm<'a> {
    fn new(callback: &'a Callback) -> Result<Self, serde_json::Error> {
        let is_json = callback.form == BodyForm::Json && !callback.body.is_empty();
        let text = (callback.form == BodyForm::Text).then(|| String::from_utf8_lossy(&callback.body));
        Ok(Self {
            url: callback.url.as_str().into(),
            method: (callback.method as u8 != 0).then(|| callback.method.name()),
            headers: pairs(&callback.headers),
            secret_headers: &callback.secret_headers,
            body: is_json.then(|| serde_json::from_slice(&callback.body)).transpose()?,
            body_text: text,
            body_base64: (callback.form == BodyForm::Bytes).then(|| STANDARD.encode(&callback.body)),
            content_type: callback.content_type.as_deref(),
            timeout: (callback.timeout_ms != 0).then(|| duration(callback.timeout_ms)),
            success: statuses(&callback.success),
            sign_with: callback.sign_with.as_deref(),
            on_result: callback.on_result.as_ref().map(|told| OnResultForm {
                url: told.url.as_str().into(),
                when: told.when.names(),
            }),
        })
    }
}

fn statuses(success: &Success) -> Vec<Cow<'static, str>> {
    let text = |status: &u16| match status {
        1..=5 => format!("{status}xx").into(),
        _ => status.to_string().into(),
    };
    success.0.iter().map(text).collect()
}

impl RetryForm {
    fn new(policy: &RetryPolicy) -> Self {
        Self {
            max_attempts: policy.attempts_max,
            initial_delay: duration(policy.first_delay_ms),
            factor: f64::from(policy.factor_percent) / 100.0,
            max_delay: duration(policy.delay_max_ms),
            jitter: format!("{}%", policy.jitter_percent),
            max_age: (policy.age_max_ms != 0).then(|| duration(policy.age_max_ms)),
        }
    }
}

impl ScheduleForm<'_> {
    /// Names the instant from which an interval counts.
    fn anchored(&mut self, created_ms: u64) {
        if self.every.is_some() {
            self.anchor.get_or_insert_with(|| rfc3339_ms(created_ms));
        }
    }
}

impl<'a> From<&'a Definition> for ScheduleForm<'a> {
    fn from(definition: &'a Definition) -> Self {
        let bounds = &definition.bounds;
        Self {
            start_at: bounds.start_ms.map(rfc3339_ms),
            end_at: bounds.end_ms.map(rfc3339_ms),
            max_runs: (bounds.runs_max != 0).then_some(bounds.runs_max),
            exclude: bounds.exclude.iter().map(Into::into).collect(),
            jitter: (bounds.jitter_ms != 0).then(|| duration(bounds.jitter_ms)),
            ..Self::from(&definition.schedule)
        }
    }
}

impl<'a> From<&'a Exclusion> for ExclusionForm<'a> {
    fn from(exclusion: &'a Exclusion) -> Self {
        match exclusion {
            Exclusion::Cron { expression, timezone } => Self::Cron {
                cron: expression,
                timezone,
            },
            Exclusion::Span { from_ms, end_ms } => Self::Span {
                from: rfc3339_ms(*from_ms),
                to: rfc3339_ms(*end_ms),
            },
        }
    }
}

impl<'a> From<&'a Schedule> for ScheduleForm<'a> {
    fn from(schedule: &'a Schedule) -> Self {
        let mut form = Self::default();
        match schedule {
            Schedule::Any(list) => form.any = list.iter().map(Into::into).collect(),
            Schedule::Cron { expression, timezone } => {
                (form.cron, form.timezone) = (Some(expression.as_str()), Some(timezone.as_str()));
            }
            Schedule::Once { at_ms } => form.at = Some(rfc3339_ms(*at_ms)),
            Schedule::After { after_ms } => form.after = Some(duration(*after_ms)),
            Schedule::Every { interval_ms, anchor_ms } => {
                (form.every, form.anchor) = (Some(duration(*interval_ms)), anchor_ms.map(rfc3339_ms));
            }
        }
        form
    }
}
