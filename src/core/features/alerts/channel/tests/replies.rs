//! What the replies of services mean.

use super::*;
use ChannelKind::{Dingtalk, Discord, Feishu, Pagerduty, Slack, Teams, Webhook, Wecom};

fn judge(kind: ChannelKind, status: u16, body: &str) -> Sent {
    let reply = ServiceReply {
        status,
        retry_after_ms: (status == 429).then_some(3_000),
        body: body.into(),
    };
    let channel = channel(Slack, "http://h/hook/hush-in-path?key=hush%2Bquery");
    Channel { kind, ..channel }.judge(&reply)
}

#[test]
fn each_service_has_its_own_word_for_success() {
    for (kind, status, body) in [
        (Slack, 200, "ok"),
        (Dingtalk, 200, r#"{"errcode":0,"errmsg":"ok"}"#),
        (Wecom, 200, r#"{"errcode":0,"errmsg":"ok"}"#),
        (Feishu, 200, r#"{"code":0,"data":{},"msg":"success"}"#),
        (Feishu, 200, r#"{"StatusCode":0}"#),
        (Webhook, 202, r#"{"errcode":1}"#),
        (Pagerduty, 202, r#"{"status":"success"}"#),
        (Teams, 200, "1"),
        (Discord, 200, r#"{"id":"7"}"#),
    ] {
        assert_eq!(judge(kind, status, body), Ok(format!("HTTP {status}: {body}")));
    }
}

#[test]
fn a_failure_says_whether_and_when_to_try_again() {
    let (never, soon, after) = ((true, None), (false, None), |ms| (false, Some(ms)));
    for (kind, status, body, wanted) in [
        (Slack, 404, "no_service", never),
        (Slack, 429, "rate_limited", after(3_000)),
        (Slack, 500, "rollup_error", soon),
        (Slack, 200, "<html>a login page</html>", soon),
        (Dingtalk, 200, r#"{"errcode":310000,"errmsg":"sign not match"}"#, never),
        (Dingtalk, 200, r#"{"errcode":410100}"#, after(600_000)),
        (Dingtalk, 200, r#"{"errcode":130101}"#, after(600_000)),
        (Dingtalk, 200, r#"{"errcode":-1}"#, soon),
        (Dingtalk, 200, "", soon),
        (Wecom, 200, r#"{"errcode":93000}"#, never),
        (Wecom, 200, r#"{"errcode":45009}"#, after(60_000)),
        (Feishu, 200, r#"{"code":19021,"StatusCode":0}"#, never),
        (Feishu, 400, r#"{"code":9499,"msg":"Bad Request"}"#, never),
        (Feishu, 400, r#"{"code":9499,"msg":"too many request"}"#, after(60_000)),
        (Feishu, 200, r#"{"code":11232}"#, after(60_000)),
        (Feishu, 502, r#"{"code":0}"#, soon),
        (Pagerduty, 400, "Invalid routing key", never),
        (Pagerduty, 429, "", after(3_000)),
        (Teams, 200, "Microsoft Teams endpoint returned HTTP error 429", soon),
        (Discord, 404, r#"{"code":10015}"#, never),
        (Discord, 429, r#"{"retry_after":64.5}"#, after(64_500)),
        (Discord, 429, r#"{"retry_after":-1}"#, after(3_000)),
        // No service documents these as permanent.
        (Webhook, 302, "", soon),
        (Webhook, 404, "", soon),
        (Slack, 403, "<html>a proxy</html>", soon),
        (Dingtalk, 200, r#"{"errcode":1001}"#, soon),
        (Wecom, 200, r#"{"errcode":6000}"#, soon),
        (Feishu, 200, r#"{"code":11233}"#, soon),
        (Pagerduty, 403, "", soon),
        (Pagerduty, 200, "<html>a login page</html>", soon),
        (Teams, 400, "", soon),
        (Discord, 404, "<html>a proxy</html>", soon),
    ] {
        let failure = judge(kind, status, body).expect_err(body);
        assert_eq!((failure.is_permanent, failure.retry_after_ms), wanted, "{kind} {body}");
        assert!(failure.cause.contains(body), "{}", failure.cause);
    }
}

#[test]
fn a_reply_is_shown_as_one_short_line_without_secrets() {
    let echo = "bad\n/hook/hush-in-path?key=hush%2Bquery, hush-in-path or hush+query \u{1b}[2J";
    let cause = judge(Slack, 403, echo).expect_err("refused").cause;
    assert_eq!(cause, r"HTTP 403: bad ***, *** or *** \u001b[2J");
    assert!(judge(Webhook, 200, &"é".repeat(9_000)).expect("sent").len() < 320);
    let mail = read_channel(
        &format!(r#"{{{MAIL},"url":"smtp://m","username":"u","password":"hush"}}"#),
        None,
    );
    assert_eq!(mail.expect("valid").shown("hush aHVzaA== AHUAaHVzaA=="), "*** *** ***");
}

#[test]
fn only_an_unrecognised_success_is_unconfirmed() {
    for (kind, status, body, is_unconfirmed) in [
        (Slack, 200, r#"{"id":"7","text":"xcron: t failed"}"#, true),
        (Feishu, 201, "created", true),
        (Slack, 200, r#"{"ok":false}"#, false),
        (Slack, 502, "<html>", false),
    ] {
        let failure = judge(kind, status, body).expect_err(body);
        assert_eq!(failure.cause.starts_with(UNCONFIRMED), is_unconfirmed, "{body}");
        assert!(!failure.is_permanent, "{body}");
    }
}
