//! Definitions survive their JSON form, and wrong fields are refused with their path.

use super::invalid::{Fault, Invalid};
use super::read::{batch_item, check_patch, new_task, patched, whole};
use super::*;
use crate::retry::RetryPolicy;
use crate::task::testing::{cron, once};
use crate::task::{
    BodyForm, Bounds, Definition, Delivery, Exclusion, HIDDEN, HistoryLimit, Method, Misfire, MisfirePolicy, OnResult,
    Overlap, Schedule, Success, Verdict,
};
use xcron_types::id::Namespace;

mod bounds;
mod handling;
mod secrets;

const NOW: u64 = 1_772_323_200_000;

/// A definition in which every field has a value.
fn full() -> Definition {
    let mut full = cron("0 1 * * *", "https://h/x");
    full.name = "nightly clearing".to_owned();
    full.labels = vec![
        ("team".to_owned(), "billing".to_owned()),
        ("tier".to_owned(), String::new()),
    ];
    full.callback.method = Method::Put;
    full.callback.headers = vec![
        ("accept".to_owned(), "*/*".to_owned()),
        ("x-api-key".to_owned(), "k".to_owned()),
    ];
    full.callback.body = b"a\nb".to_vec();
    full.callback.form = BodyForm::Text;
    full.callback.content_type = Some("text/csv".to_owned());
    full.callback.timeout_ms = 2_500;
    full.callback.success = Success(vec![2, 409]);
    full.bounds = Bounds {
        dialect: xcron_types::task::Dialect::Linux,
        timezone: None,
        calendar: None,
        start_ms: Some(NOW),
        end_ms: Some(2 * NOW),
        runs_max: 7,
        exclude: vec![
            Exclusion::Cron {
                expression: "* 12 * * *".to_owned(),
                timezone: "Asia/Tokyo".to_owned(),
            },
            Exclusion::Span {
                from_ms: NOW,
                end_ms: NOW + 1,
            },
        ],
        jitter_ms: 90_000,
    };
    full.misfire = Misfire {
        policy: MisfirePolicy::All,
        grace_ms: Some(90_000),
    };
    full.overlap = Overlap::Allow;
    full.retention_ms = Some(0);
    full.flow = Some("billing-api".to_owned());
    full.history = HistoryLimit { ms: 1_000, fires: 5 };
    full.callback.sign_with = Some("billing".to_owned());
    full.callback.on_result = Some(OnResult {
        url: "http://told/".to_owned(),
        when: [Verdict::Failed, Verdict::Skipped].into_iter().collect(),
    });
    full.retry = Some(RetryPolicy {
        attempts_max: 4,
        first_delay_ms: 1_500,
        factor_percent: 250,
        delay_max_ms: 60_000,
        jitter_percent: 10,
        age_max_ms: 3_600_000,
    });
    full.delivery = Delivery::AtMostOnce;
    full
}

fn json(definition: &Definition) -> String {
    let form = show::spec(definition, |url| url.into()).expect("good bodies");
    serde_json::to_string(&form).expect("it encodes")
}

#[test]
fn a_definition_survives_its_form() {
    let mut bytes = full();
    (bytes.callback.form, bytes.callback.body) = (BodyForm::Bytes, vec![0, 255]);
    let mut get = once(NOW, "http://h/");
    (get.callback.method, get.callback.body) = (Method::Get, Vec::new());
    let with = |schedule| Definition {
        schedule,
        ..once(NOW, "http://h/")
    };
    let after = with(Schedule::After { after_ms: 1_800_000 });
    let every = |anchor_ms| {
        with(Schedule::Every {
            interval_ms: 90_000,
            anchor_ms,
        })
    };
    let list = with(Schedule::Any(vec![
        cron("15 30 9 * * *", "").schedule,
        every(Some(NOW)).schedule,
        once(NOW, "").schedule,
    ]));
    let mut spread = once(NOW, "http://h/");
    spread.bounds.jitter_ms = 1;
    for mut definition in [
        full(),
        list,
        spread,
        bytes,
        get,
        after,
        every(None),
        every(Some(NOW)),
        once(NOW, "http://h/"),
        cron("@daily", "http://h/"),
    ] {
        definition.set_api(crate::task::Api::V1);
        let text = json(&definition);
        assert_eq!(whole(text.as_bytes(), "default", NOW), Ok(definition.clone()), "{text}");
        let (mut patched, has_schedule) = patched(&definition, "{}", NOW).expect("valid");
        let restored = patched.callback.restore_secrets(Some(&definition.callback));
        assert_eq!((restored, has_schedule), (Ok(()), false));
        assert_eq!(patched, definition, "an empty patch changes nothing");
    }
}

#[test]
fn secrets_are_hidden_in_answers_only() {
    let definition = full();
    let form = show::public_spec(&definition, |url| url.into()).expect("good bodies");
    let public = serde_json::to_string(&form).expect("it encodes");
    assert!(public.contains(&format!(r#""x-api-key":"{HIDDEN}""#)), "{public}");
    assert!(json(&definition).contains(r#""x-api-key":"k""#));
}

#[test]
fn a_patch_changes_what_it_names() {
    let apply = |patch: &str| {
        check_patch(patch.as_bytes(), "default")?;
        patched(&full(), patch, NOW)
    };
    let (new, has_schedule) =
        apply(r#"{"schedule":{"at":"2027-01-01T00:00:00Z"},"misfire":null,"retry":{"max_attempts":9}}"#)
            .expect("right");
    assert!(has_schedule);
    assert_eq!(
        new.retry.map(|retry| (retry.attempts_max, retry.first_delay_ms)),
        Some((9, 1_500))
    );
    let (new, _) =
        apply(r#"{"retry":"none","name":null,"callback":{"body":[1],"headers":{"accept":null}}}"#).expect("right");
    assert_eq!(new.retry.map(|retry| retry.attempts_max), Some(1));
    assert_eq!(
        (new.name.as_str(), new.callback.form, &new.callback.body[..]),
        ("", BodyForm::Json, &b"[1]"[..])
    );
    assert_eq!(new.callback.headers.len(), 1);
    for wrong in [
        r#"{"retry":{"max_attempt":1}}"#,
        r#"{"callback":{"uri":null}}"#,
        r#"{"id":"b"}"#,
        r#"{"name":"a","name":"b"}"#,
        "[]",
    ] {
        assert!(apply(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn wrong_schedules_are_refused_with_their_field() {
    let read = |schedule: &str, rest: &str| {
        let text = format!(r#"{{"schedule":{{{schedule}}},"callback":{{"url":"http://h/"}}{rest}}}"#);
        whole(text.as_bytes(), "default", NOW)
    };
    assert!(read(r#""every":"90s","max_runs":3"#, r#","misfire":{"policy":"skip"}"#).is_ok());
    for (schedule, rest, part) in [
        (r#""every":"999ms""#, "", "`schedule.every` must be a duration from 1s"),
        (r#""every":"1m","cron":"@daily""#, "", "exactly one of"),
        (
            r#""after":"1m","max_runs":3"#,
            "",
            "`schedule.max_runs` requires a recurring",
        ),
        (
            r#""cron":"@daily","anchor":"2027-01-01T00:00:00Z""#,
            "",
            "`schedule.anchor` requires `schedule.every`",
        ),
        (r#""every":"1m","max_runs":0"#, "", "`schedule.max_runs` must be"),
        (
            r#""every":"1m","start_at":"soon""#,
            "",
            "`schedule.start_at` must be an RFC 3339 timestamp",
        ),
        (
            r#""every":"1m","start_at":"2027-01-02T00:00:00Z","end_at":"2027-01-01T00:00:00Z""#,
            "",
            "`schedule.end_at` must be after",
        ),
        (
            r#""after":"1m""#,
            r#","misfire":{"policy":"skip"}"#,
            "a timer supports only `misfire.grace`",
        ),
        (
            r#""every":"1m""#,
            r#","overlap":"maybe""#,
            "`overlap` must be \"allow\", \"skip\" or \"queue_one\"",
        ),
    ] {
        let refused = read(schedule, rest).expect_err(schedule);
        assert!(refused.message.contains(part), "{schedule}: {refused}");
    }
}

#[test]
fn wrong_lists_and_exclusions_are_refused_with_their_field() {
    let refused = |schedule: &str| {
        let text = format!(r#"{{"schedule":{{{schedule}}},"callback":{{"url":"http://h/"}}}}"#);
        whole(text.as_bytes(), "default", NOW).expect_err(schedule).message
    };
    for (schedule, part) in [
        (r#""any":[]"#, "`schedule.any` must be an array of 1 to 8 objects"),
        (r#""any":"@daily""#, "`schedule.any` must be an array"),
        (r#""any":["@daily"]"#, "`schedule.any[0]` must be an object"),
        (
            r#""any":[{"cron":"@daily"},{}]"#,
            "`schedule.any[1]` must have exactly one of",
        ),
        (
            r#""any":[{"cron":"@daily","every":"1m"}]"#,
            "`schedule.any[0]` must have exactly one of",
        ),
        (r#""any":[{"any":[]}]"#, "`schedule.any[0].any` is an unknown field"),
        (
            r#""any":[{"after":"1m"}]"#,
            "`schedule.any[0].after` is an unknown field",
        ),
        (
            r#""any":[{"cron":"61 * * * *"}]"#,
            "`schedule.any[0].cron`: minute: \"61\" is out of range",
        ),
        (r#""any":[{"every":"1500ms"}]"#, "must be whole seconds"),
        (r#""any":[{"at":"2027-01-01T00:00:00.5Z"}]"#, "must be whole seconds"),
        (r#""any":[{"cron":"@daily"}],"cron":"@daily""#, "exactly one of"),
        (
            r#""every":"1m","exclude":[{}]"#,
            "`schedule.exclude[0]` must have either `cron`, or",
        ),
        (
            r#""every":"1m","exclude":[{"from":"2027-01-01T00:00:00Z"}]"#,
            "or `from` and a later `to`",
        ),
        (
            r#""every":"1m","exclude":[{"cron":"0 0 30 2 *"}]"#,
            "`schedule.exclude[0].cron` never matches",
        ),
        (
            r#""after":"1m","exclude":[{"cron":"@daily"}]"#,
            "`schedule.exclude` requires a recurring",
        ),
        (
            r#""every":"1m","jitter":"25h""#,
            "`schedule.jitter` must be a duration from 0s to",
        ),
        (r#""every":"1m","jitter":30"#, "`schedule.jitter` must be a string"),
    ] {
        let message = refused(schedule);
        assert!(message.contains(part), "{schedule}: {message}");
    }
}

#[test]
fn an_exclusion_is_read_in_the_zone_of_the_schedule() {
    for (schedule, zone) in [
        (r#""cron":"@daily","timezone":"Asia/Tokyo""#, "Asia/Tokyo"),
        (
            r#""any":[{"every":"1m"},{"cron":"@daily","timezone":"Asia/Tokyo"}]"#,
            "Asia/Tokyo",
        ),
        (r#""every":"1m""#, "UTC"),
    ] {
        let text = format!(
            r#"{{"schedule":{{{schedule},"exclude":[{{"cron":"* 12 * * *"}}]}},"callback":{{"url":"http://h/"}}}}"#
        );
        let definition = whole(text.as_bytes(), "default", NOW).expect(schedule);
        let excluded = Exclusion::Cron {
            expression: "* 12 * * *".to_owned(),
            timezone: zone.to_owned(),
        };
        assert_eq!(definition.bounds.exclude, [excluded]);
    }
}

#[test]
fn wrong_fields_are_refused_with_their_path() {
    let read = |field: &str| {
        let text = format!(r#"{{"schedule":{{"cron":"@daily"}},"callback":{{"url":"http://h/"{field}}}}}"#);
        new_task(text.as_bytes(), &Namespace::default(), NOW).map(|(_, definition)| definition)
    };
    assert!(read("").is_ok());
    for (field, part) in [
        (r#","method":"TRACE""#, "`callback.method` must be \"POST\", "),
        (r#","headers":{"Host":"x"}"#, "\"host\": it is set by xcron"),
        (r#","headers":{"Content-Type":"x"}"#, "`callback.content_type`"),
        (r#","headers":{"xcron-due":"x"}"#, "it is set by xcron"),
        (r#","headers":{"a":"1","A":"2"}"#, "given twice"),
        (r#","headers":{"a":"1","a":"2"}"#, "`callback.headers.a` is given twice"),
        (r#","headers":{"a b":"1"}"#, "not a valid header name"),
        (r#","headers":{"a":"1\n2"}"#, "value contains a character"),
        (r#","headers":{"a":1}"#, "`callback.headers.a` must be a string"),
        (r#","body":{},"body_text":"x""#, "mutually exclusive"),
        (r#","body_base64":"?""#, "`callback.body_base64` must be valid base64"),
        (r#","success":["3xx"]"#, "`callback.success` must be a non-empty array"),
        (r#","success":[]"#, "`callback.success` must be a non-empty array"),
        (r#"},"retry":"always","labels":{"#, "`retry` must be \"none\", "),
        (r#"},"retry":{"factor":0.5},"labels":{"#, "`retry.factor` must be"),
        (r#"},"retry":{"jitter":"20"},"labels":{"#, "`retry.jitter` must be"),
        (
            r#"},"retry":{"max_age":"40000h"},"labels":{"#,
            "`retry.max_age` must be a duration from 1ms to",
        ),
        (r#"},"labels":{"a=b":"1""#, "`labels` has an invalid entry"),
    ] {
        let refused = read(field).expect_err(field);
        assert!(
            refused.message.contains(part) && refused.fault == Fault::Malformed,
            "{field}: {refused}"
        );
    }
}

#[test]
fn no_change_of_the_definition_seems_to_end_a_pause() {
    let task = br#"{"schedule":{"every":"1h"},"callback":{"url":"http://h/"},"paused":null}"#;
    assert!(new_task(task, &Namespace::default(), NOW).is_ok());
    let replaced = whole(task, "default", NOW).expect_err("a PUT");
    let changed = check_patch(task, "default").expect_err("a PATCH");
    assert_eq!([replaced.field(), changed.field()], [Some("paused"); 2]);
}

#[test]
fn each_kind_of_error_keeps_its_fault() {
    for (task, fault) in [
        (
            r#"{"schedule":{"at":"soon"},"callback":{"url":"http://h/"}}"#,
            Fault::BadSchedule,
        ),
        (
            r#"{"schedule":{"any":[{"at":"soon"}]},"callback":{"url":"http://h/"}}"#,
            Fault::BadSchedule,
        ),
        (
            r#"{"schedule":{"at":1},"callback":{"url":"http://h/"}}"#,
            Fault::Malformed,
        ),
        (r#"{"callback":{"url":"http://h/"}}"#, Fault::Malformed),
        (r#"{"schedule":{"after":"1s"}}"#, Fault::NoUrl),
        (r#"{"schedule":{"after":"1s"},"callback":null}"#, Fault::NoUrl),
        (r#"{"schedule":{"after":"1s"},"callback":{"url":null}}"#, Fault::NoUrl),
        (
            r#"{"schedule":{"after":"1s"},"callback":{"url":"http://h/","on_result":{}}}"#,
            Fault::BadUrl,
        ),
        (r#"{"namespace":"other"}"#, Fault::OtherNamespace),
    ] {
        assert_eq!(
            whole(task.as_bytes(), "default", NOW).expect_err(task).fault,
            fault,
            "{task}"
        );
    }
}

#[test]
fn a_repeated_label_has_its_last_value() {
    let task = br#"{"schedule":{"after":"1s"},"callback":{"url":"http://h/"},"labels":{"a":"1","a":"2"}}"#;
    let labels = whole(task, "default", NOW).expect("valid").labels;
    assert_eq!(labels, [("a".to_owned(), "2".to_owned())]);
}

#[test]
fn an_item_of_a_batch_deletes_or_creates() {
    let read = |item: &str| batch_item(item.as_bytes(), &Namespace::default(), NOW);
    assert!(matches!(read(r#"{"delete":"a"}"#), Ok(read::BatchItem::Delete(id)) if id.id() == "a"));
    let task = r#"{"delete":null,"schedule":{"after":"1s"},"callback":{"url":"http://h/"}}"#;
    assert!(matches!(read(task), Ok(read::BatchItem::Create(None, ..))));
    assert_eq!(
        read(r#"{"delete":"a","id":"b"}"#).expect_err("both").field(),
        Some("delete")
    );
    assert_eq!(read(r#"{"delet":"a"}"#).expect_err("misspelt").meant(), Some("delete"));
}

#[test]
fn the_names_of_the_api_select_their_stored_values() {
    let presets = xcron_types::v1::RetryPreset::ALL.map(|(name, _)| name);
    let [counted @ .., persistent] = presets;
    assert_eq!(counted, RetryPolicy::PRESETS.map(|(name, _)| name));
    assert_eq!(persistent, "persistent");
    let notified = xcron_types::v1::NotifyOn::ALL.map(|(name, _)| name);
    assert_eq!(notified, crate::task::Verdicts::TOLD.map(|(_, verdict)| verdict.name()));
}

#[test]
fn the_values_of_a_patch_are_checked_only_when_it_is_applied() {
    let patch = r#"{"history":{"for":1}}"#;
    assert_eq!(check_patch(patch.as_bytes(), "default").as_deref(), Ok(patch));
    assert_eq!(
        patched(&full(), patch, NOW).expect_err("a number").field(),
        Some("history.for")
    );
}
