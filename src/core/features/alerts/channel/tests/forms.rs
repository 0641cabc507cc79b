//! What a request may say of a channel or a rule.

use serde_json::json;

use super::*;

fn robot(url: &str, secret: &str, old: Option<&Channel>) -> Result<Channel, Invalid> {
    read_channel(
        &json!({"kind": "dingtalk", "url": url, "secret": secret}).to_string(),
        old,
    )
}

#[test]
fn a_shown_channel_has_no_secret_and_stands_for_the_stored_one() {
    let mail = format!(r#"{{{MAIL},"url":"smtps://Mail.example","username":"u","password":"hush"}}"#);
    for stored in [
        robot("https://r.example/?t=hush", "hush", None),
        read_channel(&mail, None),
    ] {
        let stored = stored.expect("valid");
        let shown = serde_json::to_string(&form::channel::show(&stored)).expect("JSON");
        assert!(!format!("{shown} {stored:?}").contains("hush"), "{shown} {stored:?}");
        assert_eq!(read_channel(&shown, Some(&stored)).as_ref(), Ok(&stored));
        assert_eq!(form::channel::read(form::channel::reveal(&stored), None), Ok(stored));
    }
}

#[test]
fn a_kept_secret_goes_to_no_other_host_or_kind() {
    let old = robot("https://r.example/a", "hush", None).expect("valid");
    let moved = robot("https://r.example:443/b", "***", Some(&old)).expect("the same target");
    assert_eq!(moved.secret, old.secret);
    for elsewhere in [
        "https://other.example/a",
        "https://r.example:8443/a",
        "http://r.example/a",
    ] {
        let refused = robot(elsewhere, "***", Some(&old)).expect_err(elsewhere);
        assert!(refused.message.starts_with("`secret` needs its value"), "{refused}");
    }
    assert!(read_channel(r#"{"kind":"webhook","url":"***"}"#, Some(&old)).is_err());
    assert!(robot("***", "new", None).is_err());
}

#[test]
fn a_mail_server_has_a_default_port_and_is_encrypted_by_default() {
    for (fields, target, security) in [
        (
            r#""url":"smtp://M.example""#,
            "smtp://m.example:587",
            Security::StartTls,
        ),
        (
            r#""url":"smtps://m.example/""#,
            "smtps://m.example:465",
            Security::Implicit,
        ),
        (
            r#""url":"smtp://[::1]:80","starttls":false"#,
            "smtp://[::1]:80",
            Security::Plain,
        ),
    ] {
        let channel = read_channel(&format!("{{{MAIL},{fields}}}"), None).expect(fields);
        assert_eq!(
            (&*channel.target, channel.mail.expect("mail").security),
            (target, security)
        );
    }
}

#[test]
fn a_bad_channel_is_refused_with_its_cause_and_without_its_secrets() {
    let mail = |fields: &str| format!("{MAIL},{fields}");
    let to = |to: &str| format!(r#""kind":"email","url":"smtp://m","from":"x@m","to":[{to}]"#);
    for (fields, cause) in [
        (r#""kind":"irc","url":"http://h/hush""#.to_owned(), "kind"),
        (r#""kind":"pagerduty","url":"http://h/""#.to_owned(), "integration key"),
        (
            r#""kind":"pagerduty","url":"http://h/","secret":"hush""#.to_owned(),
            "32 characters",
        ),
        (r#""kind":"slack","url":"ftp://h/hush""#.to_owned(), "http://"),
        (r#""kind":"slack","url":"http://u:hush@h/""#.to_owned(), "user name"),
        (
            r#""kind":"wecom","url":"http://h/","secret":"hush""#.to_owned(),
            "only for dingtalk, feishu and pagerduty",
        ),
        (
            r#""kind":"feishu","url":"http://h/","secret":"\u0001hush""#.to_owned(),
            "control characters",
        ),
        (
            r#""kind":"webhook","url":"http://h/","sign_with":"a/b""#.to_owned(),
            "`sign_with`",
        ),
        (mail(r#""url":"http://m""#), "smtp://host:port"),
        (mail(r#""url":"smtp://m/hush""#), "without a path"),
        (mail(r#""url":"smtp://u:hush@m""#), "use `username`"),
        (mail(r#""url":"smtps://m","starttls":false"#), "always encrypted"),
        (mail(r#""url":"smtp://m","password":"hush""#), "together"),
        (
            mail(r#""url":"smtp://m","starttls":false,"username":"u","password":"hush""#),
            "unencrypted",
        ),
        (to(""), "1 to 20 addresses"),
        (to(r#""a@m\r\nBcc: b@m""#), "`to[0]`"),
        (to(r#""a@m","Ann <b@m>""#), "`to[1]`"),
    ] {
        let message = read_channel(&format!("{{{fields}}}"), None).expect_err(&fields).message;
        assert!(
            message.contains(cause) && !message.contains("hush"),
            "{fields}: {message}"
        );
    }
}

#[test]
fn a_rule_reports_every_failure_of_its_namespace_by_default() {
    let rule = read_rule(r#"{"channels":["b","a","b"]}"#).expect("valid");
    let shown = json!({"channels": ["a", "b"], "when": {"failed": {"after": 1}, "lost": true}, "digest": "1m"});
    assert_eq!(json!(form::rule::show_rule(&rule)), shown);
    assert!(rule.matches("any", &[]));
}

#[test]
fn a_shown_rule_is_the_same_rule() {
    let when = r#"{"failed":{"after":3},"skipped":true,"late":"1s","running_longer_than":"2h","no_success_for":"3d"}"#;
    for matches in [r#"{"labels":{"a":"b"}}"#, r#"{"tasks":["y","x"]}"#] {
        let rule = read_rule(&format!(
            r#"{{"match":{matches},"channels":["c"],"when":{when},"digest":"5s"}}"#
        ));
        assert_eq!(
            form::rule::read_rule(form::rule::show_rule(rule.as_ref().expect("valid")), 7),
            rule
        );
    }
}

#[test]
fn a_rule_matches_all_of_its_labels_or_one_of_its_ids() {
    let labels = [("a", "1"), ("b", "2"), ("c", "3")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let by_labels = read_rule(r#"{"match":{"labels":{"a":"1","b":"2"}},"channels":["c"]}"#).expect("valid");
    assert!(by_labels.matches("t", &labels) && !by_labels.matches("t", &labels[1..]));
    let by_ids = read_rule(r#"{"match":{"tasks":["z","m","a"]},"channels":["c"]}"#).expect("valid");
    assert_eq!(["a", "b", "z"].map(|id| by_ids.matches(id, &[])), [true, false, true]);
}

#[test]
fn a_bad_rule_is_refused_with_its_cause() {
    for (fields, cause) in [
        (r#""channels":[]"#, "`channels` must be a list of 1 to 8"),
        (r#""channels":["other/chat"]"#, "`channels[0]`"),
        (r#""channels":["c"],"when":{}"#, "at least one"),
        (r#""channels":["c"],"when":{"failed":{"after":0}}"#, "when.failed.after"),
        (r#""channels":["c"],"when":{"late":"5ms"}"#, "from 1s to 365d"),
        (r#""channels":["c"],"when":{"faild":{}}"#, "faild"),
        (r#""channels":["c"],"digest":"2d""#, "`digest`"),
        (r#""channels":["c"],"match":{"tasks":[]}"#, "`match.tasks`"),
        (
            r#""channels":["c"],"match":{"tasks":["t"],"labels":{"a":"b"}}"#,
            "not both",
        ),
    ] {
        let message = read_rule(&format!("{{{fields}}}")).expect_err(fields).message;
        assert!(message.contains(cause), "{fields}: {message}");
    }
}

#[test]
fn a_new_pager_without_a_url_gets_the_usual_one_and_a_stored_one_keeps_its_own() {
    let pager = |url: &str| json!({"kind": "pagerduty", "url": url, "secret": "k".repeat(32)}).to_string();
    let target = |old| read_channel(&pager("***"), old).expect("valid").target;
    let regional = read_channel(&pager("https://eu.example/v2/enqueue"), None).expect("valid");

    assert_eq!(target(None), "https://events.pagerduty.com");
    assert_eq!(target(Some(&regional)), "https://eu.example");
}
