//! The reports of long jobs.

use std::time::Duration;

use http::HeaderMap;

use crate::tests::{Script, Step, ok, reject, respond};
use crate::{JobHeaders, Reporter, Result};
use xcron_types::jobs::{ReportRequest, ReportResponse, ReportStatus};
use xcron_types::problem::Code;

const CANCEL: &str = r#"{"cancel":true}"#;

fn parse(url: &str) -> Result<JobHeaders> {
    let headers = [
        ("webhook-id", "ab12"),
        ("xcron-report-url", url),
        ("xcron-report-origins", "http://a, http://b"),
        ("xcron-job-timeout", "7200"),
    ];
    let headers = headers.map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value")));
    JobHeaders::parse(&HeaderMap::from_iter(headers))
}

fn reporter(script: &Script) -> Reporter {
    Reporter::with_settings(&script.builder(&[]), ["a", "b", "c", "d"]).expect("valid")
}

async fn send(reporter: &Reporter) -> Result<ReportResponse> {
    let heartbeat = ReportRequest::new(ReportStatus::Running);
    reporter.send("/v1/reports/ab12.x", &heartbeat).await
}

#[test]
fn the_headers_give_the_path_and_each_origin_once() {
    let wanted = JobHeaders {
        report_path: "/v1/reports/ab12.x-_y".to_owned(),
        origins: vec!["http://b".to_owned(), "http://a".to_owned()],
        timeout: Some(Duration::from_hours(2)),
        heartbeat: None,
    };
    assert_eq!(parse("http://b/v1/reports/ab12.x-_y").expect("valid"), wanted);
}

#[test]
fn a_url_of_another_run_or_route_is_refused() {
    for path in [
        "reports/cd34.x",
        "reports/ab12.x/../../tasks/a/run",
        "reports/ab12.x?y",
        "tasks/a/run",
    ] {
        assert!(parse(&format!("http://a/v1/{path}")).is_err(), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_tries_each_origin_and_the_next_one_starts_at_the_one_that_worked() {
    let redirect = respond(307, &[("location", "http://e/")], &[]);
    let script = Script::new([
        Step::Hang,
        redirect,
        reject(Code::TaskNotFound, &[]),
        ok(CANCEL),
        ok(CANCEL),
    ]);
    let reporter = reporter(&script);
    for _ in 0..2 {
        assert!(send(&reporter).await.expect("accepted").cancel);
    }
    assert_eq!(script.hosts(), "abcdd");
}

#[tokio::test]
async fn a_failure_is_permanent_only_if_every_origin_says_so() {
    let never = || reject(Code::TaskNotFound, &[]);
    for (second, is_permanent) in [(never(), true), (Step::Refuse, false)] {
        let script = Script::new([never(), second, never(), never()]);
        let error = send(&reporter(&script)).await.expect_err("refused");
        assert_eq!(Reporter::is_permanent(&error), is_permanent, "{error}");
    }
}
