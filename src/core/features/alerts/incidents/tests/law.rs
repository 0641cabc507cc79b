//! The chat's last word stays true, and all work has a chat. `tests/it/campaign/judge/chats.rs` checks that on random histories.

use super::*;
use crate::access::{Token, TokenDigest};
use crate::features::alerts::channel::{Channel, NotSent, Secret};
use crate::features::alerts::sending::{after_failure, message_to_send};
use xcron_types::tokens::Scope;

fn slack(url: &str) -> Channel {
    Channel {
        kind: ChannelKind::Slack,
        target: String::new(),
        url: Secret(url.to_owned()),
        secret: None,
        sign_with: None,
        mail: None,
    }
}

fn teams_orders() -> HealthFinding {
    let mut finding = orders(2);
    finding.namespace = Some("team".to_owned());
    finding
}

fn after_a_day_of_flapping() -> Chat {
    let mut chat = Chat::new();
    for _ in 0..24 {
        chat.pass(30, &[orders(1)]);
        chat.pass(30, &[]);
    }
    chat
}

#[test]
fn each_outage_of_a_day_is_reported() {
    let mut chat = Chat::new();
    for _ in 0..4 {
        chat.pass(30, &[orders(1)]);
        chat.pass(120, &[]);
    }
    assert_eq!(chat.minutes(), [0, 35, 150, 185, 300, 335, 450, 485]);
}

#[test]
fn a_flapping_target_is_called_unstable_and_not_over() {
    let chat = after_a_day_of_flapping();
    assert_eq!(chat.minutes(), [0, 35, 60, 100, 120, 180, 360, 1_080]);
    assert!(
        chat.notices[4..]
            .iter()
            .all(|(_, text)| text.starts_with("xcron: unstable"))
    );
}

#[test]
fn a_target_that_fails_other_work_each_time_is_called_unstable() {
    let mut chat = Chat::new();
    for _ in 0..2 {
        chat.pass(10, &[orders(1)]);
        chat.pass(20, &[]);
    }
    chat.pass(1, &[recurring("job")]);
    assert!(chat.title().starts_with("xcron: unstable"), "{}", chat.last());
}

#[test]
fn an_unstable_target_that_stays_down_is_reported() {
    let mut chat = after_a_day_of_flapping();
    chat.pass(66, &[orders(1)]);
    assert!(chat.last().contains("\nFailing for"), "{}", chat.last());
}

#[test]
fn a_failure_after_a_success_is_reported_beside_stuck_runs() {
    let mut chat = Chat::new();
    chat.pass(2, &[orders(3)]);
    chat.succeed();
    chat.pass(18, &[orders(3)]);
    assert!(chat.title().contains("runs succeed again"), "{}", chat.last());

    chat.pass(1, &[orders(4)]);
    assert_eq!(chat.minutes(), [0, 7, 20]);
}

#[test]
fn work_that_goes_away_without_a_success_is_not_called_one() {
    let mut chat = Chat::new();
    chat.pass(2, &[orders(3), recurring("job")]);
    chat.pass(18, &[recurring("job")]);
    assert!(chat.title().starts_with("xcron: job is overdue"), "{}", chat.last());
}

#[test]
fn jobs_that_join_a_known_outage_share_one_message_in_ten_minutes() {
    let mut chat = Chat::new();
    let mut findings: Vec<_> = (0..MANY_TROUBLES)
        .map(|number| recurring(&format!("old-{number}")))
        .collect();
    for number in 0..16 {
        findings.push(recurring(&format!("job-{number}")));
        chat.pass(2, &findings);
    }
    assert_eq!(chat.minutes(), [0, 10, 20, 30]);
    assert!(chat.last().contains("Open: 1 incident,"), "{}", chat.last());
}

#[test]
fn a_failing_job_does_not_hide_another_at_a_target_that_works() {
    let mut chat = Chat::new();
    chat.pass(30, &[recurring("a")]);
    chat.succeed();
    chat.pass(1, &[recurring("a"), recurring("b")]);
    assert_eq!(chat.minutes(), [0, 30]);
}

#[test]
fn incidents_share_one_schedule_of_reminders() {
    let mut elsewhere = orders(1);
    elsewhere.target = Some("http://ledger".to_owned());

    let mut chat = Chat::new();
    chat.pass(20 * HOUR, &[orders(1)]);
    chat.pass(30 * HOUR, &[orders(1), elsewhere]);
    assert_eq!(chat.minutes(), [0, 1, 4, 16, 20, 44].map(|hours| hours * HOUR));
}

#[test]
fn a_node_that_dies_after_another_has_returned_is_reported() {
    let mut chat = Chat::new();
    for dead in [2, 1, 2] {
        chat.pass(15, &vec![dead_node(); dead]);
    }
    assert_eq!(chat.minutes(), [10, 40]);
}

#[test]
fn a_new_room_hears_of_an_open_incident() {
    let mut chat = Chat::new();
    for room in ["old", "new"] {
        chat.directory.channels.insert("default/chat".to_owned(), slack(room));
        chat.pass(20, &[orders(1)]);
    }
    assert_eq!(chat.minutes(), [0, 20]);
}

/// The minutes of the notices in a day during which no attempt to send one is confirmed.
fn notices_without_confirmation(cause: &str) -> Vec<u64> {
    let mut chat = Chat::new();
    for _ in 0..24 * HOUR {
        let before = chat.notices.len();
        chat.pass(1, &[orders(1)]);
        for _attempt in 0..2 * (chat.notices.len() - before) {
            let error = NotSent::unconfirmed(cause);
            let (failure, ending) = after_failure(&chat.mailbox, &slack(""), error, chat.now_ms());
            chat.mailbox.failure = ending.map_or(Some(failure), |ending| ending.failure().cloned());
        }
    }
    chat.minutes()
}

#[test]
fn a_notice_is_repeated_while_its_chat_hangs() {
    let mut minutes = notices_without_confirmation("timeout");
    minutes.push(24 * HOUR);
    assert!(minutes.windows(2).all(|pair| pair[1] - pair[0] <= 10), "{minutes:?}");
}

#[test]
fn repeats_become_rare_if_a_chat_replies_in_an_unknown_format() {
    let minutes = notices_without_confirmation("not a reply of slack: HTTP 200");
    assert!((8..=14).contains(&minutes.len()), "{minutes:?}");
}

#[test]
fn a_delayed_notice_says_how_old_it_is() {
    let mut chat = Chat::new();
    chat.pass(12, &[orders(1)]);
    chat.mailbox.message = Some(chat.message());
    chat.mailbox.failure = Some(after_failure(&chat.mailbox, &slack(""), NotSent::transient("500"), 0).0);

    let message = message_to_send(&chat.mailbox, &slack(""), chat.now_ms()).expect("a message");
    assert!(
        render(&message, ChannelKind::Slack, None)
            .title
            .ends_with("(as of 12m ago)")
    );
}

#[test]
fn the_operator_follows_a_teams_work_only_while_its_chat_is_dead() {
    let mut chat = Chat::new();
    let rule = chat.rule().clone();
    chat.directory.rules.insert("team/all".to_owned(), rule);
    chat.pass(HOUR, &[teams_orders()]);

    let mut dead = HealthFinding::new(FindingKind::Channel, Some("team"), "Channel chat is failing");
    dead.name = Some("chat".to_owned());
    dead.since = Some(Timestamp::from_millis(chat.now_ms()));
    chat.pass(6, &[teams_orders(), dead]);
    assert_eq!(chat.minutes(), [HOUR + 1]);
    assert!(chat.last().ends_with("xcron task retry --all --namespace=team"));

    chat.pass(6, &[teams_orders()]);
    assert_eq!(
        chat.title(),
        "xcron: no longer followed: runs at shop in namespace team"
    );
}

#[test]
fn a_rule_that_a_team_may_have_written_names_no_other_namespace() {
    let token = Token {
        digest: TokenDigest::of(""),
        scope: Scope::Operate,
        namespace: Some("default".to_owned()),
        created_ms: 0,
        expire_ms: None,
    };
    let mut chat = Chat::new();
    chat.directory.tokens.insert("t".to_owned(), token);
    chat.pass(1, &[teams_orders()]);
    assert!(
        chat.last().contains("--cluster") && !chat.last().contains("shop"),
        "{}",
        chat.last()
    );

    chat.rule().cluster = Some(true);
    chat.pass(1, &[teams_orders()]);
    assert!(chat.last().contains("shop in namespace team"), "{}", chat.last());
    assert!(!chat.is_last_notice_for_team);
}
