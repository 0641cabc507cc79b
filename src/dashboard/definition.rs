//! The definition of a task as text: to read, to compare, and to paste into a shell.
//!
//! Values keep the client's own text. A parsed body would lose the order of its members and the digits of long numbers.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::error::PageError;
use crate::fields::{flag, quoted};
use crate::visit::Visit;
use xcron_types::json::merge::{canonical, merge};
use xcron_types::json::{JsonMembers, RawJson};
use xcron_types::text::{JSON_BLANKS, escaped_except};
use xcron_types::v1::{Retry, RetryPreset, SuccessIf};

/// The fields for which `xcron task create` has a flag.
const FLAGS: [(&str, &str); 33] = [
    ("name", "name"),
    ("flow", "flow"),
    ("overdue_after", "overdue-after"),
    ("period.unit", "period"),
    ("period.offset", "period-offset"),
    ("period.first", "first-period"),
    ("period.catch_up", "catch-up"),
    ("period.in_order", "in-order"),
    ("needs.alert_after", "needs-alert-after"),
    ("overlap", "overlap"),
    ("schedule.cron", "cron"),
    ("schedule.timezone", "timezone"),
    ("schedule.at", "at"),
    ("schedule.after", "after"),
    ("schedule.every", "every"),
    ("schedule.fixed_delay", "fixed-delay"),
    ("schedule.dialect", "dialect"),
    ("schedule.calendar.name", "calendar"),
    ("schedule.calendar.on_holiday", "on-holiday"),
    ("schedule.calendar.business_day", "business-day"),
    ("schedule.end_at", "until"),
    ("schedule.max_runs", "times"),
    ("schedule.jitter", "jitter"),
    ("callback.url", "to"),
    ("callback.method", "method"),
    ("callback.timeout", "timeout"),
    ("callback.sign_with", "sign-with"),
    ("callback.capture", "capture"),
    ("callback.completion.timeout", "job-timeout"),
    ("callback.completion.heartbeat", "job-heartbeat"),
    ("callback.batch.max", "batch"),
    ("misfire.policy", "misfire"),
    ("misfire.grace", "grace"),
];

/// A JSON object with bounded nesting.
pub(crate) struct DefinitionText(String);

impl DefinitionText {
    pub(crate) fn of_task(task: &xcron_types::v1::TaskInfo) -> Self {
        // A response spells out the policy. Forms and commands are clearer with its name.
        if task.definition.retry == Some(Retry::persistent().into()) {
            return Self::of(&task.definition.clone().with_retry(RetryPreset::Persistent));
        }

        Self::of(&task.definition)
    }

    pub(crate) fn of(definition: &impl serde::Serialize) -> Self {
        Self(serde_json::to_string(definition).expect("a body that was read from JSON encodes"))
    }

    pub(crate) fn parse(text: &str) -> serde_json::Result<Self> {
        serde_json::from_str::<Map<String, Value>>(text).map(|_| Self(text.to_owned()))
    }

    /// Like [`Self::parse`], for the visitor's input.
    pub(crate) fn read(visit: &Visit, text: &str) -> Result<Self, PageError> {
        Self::parse(text).map_err(|error| PageError::bad_request(visit.t("Invalid JSON: {}").with(error)))
    }

    pub(crate) fn empty() -> Self {
        Self("{}".to_owned())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn indented(&self) -> String {
        escaped_except(&indented(&self.0, 0), &JSON_BLANKS).into_owned()
    }

    /// The merge patch that turns this definition into the other.
    pub(crate) fn patch_to(&self, other: &Self) -> String {
        let mut patch = patch(&self.0, &other.0).unwrap_or_else(|| "{}".to_owned());

        if let Some(changed) = value_at(&patch, "retry").and_then(members)
            && (self.is_persistent() || other.is_persistent())
        {
            // A switch to or from the persistent policy starts from the defaults, so send the unchanged values too.
            let mut retry: BTreeMap<_, _> = changed.into_iter().collect();
            retry.insert("persistent".to_owned(), "false");
            retry.extend(value_at(&other.0, "retry").and_then(members).unwrap_or_default());
            patch = with_value(&patch, "retry", &object(retry.into_iter().collect()));
        }
        patch
    }

    fn is_persistent(&self) -> bool {
        value_at(&self.0, "retry") == Some(r#""persistent""#) || value_at(&self.0, "retry.persistent") == Some("true")
    }

    pub(crate) fn curl(&self, v: &Visit) -> String {
        let token = if v.token_name().is_some() {
            " -H \"Authorization: Bearer $XCRON_TOKEN\""
        } else {
            ""
        };
        let url = format!("{}/v1{}", v.origin, v.task_url(&v.id));
        format!("curl -X PUT {}{token} -d {}", quoted(&url), quoted(&self.0))
    }

    /// `None` if no flag can carry a field: the command would create a different task.
    pub(crate) fn command(&self, id: &str) -> Option<String> {
        Some(format!("xcron task create{}{}", flag("id", id), flags("", &self.0)?))
    }
}

/// `None` for anything but an object.
fn members(json: &str) -> Option<Vec<(String, &str)>> {
    let JsonMembers(members) = serde_json::from_str(json).ok()?;
    Some(
        members
            .into_iter()
            .map(|(name, value)| (name.into_owned(), value.get()))
            .collect(),
    )
}

/// The text of the value at a path such as `callback.body`.
pub(crate) fn value_at<'j>(json: &'j str, path: &str) -> Option<&'j str> {
    path.split('.').try_fold(json, |json, name| {
        let found = members(json)?.into_iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value)
    })
}

/// The same object with this text at a path that it has.
pub(crate) fn with_value(json: &str, path: &str, value: &str) -> String {
    if path.is_empty() {
        return value.to_owned();
    }
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    let member = |(name, own): (String, &str)| {
        let own = if name == first {
            with_value(own, rest, value)
        } else {
            own.to_owned()
        };
        (name, own)
    };
    object(members(json).into_iter().flatten().map(member).collect())
}

pub(crate) fn object(members: Vec<(String, impl AsRef<str>)>) -> String {
    let members = members
        .into_iter()
        .map(|(name, value)| format!("{}:{}", Value::from(name), value.as_ref()));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

fn below(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

/// A line for each field of the task. What lies deeper, such as the body, stays as it is.
fn indented(json: &str, depth: usize) -> String {
    let Some(members) = members(json).filter(|_| depth < 2) else {
        return json.to_owned();
    };
    let margin = "  ".repeat(depth);
    let line = |(name, value)| format!("{margin}  {}: {}", Value::from(name), indented(value, depth + 1));
    format!(
        "{{\n{}\n{margin}}}",
        members.into_iter().map(line).collect::<Vec<_>>().join(",\n")
    )
}

/// `None` if both mean the same. An empty string means that the member is absent.
fn patch(before: &str, after: &str) -> Option<String> {
    let old = members(before);
    let Some(new) = members(after).filter(|new| old.is_some() || (before.is_empty() && !new.is_empty())) else {
        // A merge patch cannot set a null: it removes the member.
        let left = if after == "null" { "" } else { after };
        if before == after || canonical(before) == canonical(left) {
            return None;
        }
        return Some(if left.is_empty() { "null" } else { left }.to_owned());
    };
    let mut old: BTreeMap<String, &str> = old.into_iter().flatten().collect();
    let mut both: Vec<_> = new
        .into_iter()
        .map(|(name, after)| (old.remove(&name).unwrap_or_default(), after, name))
        .collect();
    both.extend(old.into_iter().map(|(name, before)| (before, "", name)));
    let change = |(before, after, name): (_, _, String)| patch(before, after).map(|patch| (name, patch));
    let changed: Vec<_> = both.into_iter().filter_map(change).collect();
    (!changed.is_empty()).then(|| object(changed))
}

fn flags(path: &str, json: &str) -> Option<String> {
    let text = serde_json::from_str::<String>(json).unwrap_or_else(|_| json.to_owned());
    // The command trims both parts of a pair.
    let is_trimmed = |name: &str| name.trim() == name && text.trim() == text;
    if let Some((_, name)) = FLAGS.iter().find(|(known, _)| *known == path) {
        // No argument can have a zero byte.
        (!text.contains('\0')).then(|| flag(name, &text))
    } else if let Some(name) = path.strip_prefix("labels.") {
        is_trimmed(name).then(|| flag("label", &format!("{name}={text}")))
    } else if let Some(name) = path.strip_prefix("callback.headers.") {
        is_trimmed(name).then(|| flag("header", &format!("{name}: {text}")))
    } else if path == "callback.secret_headers" {
        let names: Vec<String> = serde_json::from_str(json).ok()?;
        Some(names.iter().map(|name| flag("secret-header", name)).collect())
    } else if path == "schedule" && value_at(json, "fixed_delay") == Some("true") {
        // `--fixed-delay` takes the duration, in place of `--every`.
        let with_duration = with_value(json, "fixed_delay", value_at(json, "every")?);
        flags(path, &merge(&with_duration, r#"{"every":null}"#))
    } else if path == "needs.tasks" {
        Some(flag(
            "needs",
            &serde_json::from_str::<Vec<String>>(json).ok()?.join(","),
        ))
    } else if path == "callback.body" {
        Some(flag("body", json))
    } else if path == "callback.success_if" {
        let SuccessIf { pointer, values, .. } = serde_json::from_str(json).ok()?;
        let pointer = pointer.filter(|pointer| !pointer.contains(['=', '\0']))?;
        let values: Vec<&str> = values.iter().map(RawJson::as_str).collect();
        Some(flag("success-if", &format!("{pointer}={}", values.join(","))))
    } else if path == "callback.completion.rerun" {
        Some(if json == "true" { " --job-rerun" } else { "" }.to_owned())
    } else if path == "callback.template" && json == "false" {
        Some(" --template=false".to_owned())
    } else if let ("callback.template" | "schedule.manual", Some((_, name))) = (path, path.split_once('.')) {
        Some(if json == "true" {
            format!(" --{name}")
        } else {
            String::new()
        })
    } else if path == "retry" && text == "persistent" {
        Some(flag("retry", &text))
    } else if path == "delivery" {
        Some(if text == "at_most_once" { " --at-most-once" } else { "" }.to_owned())
    } else {
        members(json)?
            .into_iter()
            .map(|(name, value)| flags(&below(path, &name), value))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"name":"it's","schedule":{"after":"5m","jitter":"1s"},"callback":{"url":"http://a/","body":{"z":12345678901234567890123, "a":null}}}"#;

    #[test]
    fn an_edit_sends_only_what_was_changed() {
        let stored = DefinitionText::parse(STORED).expect("JSON");
        for (old, new, patch) in [
            ("\n", " ", "{}"),
            ("//a/", "//b/", r#"{"callback":{"url":"http://b/"}}"#),
            ("5m", "6m", r#"{"schedule":{"after":"6m"}}"#),
            ("123,", "124,", r#"{"callback":{"body":{"z":12345678901234567890124}}}"#),
            (
                r#""name": "it's""#,
                r#""labels":{"a":"b"}"#,
                r#"{"labels":{"a":"b"},"name":null}"#,
            ),
        ] {
            let typed = DefinitionText::parse(&stored.indented().replace(old, new)).expect(new);
            assert_eq!(canonical(&stored.patch_to(&typed)), patch);
        }
    }

    #[test]
    fn an_edit_that_switches_the_retry_policy_sends_all_of_it() {
        let text = |retry| DefinitionText::parse(&format!(r#"{{"retry":{retry}}}"#)).expect("JSON");
        for (before, after, patch) in [
            (
                r#""persistent""#,
                r#"{"factor":4}"#,
                r#"{"factor":4,"persistent":false}"#,
            ),
            (
                r#"{"factor":4,"max_attempts":2}"#,
                r#"{"factor":4,"persistent":true}"#,
                r#"{"factor":4,"max_attempts":null,"persistent":true}"#,
            ),
        ] {
            assert_eq!(text(before).patch_to(&text(after)), text(patch).0);
        }
    }

    const JOB: &str = r#"{"callback":{"url":"http://a/","success_if":{"pointer":"/c","in":[0,"ok"]},"capture":"always","completion":{"timeout":"2h","heartbeat":"5m","rerun":true}}}"#;

    #[test]
    fn an_edit_leaves_the_fields_of_responses_and_jobs_alone() {
        let stored = DefinitionText::of(&serde_json::from_str::<xcron_types::v1::TaskSpec>(JOB).expect("a definition"));
        assert!(stored.0.contains(&JOB[1..JOB.len() - 1]), "{}", stored.0);
        let typed = DefinitionText::parse(&stored.indented().replace("5m", "6m")).expect("JSON");
        assert_eq!(
            stored.patch_to(&typed),
            r#"{"callback":{"completion":{"heartbeat":"6m"}}}"#
        );
    }

    #[test]
    fn a_command_has_the_flags_of_responses_and_jobs() {
        let command = |text: &str| DefinitionText::parse(text).expect("JSON").command("t");
        let flags = r#"--success-if='/c=0,"ok"' --capture=always --job-timeout=2h --job-heartbeat=5m --job-rerun"#;
        assert_eq!(
            command(JOB),
            Some(format!("xcron task create --id=t --to=http://a/ {flags}"))
        );
        assert_eq!(command(&JOB.replace("/c", "/a=b")), None);
    }

    #[test]
    fn a_command_has_every_field_or_there_is_none() {
        let command = |text: &str| DefinitionText::parse(text).expect("JSON").command("-t");
        let start = r"xcron task create --id=-t --name='it'\''s' --after=5m --jitter=1s --to=http://a/";
        assert_eq!(
            command(STORED),
            Some(format!(r#"{start} --body='{{"z":12345678901234567890123, "a":null}}'"#))
        );
        assert_eq!(command(&STORED.replace("jitter", "start_at")), None);
        assert_eq!(command(&STORED.replace("it's", r"\u0000")), None);
        assert_eq!(command(r#"{"labels":{"a":" b"}}"#), None);
        assert_eq!(
            command(r#"{"callback":{"headers":{"a":"***"},"secret_headers":["a"]}}"#).as_deref(),
            Some("xcron task create --id=-t --header='a: ***' --secret-header=a")
        );
    }
}
