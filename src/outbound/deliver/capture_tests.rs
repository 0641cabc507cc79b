//! What is kept of responses and errors, and how a body decides an attempt.

use super::hostile_target::HostileTarget;
use super::tests::{attempt, made, patient, resolving, status};
use super::*;
use xcron_core::reason::{Cause, NoAnswer};
use xcron_core::task::{BodyFault, SuccessIf};
use xcron_types::limits::{ANSWER_BYTES_MAX, CAPTURED_BYTES_MAX};
use xcron_types::task::Capture;

pub(super) fn keeping(capture: Capture) -> Extras {
    Extras {
        reading: Reading {
            capture,
            ..Reading::default()
        },
        ..Extras::default()
    }
}

fn checking(capture: Capture) -> Extras {
    let condition = SuccessIf {
        pointer: "/code".to_owned(),
        values: vec!["0".to_owned()],
    };
    let mut extras = keeping(capture);
    extras.reading.success_if = Some(Arc::new(condition));
    extras
}

pub(super) async fn exchanged(
    deliver: &HttpDeliver,
    attempt: Attempt,
    extras: Extras,
) -> (TargetAnswer, Option<Captured>) {
    match deliver.exchange(attempt, extras, Box::new(|| true)).await {
        (Delivered::Ended { answer, .. }, captured) => (answer, captured.map(|captured| *captured)),
        other => panic!("{other:?}"),
    }
}

/// The result of an attempt with a secret header, whose target responds with this status, further head, and body.
async fn said(head: &str, body: &[u8], extras: Extras) -> (TargetAnswer, Option<Captured>) {
    let target = HostileTarget::start().await;
    let attempt = Attempt {
        body: [format!("HTTP/1.1 {head}\r\n\r\n").as_bytes(), body].concat().into(),
        headers: [("x-api-key".to_owned(), "hush-hush".to_owned())].into(),
        ..attempt(target.url("/say"))
    };
    exchanged(&patient(), attempt, extras).await
}

/// The body, whether it is truncated, and why it was rejected.
pub(super) fn parts(captured: Option<Captured>) -> (String, bool, Option<BodyFault>) {
    match captured {
        Some(Captured::Response {
            body,
            is_truncated,
            rejection,
            ..
        }) => (String::from_utf8(body.into()).expect("text"), is_truncated, rejection),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_failure_keeps_its_status_type_and_body() {
    let (answer, captured) = said(
        "500 No\r\ncontent-type: text/plain",
        b"locked",
        keeping(Capture::Failures),
    )
    .await;
    let response = Captured::Response {
        status: 500,
        content_type: Some("text/plain".to_owned()),
        body: "locked".into(),
        is_truncated: false,
        rejection: None,
    };
    assert_eq!((answer, captured), (status(500), Some(response)));
}

#[tokio::test]
async fn capture_selects_the_attempts_that_keep_something() {
    let (target, deliver) = (HostileTarget::start().await, patient());
    for (capture, expected) in [
        (Capture::Failures, [false, true, true]),
        (Capture::Always, [true; 3]),
        (Capture::Never, [false; 3]),
    ] {
        for (path, is_kept) in ["/status/200", "/status/500", "/reset"].into_iter().zip(expected) {
            let (_, captured) = exchanged(&deliver, attempt(target.url(path)), keeping(capture)).await;
            assert_eq!(captured.is_some(), is_kept, "{capture} {path}");
        }
    }
}

#[tokio::test]
async fn the_first_kibibyte_is_kept_without_half_a_character_or_secret() {
    let start = "x".repeat(1_020);
    for (end, kept, is_truncated) in [
        ("abcd", "abcd", false),
        ("abcde", "abcd", true),
        ("ab账", "ab", true),
        ("hush-hush", "***", true),
    ] {
        let (_, captured) = said("500 No", format!("{start}{end}").as_bytes(), keeping(Capture::Failures)).await;
        assert_eq!(parts(captured), (format!("{start}{kept}"), is_truncated, None), "{end}");
    }
}

#[tokio::test]
async fn an_echoed_request_is_kept_without_its_secrets() {
    let (target, file) = (
        HostileTarget::start().await,
        tempfile::NamedTempFile::new().expect("a file"),
    );
    let credentials = format!(
        "[[target]]\nurl = '{}'\nheaders = {{ x-tenant = 'hush1' }}",
        target.url("")
    );
    std::fs::write(file.path(), credentials).expect("writable");
    let options = DeliverOptions {
        credentials_file: Some(file.path().to_owned()),
        ..DeliverOptions::default()
    };
    let headers = [
        ("authorization", "Bearer hush2"),
        ("x-pin", "hush3"),
        ("x-plain", "shown"),
    ];
    let attempt = Attempt {
        headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..attempt(target.url("/echo?token=hush4"))
    };
    let mut extras = keeping(Capture::Failures);
    extras.reading.secret_headers = vec!["x-pin".to_owned()];
    extras.report_to = Some(Box::new(ReportTo {
        url: "http://a/v1/reports/hush5".to_owned(),
        origins: "http://a,http://b".to_owned(),
        others: vec![("xcron-job-timeout", "60".to_owned())],
    }));
    let (body, ..) = parts(exchanged(&made(&options).expect("a client"), attempt, extras).await.1);
    assert!(!body.contains("hush") && body.matches("***").count() == 5, "{body}");
    for line in [
        "x-plain: shown",
        "xcron-report-origins: http://a,http://b",
        "xcron-job-timeout: 60",
    ] {
        assert!(body.contains(line), "{body}");
    }
}

#[tokio::test]
async fn a_body_that_does_not_meet_the_condition_is_rejected_with_its_cause() {
    let padded = |bytes: usize| format!(r#"{{"code":0}}{}"#, " ".repeat(bytes - 10));
    for (head, body, rejection) in [
        ("200 OK", padded(ANSWER_BYTES_MAX), None),
        ("200 OK\r\ncontent-encoding: UTF-8", padded(10), None),
        ("200 OK", padded(ANSWER_BYTES_MAX + 1), Some(BodyFault::TooLarge)),
        ("200 OK", r#"{"code":500}"#.to_owned(), Some(BodyFault::OtherValue)),
        ("200 OK", String::new(), Some(BodyFault::NotJson)),
        (
            "200 OK\r\ncontent-encoding: GZIP",
            padded(10),
            Some(BodyFault::Compressed),
        ),
    ] {
        let (answer, captured) = said(head, body.as_bytes(), checking(Capture::Failures)).await;
        assert_eq!(
            answer,
            rejection.map_or(status(200), |_| status(200).rejected()),
            "{rejection:?}"
        );
        assert_eq!(captured.map(|captured| parts(Some(captured)).2), rejection.map(Some));
    }
}

#[tokio::test]
async fn the_condition_applies_without_capture_but_not_to_a_failure_or_an_accepted_job() {
    let mut job = checking(Capture::Failures);
    job.reading.is_job = true;
    assert_eq!(said("202 OK", b"", job).await, (status(202), None));
    assert_eq!(
        said("202 OK", b"", checking(Capture::Never)).await,
        (status(202).rejected(), None)
    );
    assert_eq!(
        said("500 No", br#"{"code":0}"#, checking(Capture::Never)).await,
        (status(500), None)
    );
}

#[tokio::test]
async fn nothing_is_kept_of_a_compressed_body() {
    let (_, captured) = said("500 No\r\ncontent-encoding: br", b"packed", keeping(Capture::Failures)).await;
    assert_eq!(parts(captured), (String::new(), true, None));
}

fn incomplete(cause: Cause) -> TargetAnswer {
    TargetAnswer::None {
        kind: NoAnswer::Caused(cause),
    }
}

/// One of each way to read a body: discarding it, capturing its start, and checking it.
fn readings() -> [Extras; 3] {
    [
        keeping(Capture::Failures),
        keeping(Capture::Always),
        checking(Capture::Failures),
    ]
}

#[tokio::test]
async fn a_success_that_never_ends_is_incomplete() {
    let target = HostileTarget::start().await;
    let cases = ["/endless", "/drip-body"].map(|path| readings().map(|extras| (path, extras)));
    let calls = cases.into_iter().flatten().map(async |(path, extras)| {
        let attempt = Attempt {
            timeout_ms: 3_000,
            ..attempt(target.url(path))
        };
        let (answer, captured) = exchanged(&patient(), attempt, extras).await;
        assert_eq!(answer, incomplete(Cause::ResponseUnfinished), "{path}");
        assert!(captured.is_some(), "{path}");
    });
    futures_util::future::join_all(calls).await;

    // Each of the three endless responses offers 1 GiB, as fast as it is read.
    assert!(target.body_bytes() < 256 << 20, "{} bytes", target.body_bytes());
}

#[tokio::test]
async fn a_success_that_breaks_off_is_incomplete() {
    let target = HostileTarget::start().await;
    for path in ["/half-body", "/bad-chunks"] {
        for extras in readings() {
            let (answer, _) = exchanged(&patient(), attempt(target.url(path)), extras).await;
            assert_eq!(answer, incomplete(Cause::ResponseBroken), "{path}");
        }
    }
}

#[tokio::test]
async fn a_body_of_any_length_is_read_to_its_end() {
    let body = vec![b'x'; 2 << 20];
    for (missing, wanted) in [(0, status(200)), (1, incomplete(Cause::ResponseBroken))] {
        let head = format!("200 OK\r\ncontent-length: {}", body.len() + missing);
        for capture in [Capture::Never, Capture::Always] {
            assert_eq!(said(&head, &body, keeping(capture)).await.0, wanted);
        }
    }
}

#[tokio::test]
async fn a_failure_or_an_accepted_job_counts_whatever_happens_to_the_body() {
    let mut job = keeping(Capture::Failures);
    job.reading.is_job = true;
    assert_eq!(said("202 OK\r\ncontent-length: 9", b"half", job).await.0, status(202));

    let failure = said("500 No\r\ncontent-length: 9", b"half", keeping(Capture::Failures)).await;
    assert_eq!(failure.0, status(500));
}

#[tokio::test]
async fn an_error_names_its_cause_and_address_but_not_the_path() {
    let target = HostileTarget::start().await;
    let url = format!("http://target.test:{}/reset?token=hush", target.address().port());
    let deliver = resolving(&DeliverOptions::default(), "127.0.0.1");
    let (_, captured) = exchanged(&deliver, attempt(url.into()), keeping(Capture::Failures)).await;
    let Some(Captured::Error { message, address }) = captured else {
        panic!("{captured:?}")
    };
    assert!(
        message.starts_with("the connection was closed before a response"),
        "{message}"
    );
    assert!(
        !message.contains("/reset") && !message.contains("client error"),
        "{message}"
    );
    assert_eq!(address, Some(target.address().to_string()));
}

#[tokio::test]
async fn a_report_is_kept_without_the_credentials_of_its_target() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let credentials = "[[target]]\nurl = 'http://127.0.0.1:9'\nheaders = { x-tenant = 'hush1' }";
    std::fs::write(file.path(), credentials).expect("writable");
    let options = DeliverOptions {
        credentials_file: Some(file.path().to_owned()),
        ..DeliverOptions::default()
    };
    let task = xcron_types::id::TaskId::parse("t").expect("valid");
    let credentials = (made(&options).expect("a client")).credentials_for(&task, "http://127.0.0.1:9/job");
    let callback = xcron_core::task::Callback::default();
    assert_eq!(
        redact_report(&callback, &credentials, "tenant hush1", 100),
        "tenant ***"
    );
}

#[tokio::test]
async fn a_failed_redirect_keeps_its_target_without_secrets() {
    let head = "302 Found\r\nlocation: /in/hush-hush?token=abcdef";
    let (_, captured) = said(head, b"moved", keeping(Capture::Failures)).await;
    assert_eq!(parts(captured).0, "Location: /in/***?token=***\nmoved");
}

#[tokio::test]
async fn the_target_of_a_redirect_is_bounded_like_a_body() {
    let head = format!("301 Moved\r\nlocation: /{}", "a".repeat(3 * CAPTURED_BYTES_MAX));
    let (body, is_truncated, _) = parts(said(&head, b"", keeping(Capture::Failures)).await.1);
    assert_eq!((body.len(), is_truncated), (CAPTURED_BYTES_MAX, true));
}

#[tokio::test]
async fn the_location_of_a_success_is_not_kept() {
    let (_, captured) = said("201 Created\r\nlocation: /7", b"made", keeping(Capture::Always)).await;
    assert_eq!(parts(captured).0, "made");
}
