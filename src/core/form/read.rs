//! Checks the definition of a task in a request, and converts it. Every route under `/v1` and every import goes through here.
//!
//! A patch is applied to the JSON of the stored definition, and the result is read like a new one. So a field has one reader, and
//! the task as a whole is always valid. The caller completes a whole definition with its [`Defaults`].

use crate::features::periods::{self, form::PeriodFields, rule::PeriodRule};
use crate::form::callback::{self, check_name};
use crate::form::defaults::{self, Defaults};
use crate::form::range::{duration_within, integer_within};
use crate::form::{fixed_delay, json, mistakes, outset, retry, schedule, schedule_patch, show, sizes};
use crate::task::{
    Api, BodyForm, Bounds, Callback, Definition, HistoryLimit, Misfire, MisfirePolicy, Overlap, Schedule,
};
use crate::template;
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::merge::merge;
use xcron_types::json::{
    Fault, Invalid, JsonMembers, check_fields, from_members, is_default, malformed, must_be, parse,
};
use xcron_types::limits::{HISTORY_FIRES_MAX, LABEL_CHARS_MAX, LABELS_MAX, NAME_CHARS_MAX, RETENTION_MS_MAX};
use xcron_types::v1::{self as api, DeleteTask, TaskInfo, TaskPatch, TaskSpec};

pub use crate::form::callback::{check_url, refuse_hidden};
pub use crate::form::error::DefinitionError;

/// Reads a new task of this namespace, and its id if the client has chosen one. The caller checks its [`sizes`].
pub fn new_task(bytes: &[u8], namespace: &Namespace, now_ms: u64) -> Result<(Option<TaskId>, Definition), Invalid> {
    read_new(from_members(JsonMembers::parse(bytes)?)?, namespace, now_ms)
}

fn read_new(mut task: TaskSpec, namespace: &Namespace, now_ms: u64) -> Result<(Option<TaskId>, Definition), Invalid> {
    check_namespace(task.namespace.as_deref(), namespace.as_str())?;
    let moved_from = outset::take_moved_from(&mut task.progress)?;
    let (id, outset) = (task.id.take(), outset::read(task.paused.value(), task.progress.take())?);
    let mut definition = definition(task, now_ms).map_err(DefinitionError::into_invalid)?;
    if !moved_from.is_empty() {
        definition.callback.set_moved_from(moved_from);
    }
    if let Some(outset) = outset {
        outset::check(&outset, &definition)?;
        // An export does not name a task's API, so the copy gets the same presumption as a stored task.
        if outset.created_ms.is_some() {
            definition.unexpected_api = None;
        }
        definition.outset = Some(outset);
    }
    let id = id.map(|id| check_name("id", &id)).transpose()?;
    Ok((id.map(|id| id.within(namespace)), definition))
}

/// Rejects a body that was written for another namespace than the request names.
fn check_namespace(in_body: Option<&str>, namespace: &str) -> Result<(), Invalid> {
    match in_body {
        Some(other) if other != namespace => {
            let message = format!(
                "`namespace` is {other:?}, but the request is for {namespace:?}: add ?namespace={other} to the URL"
            );
            Err(Invalid::new(Fault::OtherNamespace, message))
        }
        _ => Ok(()),
    }
}

/// One item of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "most items are new tasks, and a box would cost each of them"
)]
pub enum BatchItem {
    /// A new task, with its id if the client has chosen one, and the defaults that the caller has yet to apply.
    Create(Option<TaskId>, Definition, Option<Defaults>),
    Delete(TaskId),
}

/// Reads an item of a batch: a new task, or `{"delete": "id"}`.
pub fn batch_item(bytes: &[u8], namespace: &Namespace, now_ms: u64) -> Result<BatchItem, Invalid> {
    let mut members = JsonMembers::parse(bytes)?;
    members
        .0
        .retain(|(name, value)| name != "delete" || value.get() != "null");
    let is_alone = members.0.len() == 1;
    if members.get("delete").is_some() {
        if !is_alone {
            return Err(must_be("delete", "the only field of its item"));
        }
        let DeleteTask { delete, .. } = from_members(members)?;
        return Ok(BatchItem::Delete(check_name("delete", &delete)?.within(namespace)));
    }
    let task = from_members(members).map_err(|error| match parse::<DeleteTask>(bytes) {
        // A new task has at least two fields.
        Err(misspelt) if is_alone && misspelt.meant().is_some() => misspelt,
        _ => error,
    })?;
    let (id, definition) = read_new(task, namespace, now_ms)?;
    sizes::check(&definition.callback, None)?;
    let defaults = Defaults::of(&definition, bytes, now_ms);
    Ok(BatchItem::Create(id, definition, defaults))
}

/// Reads the whole definition of a task whose id is in the path. The caller checks its [`sizes`].
pub fn whole(bytes: &[u8], namespace: &str, now_ms: u64) -> Result<Definition, Invalid> {
    replacement(bytes, namespace, now_ms).map_err(DefinitionError::into_invalid)
}

/// Like [`whole`], but the error tells whether the stored task's `period` could make the definition valid.
pub fn replacement(bytes: &[u8], namespace: &str, now_ms: u64) -> Result<Definition, DefinitionError> {
    let mut task: TaskSpec =
        from_members(JsonMembers::parse(bytes)?).or_else(|error| of_response(bytes).unwrap_or(Err(error)))?;
    check_namespace(task.namespace.as_deref(), namespace)?;
    if task.id.is_some() {
        return Err(malformed("`id` belongs in the path, not in the body").into());
    }

    let moved_from = outset::take_moved_from(&mut task.progress)?;
    // An empty `progress` only marks the copy of a stored task, which an import may write in two steps.
    if task.progress.as_ref().is_some_and(|progress| !is_default(progress)) {
        return Err(malformed("`progress` applies only to POST /v1/tasks").into());
    }
    let outset = outset::read(task.paused.value(), None)?;
    // A null would look like the end of a pause.
    if outset.is_none() && !task.paused.is_keep() {
        return Err(malformed("`paused` cannot be changed here: call POST /v1/tasks/{id}/pause or /resume").into());
    }

    let mut definition = definition(task, now_ms)?;
    definition.outset = outset;
    definition.callback.set_moved_from(moved_from);
    Ok(definition)
}

/// Reads what `GET` has returned, without what only the node sets. `None` if it is no such response.
fn of_response(bytes: &[u8]) -> Option<Result<TaskSpec, Invalid>> {
    let mut members = JsonMembers::parse(bytes).ok()?;
    members.get("revision").and(members.get("status"))?;
    members.0.retain(|(name, _)| !TaskInfo::READ_ONLY.contains(&&**name));
    Some(from_members(members))
}

/// Checks the names of the fields in a merge patch, and returns its text. The result of the patch is checked when it is applied.
pub fn check_patch(bytes: &[u8], namespace: &str) -> Result<String, Invalid> {
    let patch = JsonMembers::parse(bytes)?;
    check_fields::<TaskPatch>(&patch, None)?;
    let in_body = patch.get("namespace").filter(|raw| raw.get() != "null");
    check_namespace(
        in_body
            .map(|raw| json::string(raw, "namespace"))
            .transpose()?
            .as_deref(),
        namespace,
    )?;
    check_fields::<api::Callback>(&patch.object("callback")?, Some("callback"))?;
    if patch.get("schedule").is_some_and(json::is_object) {
        check_fields::<api::Schedule>(&patch.object("schedule")?, Some("schedule"))?;
    }
    if patch.get("retry").is_some_and(json::is_object) {
        check_fields::<api::Retry>(&patch.object("retry")?, Some("retry"))?;
    }
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

/// Applies a merge patch (RFC 7396) to a definition. Also returns whether the patch has a schedule. Secret
/// header values of the old definition are hidden in the new one.
pub fn patched(old: &Definition, patch: &str, now_ms: u64) -> Result<(Definition, bool), Invalid> {
    let JsonMembers(changes) = JsonMembers::parse(patch.as_bytes())?;
    let has_schedule = changes.iter().any(|(name, _)| name == "schedule");
    let mut form = show::public_spec(old, |url| url.into())
        .map_err(|error| malformed(format!("the stored body is corrupt: {error}")))?;
    // The delays of one kind of policy do not suit the other, so a switch starts from the defaults.
    if old.retry.is_some_and(|policy| retry::is_switched(&policy, patch)) {
        form.retry = None;
    }
    if old.retry.is_none() {
        form.retry = retry::base_for_patch_of_default(old, patch)?;
    }
    // With a fixed delay, no due time can be missed, so the policy that the callback has implied no longer applies.
    if json::value_at(patch, "schedule.fixed_delay") == Some("true")
        && old.misfire.policy == old.default_misfire_policy()
        && let Some(misfire) = &mut form.misfire
    {
        misfire.policy = None;
    }

    if has_schedule {
        form.schedule = schedule_patch::base_for(form.schedule, patch);
    }

    let mut text = serde_json::to_string(&form).expect("checked JSON encodes");
    // Another form of the body takes the place of the old one.
    let is_body = |name: &str| name.starts_with("body");
    let callback = changes
        .iter()
        .find(|(name, _)| name == "callback")
        .map(|(_, raw)| raw.get());
    let JsonMembers(inner) = callback
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    if let Some((name, _)) = inner.iter().find(|(name, raw)| is_body(name) && raw.get() != "null") {
        for other in ["body", "body_text", "body_base64"]
            .iter()
            .filter(|other| **other != *name)
        {
            text = merge(&text, &format!(r#"{{"callback":{{"{other}":null}}}}"#));
        }
    }
    // A header that the patch removes takes its mark with it.
    let keeps_marks = inner.iter().all(|(name, _)| name != "secret_headers");
    if keeps_marks && !old.callback.secret_headers.is_empty() {
        text = merge(&text, r#"{"callback":{"secret_headers":null}}"#);
    }
    let merged: TaskSpec = from_members(JsonMembers::parse(merge(&text, patch).as_bytes())?)?;
    let mut new =
        definition(merged, now_ms).map_err(|error| schedule_patch::explain_kept_option(error.into_invalid(), patch))?;
    if keeps_marks {
        let marked = old.callback.secret_headers.iter();
        new.callback.secret_headers = marked.filter(|name| new.callback.has_header(name)).cloned().collect();
    }
    sizes::check(&new.callback, Some(&old.callback))?;
    if !has_schedule {
        new.schedule.clone_from(&old.schedule);
        new.bounds.clone_from(&old.bounds);
    }
    defaults::complete_patched(&mut new, old, patch, now_ms)?;
    mistakes::check(&new.callback, Some(&old.callback))?;

    new.set_api(Api::V1);
    if changes.iter().all(|(name, _)| name != "overlap") {
        new.keep_api_of(old);
        // Nobody has asked for concurrent runs, so a task that outgrows the original API needs another policy.
        if new.allows_concurrent_runs() && !old.allows_concurrent_runs() {
            new.overlap = Overlap::QueueOne;
            new.set_api(Api::V1);
        }
    }
    Ok((new, has_schedule))
}

/// The fields that a createTask may have besides those of the original API.
pub const OPTIONS: [&str; 13] = [
    "name",
    "labels",
    "retry",
    "callback.method",
    "callback.headers",
    "callback.secret_headers",
    "callback.content_type",
    "callback.timeout",
    "callback.success",
    "callback.on_result",
    "callback.sign_with",
    "flow",
    "history",
];

/// Reads an object that has only [`OPTIONS`] into the definition of a createTask.
pub fn add_options(bytes: &[u8], definition: &mut Definition) -> Result<(), Invalid> {
    let options: TaskSpec = parse(bytes)?;
    definition.name = name(options.name)?;
    definition.labels = labels(options.labels.into_iter().collect())?;
    definition.retry = options.retry.map(retry::read).transpose()?;
    definition.flow = flow(options.flow)?;
    definition.history = history(options.history, &definition.schedule, &definition.bounds)?;
    let callback = callback::from_spec(options.callback)?;
    definition.callback = Callback {
        url: std::mem::take(&mut definition.callback.url),
        body: std::mem::take(&mut definition.callback.body),
        form: BodyForm::Json,
        ..callback
    };
    refuse_hidden(&mut definition.callback, None)
}

fn definition(mut given: TaskSpec, now_ms: u64) -> Result<Definition, DefinitionError> {
    if given.schedule.fixed_delay == Some(true) {
        fixed_delay::check_periods(&given)?;
    }
    let fields = PeriodFields {
        period: given.period.take(),
        needs: given.needs.take(),
        ledger: given.ledger.take(),
    };
    let overdue_after_ms = duration_within("overdue_after", given.overdue_after, 1_000..=RETENTION_MS_MAX)
        .map_err(|_| must_be("overdue_after", r#"a duration from 1s to 365d, such as "15m""#))?;
    let TaskSpec {
        name,
        labels,
        schedule,
        misfire,
        overlap,
        callback,
        retry,
        delivery,
        flow,
        owner,
        retention,
        history,
        ..
    } = given;
    let callback = callback::from_spec(callback)?;
    let (schedule, bounds) = schedule::from_spec(schedule, now_ms)?;
    if callback.is_template() {
        template::check_host(&callback.url)?;
    }
    check_url(&callback.url)?;
    check_completion(&callback, delivery)?;
    crate::form::handling::check_batch(&callback, delivery)?;
    let history = self::history(history, &schedule, &bounds)?;
    let misfire = misfire.unwrap_or_default();
    let mut definition = Definition {
        period: None,
        overdue_after_ms,
        unexpected_api: None,
        name: self::name(name)?,
        labels: self::labels(labels.into_iter().collect())?,
        misfire: self::misfire(&misfire, schedule.is_periodic(), fields.period.is_some())?,
        overlap: overlap.map_or(Overlap::standard(schedule.is_periodic()), Into::into),
        schedule,
        bounds,
        callback,
        retry: retry.map(retry::read).transpose()?,
        delivery: delivery.unwrap_or_default().into(),
        retention_ms: duration_within("retention", retention, 0..=RETENTION_MS_MAX)?,
        flow: self::flow(flow)?,
        history,
        owner: owner
            .map(|name| check_name("owner", &name).map(|_| name.into()))
            .transpose()?,
        outset: None,
    };
    if definition.schedule.is_fixed_delay() {
        fixed_delay::check_policies(&definition)?;
    }
    definition.period = period_rule(fields, &definition, now_ms)?;
    if definition.callback.is_template() {
        template::check_placeholders(&definition)?;
    }
    if misfire.policy.is_none() {
        definition.misfire.policy = definition.default_misfire_policy();
    }
    definition.set_api(Api::V1);
    Ok(definition)
}

fn check_completion(callback: &Callback, delivery: Option<api::Delivery>) -> Result<(), Invalid> {
    if callback.completion().is_some() && delivery == Some(api::Delivery::AtMostOnce) {
        return Err(malformed(
            "`callback.completion` cannot be combined with `delivery` \"at_most_once\": an accepted job is never sent again anyway",
        ));
    }
    Ok(())
}

fn period_rule(
    fields: PeriodFields,
    definition: &Definition,
    now_ms: u64,
) -> Result<Option<Box<PeriodRule>>, DefinitionError> {
    let has_period = fields.period.is_some();
    match periods::form::read(fields, definition, now_ms) {
        Ok(rule) => Ok(rule),
        Err(invalid) if has_period => Err(DefinitionError::Other(invalid)),
        // Without `period`, the only possible error is a field that requires it.
        Err(invalid) => Err(DefinitionError::MissingPeriod(invalid)),
    }
}

fn name(name: Option<String>) -> Result<String, Invalid> {
    let name = name.unwrap_or_default();
    if name.chars().count() > NAME_CHARS_MAX {
        return Err(must_be(
            "name",
            format_args!("at most {NAME_CHARS_MAX} characters long"),
        ));
    }
    Ok(name)
}

pub(super) fn labels(labels: Vec<(String, String)>) -> Result<Vec<(String, String)>, Invalid> {
    if labels.len() > LABELS_MAX {
        return Err(malformed(format!("`labels` must have at most {LABELS_MAX} entries")));
    }
    let is_plain =
        |text: &str| text.chars().count() <= LABEL_CHARS_MAX && !text.chars().any(|c| c.is_control() || c == '=');
    match labels
        .iter()
        .find(|(key, value)| key.is_empty() || !is_plain(key) || !is_plain(value))
    {
        Some((key, _)) => Err(malformed(format!(
            "`labels` has an invalid entry {key:?}: a key must not be empty, and keys and values must have at most \
             {LABEL_CHARS_MAX} characters, without = or control characters"
        ))),
        None => Ok(labels),
    }
}

fn flow(flow: Option<String>) -> Result<Option<String>, Invalid> {
    flow.as_deref().map(|name| check_name("flow", name)).transpose()?;
    Ok(flow)
}

fn history(given: Option<api::History>, schedule: &Schedule, bounds: &Bounds) -> Result<HistoryLimit, Invalid> {
    let api::History { max_age, max_fires, .. } = given.unwrap_or_default();
    let default = HistoryLimit::default();
    let limit = HistoryLimit {
        ms: duration_within("history.for", max_age, 1..=RETENTION_MS_MAX)?.unwrap_or(default.ms),
        fires: integer_within("history.max_fires", max_fires, 1..=HISTORY_FIRES_MAX)?.unwrap_or(default.fires),
    };

    let can_finish = !schedule.is_periodic() || bounds.end_ms.is_some() || bounds.runs_max > 0;
    if limit == default && max_age.is_some() && can_finish {
        return Ok(HistoryLimit::STATED_DEFAULT);
    }
    Ok(limit)
}

/// Timers and periods are always owed, so for them `all` says nothing, and is dropped.
fn misfire(given: &api::Misfire, is_periodic: bool, has_period: bool) -> Result<Misfire, Invalid> {
    let api::Misfire { policy, grace, .. } = *given;
    let policy = match MisfirePolicy::from(policy.unwrap_or_default()) {
        MisfirePolicy::All if !is_periodic || has_period => MisfirePolicy::default(),
        stated => stated,
    };
    // Responses and exports show the default policy beside a grace, so it is accepted.
    if policy != MisfirePolicy::default() && !is_periodic {
        return Err(malformed(
            "`misfire.policy` requires a recurring schedule: a timer supports only `misfire.grace`",
        ));
    }
    let grace_ms = duration_within("misfire.grace", grace, 1..=RETENTION_MS_MAX)?;
    Ok(Misfire { policy, grace_ms })
}
