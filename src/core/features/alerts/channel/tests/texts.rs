//! The text of messages: what it says, and what users' text cannot do in it.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::features::alerts::message::{AlertEvent, AlertMessage, EventDigest, EventKind, EventRun};
use crate::reason::Reason;
use crate::task::{FireKey, Trigger};
use xcron_types::id::FireId;
use xcron_types::text::is_control;

/// 2027-01-04T17:00:00Z.
const DUE_MS: u64 = 1_799_082_000_000;
const ID: &str = "000102030405060708090a0b0c0d0e0f";
const DASHBOARD: &str = "https://xcron.example";

fn failure(task: &str, target: &str, excerpt: &str) -> AlertEvent {
    AlertEvent {
        kind: EventKind::Failed,
        at_ms: DUE_MS + 5_000,
        task: task.to_owned(),
        timezone: Some("Asia/Shanghai".to_owned()),
        target: target.to_owned(),
        run: Some(EventRun {
            id: FireId::parse(ID).expect("valid"),
            fire: FireKey {
                due_ms: DUE_MS,
                trigger: Trigger::Schedule,
                number: 0,
            },
            attempts: 3,
            reason: Some(Reason::Http(500)),
        }),
        count: 1,
        consecutive_failures: 2,
        elapsed_ms: None,
        excerpt: excerpt.to_owned(),
        is_prominent: false,
        open_failures: 0,
    }
}

fn message(events: impl IntoIterator<Item = AlertEvent>) -> AlertMessage {
    let mut digest = EventDigest::default();
    for event in events {
        digest.merge(event.into());
    }
    AlertMessage {
        id: FireId::parse(ID).expect("valid"),
        namespace: "billing".to_owned(),
        rule: "failures".to_owned(),
        created_ms: DUE_MS,
        events: digest,
    }
}

#[test]
fn a_failure_names_the_task_its_local_time_the_reason_the_response_and_the_run() {
    let failed = message([failure(
        "clearing",
        "http://ledger:8080",
        "ledger is locked\r\nby job J-771\n",
    )]);
    let wanted = format!(
        "xcron: clearing failed\n\
         Due: 2027-01-05 01:00:00 +08:00 (Asia/Shanghai)\n\
         Reason: http_500, after 3 attempts\n\
         Consecutive failures: 2\n\
         Target: ledger:8080\n\
         | ledger is locked\n\
         | by job J-771\n\
         https://xcron.example/tasks/clearing/runs/{ID}?namespace=billing\n\
         Alert rule failures, namespace billing"
    );
    assert_eq!(render(&failed, ChannelKind::Slack, Some(DASHBOARD)).text, wanted);
}

#[test]
fn each_kind_of_event_has_its_title() {
    for (kind, count, title) in [
        (EventKind::Recovered, 1, "t recovered"),
        (EventKind::Skipped, 4, "t skipped 4 runs"),
        (EventKind::Late, 1, "t is 1m30s late"),
        (EventKind::RunningTooLong, 1, "t has been running for 1m30s"),
        (EventKind::NoSuccess, 1, "t has had no success for 1m30s"),
    ] {
        let event = AlertEvent {
            kind,
            count,
            elapsed_ms: Some(90_123),
            ..failure("t", "http://h", "")
        };
        assert_eq!(
            render(&message([event]), ChannelKind::Email, None).title,
            format!("xcron: {title}")
        );
    }
}

#[test]
fn a_digest_accounts_for_every_event_in_the_smallest_message() {
    let target = |number: usize| format!("http://host-{}", if number < 900 { 0 } else { number });
    let events = (0..1_000).map(|number| failure(&format!("t{number}"), &target(number), &"x".repeat(500)));
    let text = render(&message(events), ChannelKind::Wecom, Some(DASHBOARD)).text;
    for part in [
        "xcron: 1000 failed\n",
        "\n900 failed at host-0: http_500\n1 failed at host-900: http_500\n",
        "\n81 with other targets or reasons\n\nt0 failed\n",
        "/tasks/t0/runs/",
    ] {
        assert!(text.contains(part), "{part:?} in {text}");
    }
    let left = 1_000 - text.matches("\nDue: ").count();
    assert!(text.contains(&format!("Not shown: {left} more")), "{text}");
}

#[test]
fn a_webhook_gets_the_events_as_data() {
    let sent = notification(&message([failure("t", "http://h", "<b>\n\u{1b}")]), Some(DASHBOARD));
    let event = &serde_json::json!(sent)["events"][0];
    assert_eq!((&*sent.id, sent.totals["failed"], sent.counts[0].count), (ID, 1, 1));
    assert_eq!(
        [&event["reason"], &event["due_at"]],
        ["http_500", "2027-01-04T17:00:00.000Z"]
    );
    assert_eq!(event["excerpt"], "<b>\n\\u001b");
}

/// Pieces of mentions, markup, links, mail headers and terminal commands, and characters that grow when they are escaped.
fn hostile() -> impl Strategy<Value = String> {
    let piece = "<!channel>|<@U1>|@all|<at user_id=\"all\">|</at>|&lt;|&|\\[a\\]|\\(|https?:|/{1,3}|[wW]{3}|\\.|\r\nBcc: a|\n|\"|\\\\\
                 |[\\x00-\\x1f\\x7f-\\x9f]|[\u{202a}-\u{202e}\u{2028}\u{2066}]|料|😀|[a-z ]{0,9}";
    proptest::collection::vec(proptest::string::string_regex(piece).expect("valid"), 0..150)
        .prop_map(|all| all.concat())
}

fn hostile_message() -> impl Strategy<Value = AlertMessage> {
    let event = (hostile(), hostile(), hostile()).prop_map(|(task, target, excerpt)| {
        let task: String = task.chars().take(16).collect();
        failure(&task, &target, &excerpt)
    });
    let event = event.boxed();
    prop_oneof![1..2_usize, 2..25_usize]
        .prop_flat_map(move |count| proptest::collection::vec(event.clone(), count))
        .prop_map(message)
}

mod long {
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 48,
            rng_seed: RngSeed::Fixed(37),
            failure_persistence: None,
            max_shrink_iters: 0,
            ..ProptestConfig::default()
        })]

        #[test]
        fn users_text_stays_text_and_fits_every_service(message in hostile_message()) {
            let limits = [4_000, 9_000, 9_000, 2_048, 32 << 10, 32 << 10, 32 << 10, 4_000, 1_980];
            for ((_, kind), limit) in ChannelKind::ALL.into_iter().zip(limits) {
                let Rendered { title, text } = render(&message, kind, Some(DASHBOARD));
                prop_assert!(text.len() <= limit, "{kind}: {}", text.len());
                prop_assert!(!title.contains(is_control) && text.starts_with(&title), "{title:?}");
                prop_assert!(!text.contains(|c| is_control(c) && c != '\n'), "{text:?}");
                prop_assert!(!text.contains("\nBcc"), "{text}");
                prop_assert!(text.contains("\nhttps://xcron.example/tasks/"), "{text}");
                if kind == ChannelKind::Email {
                    continue;
                }
                let own_link = |line: &&str| line.starts_with("https://xcron.example/tasks/") && !line.contains([' ', '<', '@']);
                let rest = text.lines().filter(|line| !own_link(line)).collect::<Vec<_>>().join("\n").to_lowercase();
                for live in ["<", ">", "@", "://", "www.", "]("] {
                    prop_assert!(!rest.contains(live), "{kind}: {live} in {rest}");
                }
                prop_assert!(kind != ChannelKind::Slack || !rest.replace("&amp;", "").contains('&'), "{rest}");
            }
        }
    }
}

#[test]
fn users_text_cannot_leave_the_code_block_of_a_discord_message() {
    let failed = message([failure(
        "t",
        "http://h",
        "```\n@everyone <@1> [a](https://xcron.example)",
    )]);
    let body = discord_message(&failed, Some(DASHBOARD));
    let parts: Vec<&str> = body["content"].as_str().expect("a text").split("```").collect();

    assert_eq!(parts.len(), 3, "{parts:?}");
    assert!(!parts[1].contains(['`', '@', '<']), "{parts:?}");
    assert_eq!(parts[2], format!("\n{DASHBOARD}/tasks/t/runs/{ID}?namespace=billing"));
}

#[test]
fn a_long_summary_or_many_lines_stay_within_the_limits_of_discord_and_teams() {
    let mut notice = message([]);
    notice.set_notice(
        format!("xcron: t\n\nNew\n\n{}", format!("{}\n", "é".repeat(290)).repeat(6)),
        1,
    );
    let discord = discord_message(&notice, Some(DASHBOARD));
    assert!(discord["content"].as_str().expect("a text").len() <= 2_000);

    let short_lines = message((0..2).map(|number| failure(&format!("t{number}"), "http://h", &"\"\n".repeat(250))));
    let card = teams_message(&short_lines, Some(DASHBOARD)).to_string();
    assert!(card.len() < 14_000, "{} bytes, which double in UTF-16", card.len());
}
