//! Reads the jobs that dkron exports (`GET /v1/jobs`). No I/O.
//!
//! Jobs of its `http` executor keep their request. The command of others goes into the body of a callback to `--to`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::import::found::{Job, ParsedJobs, Setting};
use xcron_core::task::secret::masked;
use xcron_schedule::split_timezone;
use xcron_types::json::Timestamp;

/// The fields that say how a job has fared, and those of a request that have their like here.
const STATE: [&str; 7] = [
    "id",
    "success_count",
    "error_count",
    "last_success",
    "last_error",
    "status",
    "next",
];
const REQUEST: [&str; 6] = ["url", "method", "body", "timeout", "expectCode", "headers"];

/// A job without its empty fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Exported {
    name: String,
    displayname: String,
    schedule: String,
    timezone: String,
    disabled: bool,
    retries: u32,
    parent_job: String,
    concurrency: String,
    executor: String,
    executor_config: BTreeMap<String, Value>,
    starts_at: Option<String>,
    expires_at: Option<String>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// Reads a list of jobs, or a single one.
pub(super) fn read(text: &str, setting: &Setting<'_>) -> anyhow::Result<ParsedJobs> {
    let jobs = match serde_json::from_str(text)? {
        Value::Array(jobs) => jobs,
        job if job["name"].is_string() => vec![job],
        _ => anyhow::bail!("it is neither a job nor a list of jobs"),
    };
    let mut found = ParsedJobs::default();
    for (number, mut fields) in (1..).zip(jobs) {
        let name = fields["name"].as_str().filter(|name| !name.is_empty());
        let place = name.map_or_else(|| format!("job {number}"), str::to_owned);
        if let Some(fields) = fields.as_object_mut() {
            fields.retain(|_, value| !is_empty(value));
        }
        let exported = Exported::deserialize(&fields).map_err(|error| {
            let mut members = fields.as_object().into_iter().flatten();
            match members.find(|(name, value)| Exported::deserialize(json!({ *name: value })).is_err()) {
                Some((name, value)) => format!("its {name} cannot be {value}"),
                None => format!("it is not a job: {error}"),
            }
        });
        match exported.and_then(|exported| Ok((job(&exported, setting)?, exported))) {
            Ok((job, _)) if found.jobs.iter().any(|other| other.id == job.id) => {
                found.leave_job(&place, "an earlier job has this name");
            }
            Ok((job, exported)) => {
                name_differences(&exported, &mut found);
                found.jobs.push(job);
            }
            Err(why) => found.leave_job(&place, why),
        }
    }
    Ok(found)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

/// The settings of the executor that have a value, as text.
fn settings(exported: &Exported) -> BTreeMap<String, String> {
    let given = exported.executor_config.iter().filter(|(_, value)| !is_empty(value));
    given
        .map(|(name, value)| {
            (
                name.clone(),
                value.as_str().map_or_else(|| value.to_string(), str::to_owned),
            )
        })
        .collect()
}

/// Names all that the task of this job does not take over.
fn name_differences(exported: &Exported, found: &mut ParsedJobs) {
    let mut dropped: Vec<String> = exported
        .others
        .keys()
        .filter(|name| !STATE.contains(&name.as_str()))
        .cloned()
        .collect();
    if exported.executor == "http" {
        let settings = settings(exported);
        if !settings.contains_key("expectCode") {
            found.note(
                &exported.name,
                "without expectCode, dkron takes any status for success, and xcron only 2xx",
            );
        }
        let others = settings
            .into_iter()
            .filter(|(name, value)| !REQUEST.contains(&name.as_str()) && value != "false");
        dropped.extend(others.map(|(name, _)| name));
    }
    for name in dropped {
        let advice = match name.as_str() {
            "processors" => ": 'xcron task update --capture always' keeps each response",
            "expectBody" => ": 'xcron task update --success-if' checks a JSON response",
            "dependent_jobs" => ": let the receiver create a task for each",
            _ if name.starts_with("tls") => {
                ": the nodes' settings say whom they trust, and which certificate they present"
            }
            _ => "",
        };
        found.leave(&exported.name, format!("its {name}{advice}"));
    }
}

fn job(exported: &Exported, setting: &Setting<'_>) -> Result<Job, String> {
    if exported.name.is_empty() {
        return Err("it has no name".to_owned());
    }
    if !exported.parent_job.is_empty() {
        let parent = &exported.parent_job;
        return Err(format!(
            "it runs after {parent:?}: let the receiver of that job create a task for it"
        ));
    }
    let timezone = match exported.timezone.as_str() {
        "" => setting.timezone,
        named => named,
    };
    let (mut schedule, dues_ms) = schedule(exported, timezone, setting)?;
    for (name, instant) in [("start_at", &exported.starts_at), ("end_at", &exported.expires_at)] {
        // dkron writes the year 1 for "none".
        if let Some(instant) = instant.as_ref().filter(|instant| !instant.starts_with("0001-")) {
            schedule[name] = json!(instant);
        }
    }
    let (callback, command) = callback(exported, setting)?;
    let overlap = if exported.concurrency == "forbid" {
        "skip"
    } else {
        "allow"
    };
    let mut task = Map::from_iter([
        ("schedule".to_owned(), schedule),
        ("callback".to_owned(), callback),
        (
            "retry".to_owned(),
            json!({ "max_attempts": exported.retries.saturating_add(1) }),
        ),
        ("overlap".to_owned(), json!(overlap)),
    ]);
    if !exported.displayname.is_empty() {
        task.insert("name".to_owned(), json!(exported.displayname));
    }
    if exported.disabled {
        task.insert("paused".to_owned(), json!({ "note": "disabled in dkron" }));
    }
    Ok(Job {
        file_position: exported.name.clone(),
        id: exported.name.clone(),
        command,
        user: None,
        identity: None,
        task,
        dues_ms,
    })
}

/// The callback that does a job's work, and the command that the plan shows for it.
fn callback(exported: &Exported, setting: &Setting<'_>) -> Result<(Value, String), String> {
    let settings = settings(exported);
    Ok(match exported.executor.as_str() {
        "" => return Err("it has no executor".to_owned()),
        "http" => {
            let callback = request(&settings)?;
            let command = format!(
                "{} {}",
                callback["method"].as_str().unwrap_or("POST"),
                masked(&settings["url"])
            );
            (callback, command)
        }
        executor => {
            let command = settings
                .get("command")
                .cloned()
                .unwrap_or_else(|| format!("the settings of its {executor} executor"));
            (
                setting.callback(&exported.name, &json!(exported.executor_config))?,
                command,
            )
        }
    })
}

/// The schedule as xcron has it, and its next due times as dkron has them.
fn schedule(exported: &Exported, timezone: &str, setting: &Setting<'_>) -> Result<(Value, Option<Vec<u64>>), String> {
    let text = exported.schedule.trim();
    if let Some(at) = text.strip_prefix("@at ") {
        let at_ms = at
            .parse::<Timestamp>()
            .map_err(|why| format!("its @at {why}"))?
            .as_millis();
        if at_ms < setting.now_ms {
            return Err(format!("its time, {}, has passed", at.trim()));
        }
        return Ok((json!({ "at": at.trim() }), Some(vec![at_ms])));
    }
    if let Some(every) = text.strip_prefix("@every ") {
        return Ok((json!({ "every": every.trim() }), None));
    }
    let (own_zone, line) = split_timezone(text);
    let line = match line {
        "" => return Err("it has no schedule".to_owned()),
        "@manually" => return Ok((json!({ "manual": true }), Some(Vec::new()))),
        "@minutely" => "* * * * *".to_owned(),
        _ => as_linux(line, &exported.name),
    };
    let timezone = own_zone.unwrap_or(timezone);
    let dues_ms = setting.dues_ms(&line, timezone)?;
    Ok((json!({ "cron": line, "timezone": timezone }), Some(dues_ms)))
}

/// The expression that means in Linux cron what this one means in dkron, which has seconds before the five fields.
fn as_linux(line: &str, name: &str) -> String {
    // dkron's `~` is the sum of the name's characters, reduced to the field's range. Here are the start and the length of each.
    const RANGES: [(u64, u64); 6] = [(0, 60), (0, 60), (0, 24), (1, 28), (1, 12), (0, 7)];
    let sum: u64 = name.chars().map(u64::from).sum();
    let ranges = RANGES.into_iter().chain(std::iter::repeat((0, 60)));
    let field = |(field, (start, length)): (&str, (u64, u64))| {
        field
            .replace('?', "*")
            .replace('~', &(start + sum % length).to_string())
    };
    let mut fields: Vec<String> = line.split_whitespace().zip(ranges).map(field).collect();
    // With a step, `*` restricts the days like any other value, and either day field may match.
    if let [.., day, _, weekday] = &mut fields[..]
        && [&day, &weekday]
            .iter()
            .all(|field| !["*", "*/1"].contains(&field.as_str()))
    {
        (*day, *weekday) = (day.replace("*/", "1-31/"), weekday.replace("*/", "0-6/"));
    }
    if fields.len() == 6 && fields[0] == "0" {
        fields.remove(0);
    }
    fields.join(" ")
}

/// The callback that does what the `http` executor did.
fn request(config: &BTreeMap<String, String>) -> Result<Value, String> {
    let url = config.get("url").ok_or("its http executor has no url")?;
    let mut callback = Map::from_iter([("url".to_owned(), json!(url))]);
    callback.extend(
        config
            .get("method")
            .map(|method| ("method".to_owned(), json!(method.to_uppercase()))),
    );
    // Without a body of its own, a callback with one of these methods would send `{}`.
    let has_default_body = callback
        .get("method")
        .is_none_or(|method| ["POST", "PUT", "PATCH"].iter().any(|name| method == name));
    if config.contains_key("body") || has_default_body {
        callback.insert(
            "body_text".to_owned(),
            json!(config.get("body").map_or("", String::as_str)),
        );
    }
    if let Some(timeout) = config.get("timeout").map(|timeout| timeout.trim()) {
        let unit = if timeout.ends_with(|c: char| c.is_ascii_digit()) {
            "s"
        } else {
            ""
        };
        callback.insert("timeout".to_owned(), json!(format!("{timeout}{unit}")));
    }
    if let Some(codes) = config.get("expectCode") {
        let codes = codes.split(',').map(|code| code.trim().parse::<u16>());
        let codes = codes.collect::<Result<Vec<_>, _>>();
        let codes = codes.map_err(|_| "expectCode must be a list of status codes")?;
        callback.insert("success".to_owned(), json!(codes));
    }
    let headers: Vec<String> = match config.get("headers") {
        Some(text) => serde_json::from_str(text).map_err(|_| "headers must be a JSON array of strings")?,
        None => Vec::new(),
    };
    let mut named = Map::new();
    for header in headers.iter().filter(|header| !header.is_empty()) {
        let (name, value) = header
            .split_once(':')
            .ok_or_else(|| format!("header {header:?} has no colon"))?;
        if name.eq_ignore_ascii_case("content-type") {
            callback.insert("content_type".to_owned(), json!(value.trim()));
        } else {
            named.insert(name.trim().to_owned(), json!(value.trim()));
        }
    }
    if !named.is_empty() {
        callback.insert("headers".to_owned(), named.into());
    }
    Ok(callback.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTING: Setting<'static> = Setting {
        now_ms: 1_772_323_200_000,
        timezone: "UTC",
        to: None,
    };

    fn read_one(job: &Value) -> ParsedJobs {
        let mut job = job.clone();
        job["name"] = job.get("name").cloned().unwrap_or(json!("a"));
        read(&job.to_string(), &SETTING).expect("it is a job")
    }

    #[test]
    fn empty_values_are_defaults_and_a_bad_job_leaves_the_others() {
        let good = json!({"name": "a", "schedule": "@daily", "disabled": true, "tags": null, "timezone": "", "executor": "http",
            "executor_config": {"url": "http://h/", "headers": "", "timeout": "", "expectCode": "", "body": null}});
        let found = read(
            &json!([7, {"name": "b", "retries": "x"}, good, good]).to_string(),
            &SETTING,
        )
        .expect("a list");
        let places: Vec<&str> = found.not_imported.iter().map(|(place, _)| place.as_str()).collect();
        assert_eq!((places, found.jobs.len()), (vec!["job 1", "b", "a"], 1));
        assert_eq!(
            found.jobs[0].task["callback"],
            json!({"url": "http://h/", "body_text": ""})
        );
        assert_eq!(found.jobs[0].task["paused"], json!({"note": "disabled in dkron"}));
    }

    #[test]
    fn each_field_that_is_not_taken_over_is_named() {
        let found = read_one(
            &json!({"schedule": "@daily", "owner": "billing", "tags": {"role": "web:1"}, "success_count": 3,
            "executor": "http", "executor_config": {"url": "http://h/", "tlsNoVerifyPeer": "true", "debug": "false"}}),
        );
        let named: Vec<_> = found
            .not_imported
            .iter()
            .filter_map(|(_, why)| why.split(':').next())
            .collect();
        assert_eq!(named, ["its owner", "its tags", "its tlsNoVerifyPeer"]);
    }

    #[test]
    fn a_request_is_taken_over_as_it_is() {
        let found = read_one(
            &json!({"name": "price", "schedule": "0 0 8 * * *", "timezone": "Asia/Tokyo", "retries": 2,
            "concurrency": "forbid", "executor": "http", "executor_config": {"method": "put", "url": "http://h/p", "body": "a=1",
            "headers": "[\"Content-Type: text/x\",\"X-A: b\"]", "timeout": "30", "expectCode": "200, 206"}, "processors": null}),
        );
        assert_eq!(found.not_imported, []);
        let job = &found.jobs[0];
        let task = json!({"schedule": {"cron": "0 8 * * *", "timezone": "Asia/Tokyo"}, "retry": {"max_attempts": 3}, "overlap": "skip",
            "callback": {"url": "http://h/p", "method": "PUT", "body_text": "a=1", "content_type": "text/x", "headers": {"X-A": "b"},
            "timeout": "30s", "success": [200, 206]}});
        assert_eq!(Value::from(job.task.clone()), task);
        assert_eq!(
            job.dues_ms.as_ref().map(|dues| dues[0]),
            Some(1_772_319_600_000 + 86_400_000)
        );
    }

    #[test]
    fn a_job_without_a_body_sends_none() {
        for (method, body) in [("put", json!("")), ("GET", Value::Null)] {
            let config = json!({"url": "http://h/", "method": method, "headers": "[\"\"]"});
            let found = read_one(&json!({"schedule": "@daily", "executor": "http", "executor_config": config}));
            assert_eq!(found.jobs[0].task["callback"]["body_text"], body, "{method}");
        }
    }

    #[test]
    fn intervals_and_instants_are_schedules_too() {
        for (schedule, wanted) in [
            ("@every 90m", json!({"every": "90m"})),
            ("@at 2027-01-01T00:00:00Z", json!({"at": "2027-01-01T00:00:00Z"})),
            ("@minutely", json!({"cron": "* * * * *", "timezone": "UTC"})),
            ("0 0 0 ? * MON", json!({"cron": "0 0 * * MON", "timezone": "UTC"})),
            (
                "0 0 0 */2 * MON",
                json!({"cron": "0 0 1-31/2 * MON", "timezone": "UTC"}),
            ),
            // The name is "a", which is 97.
            ("0 ~/15 ~ * * *", json!({"cron": "37/15 1 * * *", "timezone": "UTC"})),
            ("@manually", json!({"manual": true})),
        ] {
            let config = json!({"url": "http://h/"});
            let job = json!({"name": "a", "schedule": schedule, "executor": "http", "executor_config": config});
            let found = read_one(&job);
            assert_eq!(
                found.jobs.first().map(|job| &job.task["schedule"]),
                Some(&wanted),
                "{found:?}"
            );
        }
    }

    #[test]
    fn what_cannot_be_taken_over_has_its_reason() {
        for (job, reason) in [
            (json!({"parent_job": "b"}), r#"after "b""#),
            (json!({}), "no schedule"),
            (json!({"schedule": "@daily"}), "no executor"),
            (json!({"schedule": "@daily", "executor": "shell"}), "--to"),
        ] {
            let found = read_one(&job);
            assert!(
                found.jobs.is_empty() && found.not_imported[0].1.contains(reason),
                "{found:?}"
            );
        }
    }
}
