//! Compares the pages in doc/reference/ with the code: sends their requests, and checks their tables and numbers.

use super::*;
use crate::config::Config;
use crate::http::ApiError;
use xcron_core::task::Schedule;
use xcron_core::task::testing::{cron, task, view};
use xcron_schedule::Cron;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits;
use xcron_types::problem::Code;

/// The pages whose requests and tables are checked here.
const DOC: &str = concat!(
    include_str!("../../../doc/reference/tasks.md"),
    include_str!("../../../doc/reference/schedules.md"),
    include_str!("../../../doc/reference/original-api.md"),
);

/// The pages that state limits and defaults.
const FIGURES: &str = concat!(
    include_str!("../../../doc/reference/limits.md"),
    include_str!("../../../doc/reference/delivery.md"),
);

/// The rows of the table whose head begins with `head`, as cells without code marks.
fn table(head: &str) -> Vec<Vec<String>> {
    let (_, after) = DOC.split_once(head).expect("the table is there");
    let rows = after.lines().skip(2).take_while(|line| line.starts_with('|'));
    let cells = |row: &str| -> Vec<String> {
        let cells = row.trim_matches('|').split('|');
        cells.map(|cell| cell.trim().trim_matches('`').to_owned()).collect()
    };
    rows.map(cells).collect()
}

/// The task of the page's examples.
pub(super) fn clearing() -> TaskView {
    let mut clearing = task("clearing", cron("30 1 * * MON-FRI", "http://127.0.0.1:9000/clear"));
    if let Schedule::Cron { timezone, .. } = &mut clearing.definition.schedule {
        "Asia/Shanghai".clone_into(timezone);
    }
    clearing.definition.callback.body = br#"{"day":"today"}"#.to_vec();
    clearing.created_ms = NOW_MS;
    view(clearing, NOW_MS + 60_000)
}

/// That task, so many years later. An example must still work then.
pub(super) fn clearing_after(years: u64) -> FakeTasks {
    let later_ms = years * 365 * 86_400_000;
    FakeTasks {
        view: Some(view(clearing().task, NOW_MS + later_ms + 60_000)),
        later_ms,
        ..FakeTasks::default()
    }
}

/// Method, path and body of a curl line.
fn curl(line: &str) -> (Method, &str, &str) {
    let (_, after) = line.split_once("http://127.0.0.1:8000").expect("the node's address");
    let path = after.split([' ', '\'']).next().expect("a first part");
    let method = match line.split_once(" -X ") {
        Some((_, after)) => after
            .split(' ')
            .next()
            .and_then(|name| name.parse().ok())
            .expect("a method"),
        None => Method::POST,
    };
    match line.split_once(" -d '") {
        Some((_, body)) => (method, path, body.strip_suffix('\'').expect("a quote")),
        None if method != Method::POST || line.contains(" -X ") => (method, path, ""),
        None => (Method::GET, path, ""),
    }
}

/// Whether `text` is `pattern`, in which `...` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((literal, pattern)) = pattern.split_once("...") else {
        return pattern == text;
    };
    text.strip_prefix(literal)
        .is_some_and(|rest| rest.char_indices().any(|(at, _)| matches(pattern, &rest[at..])))
}

#[tokio::test]
async fn the_example_requests_get_the_responses_shown() {
    send_examples(0).await;
}

#[tokio::test]
async fn no_example_request_expires() {
    send_examples(50).await;
}

async fn send_examples(years_later: u64) {
    let (app, _readiness) = app_with(clearing_after(years_later));
    let mut lines = DOC.lines();
    let mut sent = 0;
    while let Some(line) = lines.next() {
        let Some(command) = line.strip_prefix("$ curl ") else {
            continue;
        };
        let (method, path, body) = curl(command);
        let request = request(method, path).body(body.to_owned().into()).expect("a request");
        let answer = send(&app, request).await;
        let expected = lines.next().expect("a response");
        // A preview shows the runs after the present day.
        let is_later_preview = years_later > 0 && path.ends_with(":preview") && answer.status.is_success();
        assert!(
            matches(expected, &answer.text) || is_later_preview,
            "{command}\nreturned: {}\npage:     {expected}",
            answer.text
        );
        sent += 1;
    }
    assert_eq!(sent, 10);
}

#[test]
fn the_original_api_lists_every_code() {
    let rows = table("| Code | Meaning |");
    let codes: Vec<u16> = rows.iter().map(|row| row[0].parse().expect("a code")).collect();
    let code = |code: Code| ApiError::new(code, "").original_code();
    let known = [
        0,
        code(Code::Malformed),
        1001,
        code(Code::Past),
        1003,
        code(Code::Unavailable),
        code(Code::BadSchedule),
        code(Code::BadUrl),
        code(Code::TooLarge),
        code(Code::TaskNotFound),
        code(Code::TooManyRequests),
        code(Code::NotAllowed),
        code(Code::IdTaken),
        1020,
        400,
        404,
        405,
        501,
    ];
    assert_eq!(codes, known);
}

#[test]
fn the_cron_examples_first_run_when_the_page_says() {
    let start_ms = 1_772_323_200_000;
    let rows = table("| Expression | Meaning | First run |");
    assert!(rows.len() > 10, "{rows:?}");
    for row in rows {
        let cron = Cron::parse(&row[0], "UTC").unwrap_or_else(|error| panic!("{row:?}: {error}"));
        assert_eq!(
            cron.next_after(start_ms).map(rfc3339_ms).as_ref(),
            Some(&row[2]),
            "{row:?}"
        );
    }
    for refused in [
        "0 0 * * ? *",
        "0 0 0 * * * *",
        "~/5 * * * *",
        "0 0 ? * *",
        "@reboot",
        "0 0 * * SAT-SUN",
        "0 0 31W * *",
    ] {
        assert!(Cron::parse(refused, "UTC").is_err(), "{refused}");
    }
    assert!(Cron::parse("0 0 * * SAT-7", "UTC").is_ok());
    let macros = [
        ("@annually", "0 0 1 1 *"),
        ("@weekly", "0 0 * * 0"),
        ("@midnight", "0 0 * * *"),
        ("@hourly", "0 * * * *"),
    ];
    for (name, line) in macros {
        let next = |line| Cron::parse(line, "UTC").expect("valid").next_after(start_ms);
        assert_eq!(next(name), next(line), "{name}");
    }
}

#[test]
fn the_documented_limits_and_defaults_match_the_code() {
    let config = Config::default();
    for text in [
        format!("| Request | {} KiB,", limits::REQUEST_BYTES_MAX >> 10),
        format!("that is kept | {} MiB;", limits::REPORT_BYTES_MAX >> 20),
        format!("| Callback body | {} KiB |", limits::BODY_BYTES_MAX >> 10),
        format!("| URL | {} bytes |", limits::URL_BYTES_MAX),
        format!(
            "time zone | {} bytes; {} bytes |",
            limits::CRON_BYTES_MAX,
            limits::TIMEZONE_BYTES_MAX
        ),
        format!("token name | {} characters |", limits::TASK_ID_BYTES_MAX),
        format!(
            "batch item | {} MiB; {} KiB |",
            limits::BATCH_REQUEST_BYTES_MAX >> 20,
            limits::BATCH_ITEM_BYTES_MAX >> 10
        ),
        format!("Request bodies may use {} MiB", limits::REQUEST_BODIES_BYTES_MAX >> 20),
        format!("`store_backlog` of {},", xcron_storage::store::BACKLOG_FULL),
        format!("`connections_max` ({})", config.connections_max),
        format!("`header_timeout_ms` ({} s)", config.header_timeout_ms / 1_000),
        format!("`keep_alive_ms` ({} s)", config.keep_alive_ms / 1_000),
        format!("`request_timeout_ms` ({} s)", config.request_timeout_ms / 1_000),
        format!(
            "times out after {} minutes, or {} s while connecting",
            config.fire.timeout_ms / 60_000,
            config.fire.connect_timeout_ms / 1_000
        ),
        format!("A run then gets {} attempts", config.retry.attempts_max),
        format!("the first delay is {} s", config.retry.first_delay_ms / 1_000),
        format!("minus up to {}% jitter", config.retry.jitter_percent),
    ] {
        assert!(FIGURES.contains(&text), "the manual does not say: {text}");
    }
    assert_eq!(config.retention_secs, 24 * 60 * 60, "tasks.md says one day");
}
