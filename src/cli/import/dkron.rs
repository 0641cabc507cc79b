//! Reads the jobs that dkron exports (`GET /v1/jobs`). No I/O.
//!
//! Jobs of its `http` executor keep their request. The command of others goes into the body of a callback to `--to`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::cli::import::found::{Found, Job, Setting};

/// The fields of a job that matter here.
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
    executor_config: BTreeMap<String, String>,
    processors: Option<BTreeMap<String, Value>>,
    starts_at: Option<String>,
    expires_at: Option<String>,
}

pub(super) fn read(text: &str, setting: &Setting<'_>) -> anyhow::Result<Found> {
    let jobs: Vec<Exported> = serde_json::from_str(text)?;
    let mut found = Found::default();
    for exported in jobs {
        match job(&exported, setting) {
            Ok(job) => {
                if exported.processors.is_some_and(|processors| !processors.is_empty()) {
                    found.leave(
                        &exported.name,
                        "its processors: xcron records a response's status, not its body",
                    );
                }
                if exported.executor_config.contains_key("expectBody") {
                    found.leave(&exported.name, "expectBody: xcron checks only the response status");
                }
                found.jobs.push(job);
            }
            Err(why) => found.leave(&exported.name, why),
        }
    }
    Ok(found)
}

fn job(exported: &Exported, setting: &Setting<'_>) -> Result<Job, String> {
    if exported.disabled {
        return Err("it is disabled".to_owned());
    }
    if !exported.parent_job.is_empty() {
        let parent = &exported.parent_job;
        return Err(format!(
            "it runs after {parent}: let the receiver of {parent} create a task for it"
        ));
    }
    let timezone = match exported.timezone.as_str() {
        "" => setting.timezone,
        named => named,
    };
    let (mut schedule, dues_ms) = schedule(&exported.schedule, timezone, setting)?;
    for (name, instant) in [("start_at", &exported.starts_at), ("end_at", &exported.expires_at)] {
        // dkron writes the year 1 for "none".
        if let Some(instant) = instant.as_ref().filter(|instant| !instant.starts_with("0001-")) {
            schedule[name] = json!(instant);
        }
    }
    let callback = match exported.executor.as_str() {
        "http" => request(&exported.executor_config)?,
        _ => setting.callback(&exported.name, &json!(exported.executor_config))?,
    };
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
    Ok(Job {
        place: exported.name.clone(),
        id: exported.name.clone(),
        task,
        dues_ms,
    })
}

/// The schedule as xcron has it, and its next due times as dkron has them.
fn schedule(text: &str, timezone: &str, setting: &Setting<'_>) -> Result<(Value, Option<Vec<u64>>), String> {
    if let Some(at) = text.strip_prefix("@at ") {
        return Ok((json!({ "at": at.trim() }), None));
    }
    if let Some(every) = text.strip_prefix("@every ") {
        return Ok((json!({ "every": every.trim() }), None));
    }
    let line = match text {
        "@manually" => return Err("@manually: it has no schedule; a task needs one".to_owned()),
        "@minutely" => "* * * * *".to_owned(),
        _ => text.replace('?', "*"),
    };
    let fields: Vec<&str> = line.split_whitespace().collect();
    if let [.., day, _, weekday] = fields[..]
        && [day, weekday].iter().all(|field| *field != "*")
        && [day, weekday].iter().any(|field| field.starts_with('*'))
    {
        return Err(format!(
            "{text:?}: dkron runs on days that match either day field, and xcron on those that match both"
        ));
    }
    // dkron has seconds before the five fields.
    let line = match &fields[..] {
        ["0", rest @ ..] if rest.len() == 5 => rest.join(" "),
        _ => line,
    };
    let dues_ms = setting.dues_ms(&line, timezone)?;
    Ok((json!({ "cron": line, "timezone": timezone }), Some(dues_ms)))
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
    if let Some(body) = config.get("body").filter(|body| !body.is_empty()) {
        callback.insert("body_text".to_owned(), json!(body));
    }
    if let Some(seconds) = config.get("timeout") {
        callback.insert("timeout".to_owned(), json!(format!("{seconds}s")));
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
    for header in &headers {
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

    fn read_one(job: &Value) -> Found {
        read(&json!([job]).to_string(), &SETTING).expect("it is an export")
    }

    #[test]
    fn a_request_is_taken_over_as_it_is() {
        let found = read_one(
            &json!({"name": "price", "schedule": "0 0 8 * * *", "timezone": "Asia/Tokyo", "retries": 2,
            "concurrency": "forbid", "executor": "http", "executor_config": {"method": "put", "url": "http://h/p", "body": "a=1",
            "headers": "[\"Content-Type: text/x\",\"X-A: b\"]", "timeout": "30", "expectCode": "200, 206"}, "processors": null}),
        );
        assert_eq!(found.left, []);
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
    fn intervals_and_instants_are_schedules_too() {
        for (schedule, wanted) in [
            ("@every 90m", json!({"every": "90m"})),
            ("@at 2027-01-01T00:00:00Z", json!({"at": "2027-01-01T00:00:00Z"})),
            ("@minutely", json!({"cron": "* * * * *", "timezone": "UTC"})),
            ("0 0 0 ? * MON", json!({"cron": "0 0 * * MON", "timezone": "UTC"})),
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
            (json!({"disabled": true}), "disabled"),
            (json!({"parent_job": "b"}), "after b"),
            (json!({"schedule": "@manually"}), "no schedule"),
            (json!({"schedule": "0 0 0 */2 * MON"}), "either day field"),
            (json!({"schedule": "@daily", "executor": "shell"}), "--to"),
        ] {
            let found = read_one(&job);
            assert!(found.jobs.is_empty() && found.left[0].1.contains(reason), "{found:?}");
        }
    }
}
