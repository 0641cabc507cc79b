//! Reads the definition of a task from JSON. Every call under `/v1` and every import uses this form.
//!
//! A patch is applied to the JSON of the stored definition, and the result is read like a new one. So a field has one reader, and
//! the task as a whole is always valid.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use serde_json::value::RawValue;

use crate::form::fields::Fields;
use crate::form::headers::header_fault;
use crate::form::invalid::{Fault, Invalid, malformed};
use crate::form::json::{self, JsonMembers};
use crate::form::merge::merge;
use crate::form::schedule::read_schedule;
use crate::form::show::DefinitionForm;
use crate::form::task::{BATCH_ITEM, CALLBACK, DEFINITION, HISTORY, MISFIRE, ON_RESULT, RETRY, TASK};
use crate::form::{sizes, url};
use crate::retry::{AGE_MS_MAX, ATTEMPTS_MAX, DELAY_MS_MAX, RetryPolicy};
use crate::target::target_of;
use crate::task::secret::{self, ASTERISKS};
use crate::task::{
    BodyForm, Callback, Definition, Delivery, HIDDEN, HistoryLimit, Method, Misfire, MisfirePolicy, OnResult, Overlap,
    Success, Verdicts,
};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::limits::{
    ATTEMPT_TIMEOUT_MS_MAX, BODY_BYTES_MAX, HEADERS_MAX, HISTORY_FIRES_MAX, LABEL_CHARS_MAX, LABELS_MAX,
    NAME_CHARS_MAX, RETENTION_MS_MAX,
};

/// Reads a new task of this namespace, and its id if the client has chosen one. The caller checks its [`sizes`].
pub fn new_task(bytes: &[u8], namespace: &Namespace, now_ms: u64) -> Result<(Option<TaskId>, Definition), Invalid> {
    read_new(&Fields::of_request(bytes, &TASK)?, namespace, now_ms)
}

fn read_new(fields: &Fields<'_>, namespace: &Namespace, now_ms: u64) -> Result<(Option<TaskId>, Definition), Invalid> {
    check_namespace(fields, namespace.as_str())?;
    if fields.raw("paused").is_some() {
        let message = "`paused` must be null: create the task with a `schedule.start_at`, or call POST /v1/tasks/{id}/pause after it";
        return Err(malformed(message));
    }
    let id = fields.text("id")?;
    let definition = definition(fields, now_ms)?;
    let id = id.map(|id| parse_id("id", &id, namespace)).transpose()?;
    Ok((id, definition))
}

fn parse_id(field: &str, id: &str, namespace: &Namespace) -> Result<TaskId, Invalid> {
    let id = TaskId::parse(id).map_err(|error| malformed(format!("`{field}` {error}")))?;
    Ok(id.within(namespace))
}

/// Refuses a body that was written for another namespace than the request names.
fn check_namespace(fields: &Fields<'_>, namespace: &str) -> Result<(), Invalid> {
    match fields.text("namespace")? {
        Some(told) if told != namespace => {
            let message = format!(
                "`namespace` is {told:?}, and the request goes to {namespace:?}: the query string decides, as in ?namespace={told}"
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
    /// A new task, with its id if the client has chosen one.
    Create(Option<TaskId>, Definition),
    Delete(TaskId),
}

/// Reads an item of a batch: a new task, or `{"delete": "id"}`.
pub fn batch_item(bytes: &[u8], namespace: &Namespace, now_ms: u64) -> Result<BatchItem, Invalid> {
    let fields = Fields::of_request(bytes, &BATCH_ITEM)?;
    let Some(id) = fields.text("delete")? else {
        let (id, definition) = read_new(&fields, namespace, now_ms)?;
        sizes::check(&definition.callback, None)?;
        return Ok(BatchItem::Create(id, definition));
    };
    if !fields.is_alone("delete") {
        return Err(malformed("`delete` stands alone in its item"));
    }
    Ok(BatchItem::Delete(parse_id("delete", &id, namespace)?))
}

/// Reads the whole definition of a task whose id is in the path. The caller checks its [`sizes`].
pub fn whole(bytes: &[u8], namespace: &str, now_ms: u64) -> Result<Definition, Invalid> {
    let fields = Fields::of_request(bytes, &TASK)?;
    check_namespace(&fields, namespace)?;
    if fields.raw("id").is_some() {
        return Err(malformed("`id` stands in the path, not in the body"));
    }
    // Even a null is refused: it would look like the end of a pause.
    if fields.is_named("paused") {
        return Err(malformed(
            "`paused` is not changed here: call POST /v1/tasks/{id}/pause or /resume",
        ));
    }
    definition(&fields, now_ms)
}

/// Checks that a merge patch is an object of known fields. The result of the patch is checked when it is applied.
pub fn check_patch(bytes: &[u8], namespace: &str) -> Result<String, Invalid> {
    let fields = Fields::of_request(bytes, &DEFINITION)?;
    check_namespace(&fields, namespace)?;
    fields.object("callback", "callback.", &CALLBACK)?;
    if fields.raw("retry").is_some_and(json::is_object) {
        fields.object("retry", "retry.", &RETRY)?;
    }
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

/// Whether a merge patch has what [`Callback::needs_second_release`].
pub fn patch_needs_second_release(patch: &str) -> bool {
    fn member<'j>(object: &'j str, name: &str) -> Option<&'j str> {
        json::fields(object.as_bytes()).get(name).map(|raw| raw.get())
    }
    let callback = member(patch, "callback").unwrap_or_default();
    let objects = [Some(callback), member(callback, "on_result")].into_iter().flatten();
    let mut urls = objects.filter_map(|object| serde_json::from_str::<String>(member(object, "url")?).ok());
    member(callback, "secret_headers").is_some() || urls.any(|url| secret::has_hidden(&url))
}

/// Applies a merge patch (RFC 7396) to a definition. The schedule is replaced as a whole. Also returns whether the patch has one. Secret
/// header values of the old definition are hidden in the new one.
pub fn patched(old: &Definition, patch: &str, now_ms: u64) -> Result<(Definition, bool), Invalid> {
    let JsonMembers(changes) = json::request(patch.as_bytes())?;
    let has_schedule = changes.iter().any(|(name, _)| name == "schedule");
    let form =
        DefinitionForm::public(old).map_err(|error| malformed(format!("the stored body is damaged: {error}")))?;
    let mut text = serde_json::to_string(&form).expect("checked JSON encodes");
    if has_schedule {
        text = merge(&text, r#"{"schedule":null}"#);
    }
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
    let mut new = definition(&Fields::of_request(merge(&text, patch).as_bytes(), &TASK)?, now_ms)?;
    if keeps_marks {
        let marked = old.callback.secret_headers.iter();
        new.callback.secret_headers = marked.filter(|name| new.callback.has_header(name)).cloned().collect();
    }
    sizes::check(&new.callback, Some(&old.callback))?;
    if !has_schedule {
        new.schedule.clone_from(&old.schedule);
        new.bounds.clone_from(&old.bounds);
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

/// Reads [`OPTIONS`] from a createTask into its definition. Other fields are ignored.
pub fn add_options(bytes: &[u8], definition: &mut Definition) -> Result<(), Invalid> {
    let fields = Fields::of_lenient(bytes, "", &TASK)?;
    definition.name = read_name(&fields)?;
    definition.labels = read_labels(&fields)?;
    definition.retry = read_retry(&fields)?;
    definition.flow = read_id(&fields, "flow")?;
    definition.history = read_history(&fields)?;
    let callback = fields.raw("callback").map_or("{}", RawValue::get);
    let callback = read_callback(&Fields::of_lenient(callback.as_bytes(), "callback.", &CALLBACK)?)?;
    definition.callback = Callback {
        url: std::mem::take(&mut definition.callback.url),
        body: std::mem::take(&mut definition.callback.body),
        form: BodyForm::Json,
        ..callback
    };
    refuse_hidden(&mut definition.callback, None)
}

fn definition(fields: &Fields<'_>, now_ms: u64) -> Result<Definition, Invalid> {
    let callback = fields.object("callback", "callback.", &CALLBACK)?;
    let callback = callback.as_ref().map(read_callback).transpose()?;
    let (schedule, bounds) = read_schedule(fields, now_ms)?;
    let callback = callback.unwrap_or_default();
    check_url(&callback.url)?;
    let overlap = fields.choice("overlap", &Overlap::ALL)?;
    Ok(Definition {
        name: read_name(fields)?,
        labels: read_labels(fields)?,
        misfire: read_misfire(fields, schedule.is_periodic())?,
        overlap: overlap.unwrap_or(Overlap::standard(schedule.is_periodic())),
        schedule,
        bounds,
        callback,
        retry: read_retry(fields)?,
        delivery: fields.choice("delivery", &Delivery::ALL)?.unwrap_or_default(),
        retention_ms: fields.duration_ms("retention", 0..=RETENTION_MS_MAX)?,
        flow: read_id(fields, "flow")?,
        history: read_history(fields)?,
    })
}

/// A name of the same form as an id.
fn read_id(fields: &Fields<'_>, name: &str) -> Result<Option<String>, Invalid> {
    let Some(chosen) = fields.text(name)? else {
        return Ok(None);
    };
    TaskId::parse(&chosen).map_err(|error| malformed(format!("`{}` {error}", fields.path_of(name))))?;
    Ok(Some(chosen.into_owned()))
}

fn read_history(fields: &Fields<'_>) -> Result<HistoryLimit, Invalid> {
    let mut limit = HistoryLimit::default();
    if let Some(history) = fields.object("history", "history.", &HISTORY)? {
        limit.ms = history.duration_ms("for", 1..=RETENTION_MS_MAX)?.unwrap_or(limit.ms);
        let fires = history.integer("max_fires", 1..=HISTORY_FIRES_MAX.into())?;
        limit.fires = fires.and_then(|fires| fires.try_into().ok()).unwrap_or(limit.fires);
    }
    Ok(limit)
}

fn read_name(fields: &Fields<'_>) -> Result<String, Invalid> {
    let name = fields.text("name")?.unwrap_or_default().into_owned();
    if name.chars().count() > NAME_CHARS_MAX {
        return Err(fields.must_be("name", &format!("a text of at most {NAME_CHARS_MAX} characters")));
    }
    Ok(name)
}

fn read_labels(fields: &Fields<'_>) -> Result<Vec<(String, String)>, Invalid> {
    let labels = fields.texts("labels")?;
    let is_plain = |text: &str, may_be_empty| {
        let chars = text.chars().count();
        chars <= LABEL_CHARS_MAX && (chars > 0 || may_be_empty) && !text.chars().any(|c| c.is_control() || c == '=')
    };
    let are_right = labels
        .iter()
        .all(|(name, value)| is_plain(name, false) && is_plain(value, true));
    if labels.len() > LABELS_MAX || !are_right {
        let what = format!(
            "an object of at most {LABELS_MAX} texts, with names and values up to {LABEL_CHARS_MAX} characters, and no ="
        );
        return Err(fields.must_be("labels", &what));
    }
    Ok(labels)
}

fn read_misfire(fields: &Fields<'_>, is_periodic: bool) -> Result<Misfire, Invalid> {
    let Some(misfire) = fields.object("misfire", "misfire.", &MISFIRE)? else {
        return Ok(Misfire::default());
    };
    let policy = misfire.choice("policy", &MisfirePolicy::ALL)?;
    // Responses and exports show the default policy beside a grace, so it is accepted.
    if policy.is_some_and(|policy| policy != MisfirePolicy::default()) && !is_periodic {
        return Err(malformed(
            "`misfire.policy` is for periodic tasks: a one-shot knows `misfire.grace` only",
        ));
    }
    Ok(Misfire {
        policy: policy.unwrap_or_default(),
        grace_ms: misfire.duration_ms("grace", 1..=RETENTION_MS_MAX)?,
    })
}

fn read_callback(fields: &Fields<'_>) -> Result<Callback, Invalid> {
    let method = fields.choice("method", &Method::ALL)?.unwrap_or_default();
    let (form, body) = read_body(fields, method)?;
    let content_type = fields.text("content_type")?.map(Cow::into_owned);
    if content_type
        .as_ref()
        .is_some_and(|text| text.is_empty() || HeaderValue::from_str(text).is_err())
    {
        return Err(fields.must_be("content_type", "a media type, such as \"application/json\""));
    }
    let url = fields.text("url")?.unwrap_or_default().into_owned();
    let headers = read_headers(fields)?;
    Ok(Callback {
        url,
        method,
        secret_headers: read_marks(fields, &headers)?,
        headers,
        body,
        form,
        content_type,
        timeout_ms: fields.duration_ms("timeout", 1..=ATTEMPT_TIMEOUT_MS_MAX)?.unwrap_or(0),
        success: read_success(fields)?,
        on_result: read_on_result(fields)?,
        sign_with: read_id(fields, "sign_with")?,
    })
}

fn read_on_result(fields: &Fields<'_>) -> Result<Option<OnResult>, Invalid> {
    let Some(told) = fields.object("on_result", "callback.on_result.", &ON_RESULT)? else {
        return Ok(None);
    };
    let url = told.text("url")?.unwrap_or_default().into_owned();
    if let Err(error) = url::check(&url) {
        let message = error.to_string().replace("callback.url", "callback.on_result.url");
        return Err(Invalid::new(Fault::BadUrl, message));
    }
    let verdict = |name: &String| {
        let found = Verdicts::TOLD.iter().find(|(known, _)| known == name);
        found.map(|(_, verdict)| *verdict)
    };
    let when = match told.raw("when") {
        None => Verdicts::TOLD.iter().map(|(_, verdict)| *verdict).collect(),
        Some(raw) => {
            let names: Vec<String> = serde_json::from_str(raw.get()).unwrap_or_default();
            let verdicts: Option<Verdicts> = names.iter().map(verdict).collect();
            let verdicts = verdicts.filter(|_| !names.is_empty());
            verdicts.ok_or_else(|| told.must_be("when", "a list of \"delivered\", \"failed\" and \"skipped\""))?
        }
    };
    Ok(Some(OnResult { url, when }))
}

/// The body in the one form that is given.
fn read_body(fields: &Fields<'_>, method: Method) -> Result<(BodyForm, Vec<u8>), Invalid> {
    let given = ["body", "body_text", "body_base64"].map(|name| fields.raw(name));
    let (form, body) = match given {
        [None, None, None] if method.has_body() => (BodyForm::Json, b"{}".to_vec()),
        [None, None, None] => (BodyForm::Json, Vec::new()),
        [Some(json), None, None] => (BodyForm::Json, json.get().as_bytes().to_vec()),
        [None, Some(text), None] => (
            BodyForm::Text,
            json::string(text, "callback.body_text")?.as_bytes().to_vec(),
        ),
        [None, None, Some(text)] => {
            let text = json::string(text, "callback.body_base64")?;
            let bytes = STANDARD.decode(text.as_bytes());
            (
                BodyForm::Bytes,
                bytes.map_err(|_| fields.must_be("body_base64", "bytes in base64"))?,
            )
        }
        _ => {
            return Err(malformed(
                "`callback.body`, `callback.body_text` and `callback.body_base64` exclude each other: give one of them",
            ));
        }
    };
    if body.len() > BODY_BYTES_MAX {
        let message = format!("`callback.body` must have at most {BODY_BYTES_MAX} bytes");
        return Err(Invalid::new(Fault::TooLarge, message));
    }
    Ok((form, body))
}

fn read_headers(fields: &Fields<'_>) -> Result<Vec<(String, String)>, Invalid> {
    let mut headers = fields.texts("headers")?;
    for (name, _) in &mut headers {
        name.make_ascii_lowercase();
    }
    headers.sort();
    if headers.len() > HEADERS_MAX {
        return Err(sizes::too_many_headers());
    }
    for (at, (name, value)) in headers.iter().enumerate() {
        let is_repeated = headers[..at].iter().any(|(other, _)| other == name);
        let repeated = is_repeated.then_some("it is given twice");
        let Some(why) = repeated.or_else(|| header_fault(name, value)) else {
            continue;
        };
        let hint = if name == "content-type" {
            ", from `callback.content_type`"
        } else {
            ""
        };
        return Err(malformed(format!("`callback.headers` has {name:?}: {why}{hint}")));
    }
    Ok(headers)
}

/// Each name must be that of a header: a misspelt one would leave a secret in plain sight.
fn read_marks(fields: &Fields<'_>, headers: &[(String, String)]) -> Result<Vec<String>, Invalid> {
    let Some(raw) = fields.raw("secret_headers") else {
        return Ok(Vec::new());
    };
    let what = "a list of names that `callback.headers` has";
    let mut names: Vec<String> = serde_json::from_str(raw.get()).map_err(|_| fields.must_be("secret_headers", what))?;
    for name in &mut names {
        name.make_ascii_lowercase();
        if !headers.iter().any(|(header, _)| header == name) {
            return Err(fields.must_be("secret_headers", &format!("{what}, and {name:?} is not there")));
        }
    }
    names.sort();
    names.dedup();
    Ok(names)
}

fn read_success(fields: &Fields<'_>) -> Result<Success, Invalid> {
    let what = "a list of statuses from 200 to 599 and of \"2xx\", \"4xx\" and \"5xx\"";
    let wrong = || fields.must_be("success", what);
    let Some(raw) = fields.raw("success") else {
        return Ok(Success::default());
    };
    let listed: Vec<&RawValue> = serde_json::from_str(raw.get()).map_err(|_| wrong())?;
    let status = |raw: &&RawValue| match raw.get().trim_matches('"') {
        "2xx" => Some(2),
        "4xx" => Some(4),
        "5xx" => Some(5),
        number => number.parse().ok().filter(|status| (200..=599).contains(status)),
    };
    let mut statuses: Vec<u16> = listed.iter().map(status).collect::<Option<_>>().ok_or_else(wrong)?;
    statuses.sort_unstable();
    statuses.dedup();
    if statuses.is_empty() {
        return Err(wrong());
    }
    // The default has one form, so that equal tasks are equal.
    Ok(Success(if statuses == [2] { Vec::new() } else { statuses }))
}

fn read_retry(fields: &Fields<'_>) -> Result<Option<RetryPolicy>, Invalid> {
    let Some(raw) = fields.raw("retry") else {
        return Ok(None);
    };
    if !json::is_object(raw) {
        return fields.choice("retry", &RetryPolicy::PRESETS);
    }
    let Some(retry) = fields.object("retry", "retry.", &RETRY)? else {
        return Ok(None);
    };
    let standard = RetryPolicy::default();
    let attempts = retry.integer("max_attempts", 1..=ATTEMPTS_MAX.into())?;
    let delay_max_ms = retry
        .duration_ms("max_delay", 1..=DELAY_MS_MAX)?
        .unwrap_or(standard.delay_max_ms);
    let first_delay_ms = retry
        .duration_ms("initial_delay", 1..=DELAY_MS_MAX)?
        .unwrap_or(standard.first_delay_ms);
    let jitter = retry.text("jitter")?.map(|text| {
        let percent = text.strip_suffix('%').and_then(|digits| digits.parse().ok());
        percent
            .filter(|percent| *percent <= 100)
            .ok_or_else(|| retry.must_be("jitter", "a part of the delay from \"0%\" to \"100%\""))
    });
    Ok(Some(RetryPolicy {
        attempts_max: attempts.map_or(standard.attempts_max, |attempts| {
            u16::try_from(attempts).unwrap_or(ATTEMPTS_MAX)
        }),
        first_delay_ms: first_delay_ms.min(delay_max_ms),
        factor_percent: read_factor(&retry)?.unwrap_or(standard.factor_percent),
        delay_max_ms,
        jitter_percent: jitter.transpose()?.unwrap_or(standard.jitter_percent),
        age_max_ms: retry.duration_ms("max_age", 1..=AGE_MS_MAX)?.unwrap_or(0),
    }))
}

/// A number from 1 to 10 with at most two decimals, in hundredths.
fn read_factor(retry: &Fields<'_>) -> Result<Option<u16>, Invalid> {
    let Some(raw) = retry.raw("factor") else {
        return Ok(None);
    };
    let (whole, decimals) = raw.get().split_once('.').unwrap_or((raw.get(), "0"));
    let hundredths = (decimals.len() <= 2)
        .then(|| format!("{whole}{decimals:0<2}").parse().ok())
        .flatten()
        .filter(|hundredths| (100..=1_000).contains(hundredths));
    hundredths
        .map(Some)
        .ok_or_else(|| retry.must_be("factor", "a number from 1 to 10 with at most two decimals"))
}

/// Checks that a callback can be sent to this URL.
pub fn check_url(url: &str) -> Result<(), Invalid> {
    if url.is_empty() {
        return Err(Invalid::new(Fault::NoUrl, "`callback.url` is missing or empty"));
    }
    url::check(url).map_err(|error| Invalid::new(Fault::BadUrl, error.to_string()))
}

/// Replaces each `***` by the value that the `old` callback has, if it goes to the same target: who may not read a value may not send it
/// elsewhere either. Refuses one without such a value, and a callback that is too large with the values.
pub fn refuse_hidden(callback: &mut Callback, old: Option<&Callback>) -> Result<(), Invalid> {
    let missing = |field: &str, name: &str, hint: &str| {
        malformed(format!(
            "`{field}` needs the value of {name:?}: {HIDDEN:?} stands for a stored value. There is none of this name, or it was \
             given for another scheme, host or port{hint}"
        ))
    };
    let at_same_target = old.filter(|old| target_of(&old.url) == target_of(&callback.url));
    let restored = callback.restore_secrets(at_same_target);
    restored.map_err(|name| missing("callback.headers", &name, ""))?;
    for (field, url) in callback.urls_mut() {
        let mut stored = old.into_iter().flat_map(Callback::urls);
        let stored = stored.find(|(other, stored)| *other == field && target_of(stored) == target_of(url));
        let restored = secret::restored(url, stored.map_or("", |(_, stored)| stored));
        *url = restored.map_err(|name| missing(field, &name, &format!(". Write {ASTERISKS} for three asterisks")))?;
    }
    sizes::check(callback, old)
}
