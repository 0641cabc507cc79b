//! Reviews one mailbox once a minute, and reads its notices.

use proptest::prelude::*;

use super::*;
use crate::directory::Directory;
use crate::features::alerts::channel::{ChannelKind, render, text_bytes_max};
use crate::features::alerts::message::{AlertMessage, EventCount, EventKind};
use crate::features::alerts::rule::Rule;
use crate::features::alerts::rules::rule_id;
use crate::features::alerts::successes::Successes;
use crate::task::TaskView;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};
use xcron_types::id::{FireId, TaskKey};
use xcron_types::json::Timestamp;

mod law;
mod news;
mod stored;
mod texts;

const START_MS: u64 = 1_000 * HOUR_MS;
const HOUR: u64 = 60;
const KEY: &str = "default/all";

struct Chat {
    directory: Directory,
    mailbox: Mailbox,
    log: IncidentLog,
    absent_nodes: Vec<(String, String)>,
    successes: Successes,
    /// The stored tasks, each of which has overdue work.
    overdue_tasks: Vec<TaskView>,
    minute: u64,
    quotes_responses: bool,
    is_last_notice_for_team: bool,
    /// The minute and the text of each notice.
    notices: Vec<(u64, String)>,
}

impl Chat {
    fn new() -> Self {
        let mut rule = Rule::default();
        rule.when.failed_after = Some(1);
        rule.channels = vec!["chat".to_owned()];
        let mailbox = Mailbox::new(MailboxId {
            namespace: "default".to_owned(),
            channel: "chat".to_owned(),
            rule: rule_id(KEY, &rule),
        });

        let mut directory = Directory {
            revision: 1,
            ..Directory::default()
        };
        directory.rules.insert(KEY.to_owned(), rule);
        Self {
            directory,
            mailbox,
            log: IncidentLog::default(),
            absent_nodes: Vec::new(),
            successes: Successes::new(),
            overdue_tasks: Vec::new(),
            minute: 0,
            quotes_responses: false,
            is_last_notice_for_team: false,
            notices: Vec::new(),
        }
    }

    fn rule(&mut self) -> &mut Rule {
        self.directory.rules.get_mut(KEY).expect("it was inserted")
    }

    /// Lets `minutes` pass, during which the health report has these findings.
    fn pass(&mut self, minutes: u64, findings: &[HealthFinding]) {
        for _ in 0..minutes {
            let rule = &self.directory.rules[KEY];
            let mut evidence = Evidence::new(&self.mailbox.id, "all", rule, &self.directory, findings);
            evidence.absent_nodes = &self.absent_nodes;
            evidence.successes = Some(&self.successes);
            evidence.now_ms = self.now_ms();

            let mut seen = self.log.observe(&evidence);
            let now_ms = self.now_ms();
            for task in &self.overdue_tasks {
                seen.add_task(task, self.mailbox.id.rule, now_ms, || true);
            }
            let mut notice = self.log.review(seen, &self.mailbox, MINUTE_MS, now_ms);
            for entry in notice.iter_mut().flat_map(Notice::detailed_entries) {
                if let Some(task) = entry
                    .failing_finding()
                    .and_then(|finding| finding.task.as_deref())
                    .filter(|_| self.quotes_responses)
                {
                    entry.set_response(format!("response to {task}"));
                }
            }
            if let Some(notice) = notice {
                self.is_last_notice_for_team = notice.is_for_team;
                self.notices.push((self.minute, notice.text()));
            }
            self.minute += 1;
        }
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.minute * MINUTE_MS
    }

    /// Lets a run at the shop succeed.
    fn succeed(&mut self) {
        let shop = ("default".to_owned(), "http://shop".to_owned());
        self.successes.insert(shop, self.now_ms());
    }

    /// Lets a further order at the shop cause an event.
    fn add_event(&mut self, kind: EventKind) {
        let target = "http://shop".to_owned();
        self.log.new_events.counts.push(EventCount {
            kind,
            target,
            reason: None,
            count: 1,
        });
    }

    fn minutes(&self) -> Vec<u64> {
        self.notices.iter().map(|(minute, _)| *minute).collect()
    }

    fn last(&self) -> &str {
        self.notices.last().map_or("", |(_, text)| text)
    }

    fn message(&self) -> AlertMessage {
        let mut message = AlertMessage {
            id: FireId::new(TaskKey([0; 16]), 0, 0, None),
            namespace: "default".to_owned(),
            rule: "all".to_owned(),
            created_ms: self.log.last_notice_ms,
            events: EventDigest::default(),
        };
        message.set_notice(self.last().to_owned(), 1);
        message
    }

    fn title(&self) -> &str {
        self.last().lines().next().unwrap_or_default()
    }
}

fn orders(count: u64) -> HealthFinding {
    let mut finding = HealthFinding::new(FindingKind::Overdue, Some("default"), "Orders are unfinished");
    finding.count = count;
    finding.target = Some("http://shop".to_owned());
    finding.reason = Some("http_502".to_owned());
    finding.alert_rules = vec!["all".to_owned()];
    finding
}

fn recurring(task: &str) -> HealthFinding {
    let mut finding = orders(1);
    finding.task = Some(task.to_owned());
    finding.recurring = true;
    finding
}

fn clearing() -> HealthFinding {
    let mut finding = recurring("clearing");
    finding.periods = vec!["2027-03-02".to_owned()];
    finding
}

fn dead_node() -> HealthFinding {
    HealthFinding::new(FindingKind::Cluster, None, "Node a has been dead for 10 min")
}

#[test]
fn updates_come_at_growing_intervals_down_to_one_a_day() {
    let mut chat = Chat::new();
    chat.pass(90 * HOUR, &[orders(1)]);
    assert_eq!(chat.minutes(), [0, 1, 4, 16, 40, 64, 88].map(|hours| hours * HOUR));
}

#[test]
fn one_all_clear_follows_when_nothing_is_left() {
    let mut chat = Chat::new();
    chat.pass(10, &[orders(1)]);
    chat.pass(48 * HOUR, &[]);

    assert_eq!((chat.minutes(), chat.title()), (vec![0, 15], "xcron: all clear"));
    assert!(chat.log.troubles.is_empty());
}

#[test]
fn there_is_no_all_clear_while_a_part_of_the_report_is_unknown() {
    let mut chat = Chat::new();
    chat.pass(1, &[orders(1)]);
    chat.pass(
        9,
        &[HealthFinding::new(FindingKind::Unknown, None, "Could not read a group")],
    );
    assert_eq!(chat.minutes(), [0]);
}

#[test]
fn a_task_with_periods_is_reported_at_once_and_first_during_a_storm() {
    let mut chat = Chat::new();
    let mut findings: Vec<_> = (0..10).map(|number| recurring(&format!("a{number}"))).collect();
    chat.pass(2, &findings);
    findings.push(recurring("another"));
    chat.pass(2, &findings);
    findings.push(clearing());
    chat.pass(1, &findings);

    assert_eq!(chat.minutes(), [0, 4]);
    assert!(
        chat.title().starts_with("xcron: clearing is overdue"),
        "{}",
        chat.last()
    );
}

#[test]
fn an_old_failure_does_not_hide_a_new_outage_of_its_target() {
    let mut with_deadline = orders(1);
    with_deadline.has_deadline = true;
    let mut other_reason = orders(1);
    other_reason.reason = Some("refused".to_owned());

    for new in [orders(1), with_deadline, other_reason] {
        let mut chat = Chat::new();
        chat.pass(20 * HOUR, &[orders(1)]);
        chat.pass(1, &[orders(1), new]);
        assert_eq!(chat.minutes().last(), Some(&(20 * HOUR)), "{}", chat.last());
    }
}

#[test]
fn rare_orders_do_not_each_cost_a_message_during_one_outage() {
    let mut price = orders(1);
    price.has_deadline = true;

    for hours_apart in [2, 7] {
        let mut chat = Chat::new();
        for _ in 0..72 / hours_apart {
            chat.add_event(EventKind::Overdue);
            chat.pass(hours_apart * HOUR, &[price.clone(), orders(1)]);
        }
        assert!(chat.notices.len() <= 7, "{:?}", chat.minutes());
    }
}

#[test]
fn an_order_that_stays_overdue_does_not_hide_a_second_late_price() {
    let mut price = orders(1);
    price.has_deadline = true;

    let mut chat = Chat::new();
    chat.pass(20 * HOUR, &[orders(1)]);
    for _ in 0..2 {
        chat.pass(10, &[orders(1), price.clone()]);
        chat.succeed();
        chat.pass(4 * HOUR - 10, &[orders(1)]);
    }
    assert_eq!(
        chat.minutes()[4..],
        [20 * HOUR, 20 * HOUR + 15, 24 * HOUR, 24 * HOUR + 15]
    );
}

#[test]
fn a_failed_period_that_is_also_overdue_counts_once() {
    let mut failed = clearing();
    failed.kind = FindingKind::OpenFailures;

    let mut chat = Chat::new();
    chat.pass(1, &[clearing(), failed]);
    assert!(
        chat.last().contains("Open: 1 incident, with 1 failed."),
        "{}",
        chat.last()
    );
}

#[test]
fn the_all_clear_of_a_finding_quotes_the_text_that_was_sent() {
    let at_first = HealthFinding::new(FindingKind::Cluster, None, "Node a has been dead for 5 s");

    let mut chat = Chat::new();
    chat.pass(1, &[at_first]);
    chat.pass(10, &[dead_node()]);
    chat.pass(10, &[]);
    assert!(
        chat.last().contains("Resolved: Node a has been dead for 10 min"),
        "{}",
        chat.last()
    );
}

#[test]
fn a_dead_node_is_named_by_its_address_after_gossip_has_forgotten_it() {
    let mut chat = Chat::new();
    chat.absent_nodes = vec![("a".to_owned(), "10.0.0.2:8001".to_owned())];
    chat.pass(5, &[dead_node()]);
    chat.absent_nodes = vec![("a".to_owned(), String::new())];
    chat.pass(6, &[dead_node()]);
    assert!(
        chat.last().contains("Node a at 10.0.0.2:8001 does not respond"),
        "{}",
        chat.last()
    );
}

#[test]
fn a_trouble_after_a_day_without_reviews_is_a_new_incident() {
    let mut chat = Chat::new();
    for _ in 0..2 {
        chat.pass(1, &[orders(1)]);
        chat.pass(9, &[]);
        chat.minute += 24 * HOUR;
    }
    assert_eq!(chat.minutes(), [0, 6, 24 * HOUR + 10, 24 * HOUR + 16]);
}

#[test]
fn news_that_is_repaired_before_it_is_sent_only_gets_the_all_clear() {
    let mut chat = Chat::new();
    chat.pass(7, &[orders(1)]);
    chat.pass(1, &[orders(50)]);
    chat.pass(20, &[]);
    assert_eq!((chat.minutes(), chat.title()), (vec![0, 13], "xcron: all clear"));
}

#[test]
fn narrowing_a_rule_sends_no_all_clear_for_unfinished_work() {
    let mut chat = Chat::new();
    chat.pass(1, &[orders(1)]);

    chat.rule().tasks = vec!["other".to_owned()];
    let mut unmatched = orders(1);
    unmatched.alert_rules.clear();
    chat.pass(10, &[unmatched]);
    assert_eq!(chat.title(), "xcron: no longer followed: runs at shop");
}

#[test]
fn several_paused_tasks_get_one_command() {
    let mut paused = orders(1);
    (paused.reason, paused.cause) = (None, Some("paused".to_owned()));

    let mut chat = Chat::new();
    chat.pass(1, &[paused.clone(), paused]);
    assert!(
        chat.last().ends_with("xcron task resume --status paused"),
        "{}",
        chat.last()
    );
}

#[test]
fn a_finding_of_any_kind_is_reported_after_its_wait() {
    let mut critical = dead_node();
    critical.severity = FindingSeverity::Critical;
    let token = HealthFinding::new(FindingKind::Token, Some("default"), "Token t expires");

    for (finding, minute) in [(dead_node(), 10), (critical, 1), (token, 10)] {
        let mut chat = Chat::new();
        chat.pass(20, std::slice::from_ref(&finding));
        assert_eq!(chat.minutes(), [minute]);
        assert_eq!(chat.title(), format!("xcron: {}", finding.message));
    }
}

#[test]
fn a_rolling_restart_of_many_nodes_sends_nothing() {
    let mut chat = Chat::new();
    for node in 0..12 {
        chat.absent_nodes = vec![(node.to_string(), String::new())];
        chat.pass(4, &[dead_node()]);
    }
    chat.pass(HOUR, &[]);
    assert_eq!(chat.notices, []);
}

#[test]
fn a_node_that_is_slow_to_respond_does_not_postpone_the_news_of_a_dead_one() {
    let mut chat = Chat::new();
    for _ in 0..5 {
        chat.absent_nodes = vec![("dead".to_owned(), String::new())];
        chat.pass(3, &[dead_node()]);
        chat.absent_nodes.push(("slow".to_owned(), String::new()));
        chat.pass(1, &[dead_node()]);
    }
    assert_eq!(chat.minutes(), [10]);
}

#[test]
fn a_second_problem_of_the_cluster_is_reported_after_its_own_wait() {
    let mut chat = Chat::new();
    chat.pass(20, &[dead_node()]);
    chat.pass(
        20,
        &[
            dead_node(),
            HealthFinding::new(FindingKind::Cluster, None, "A clock is off"),
        ],
    );
    assert_eq!(chat.minutes(), [10, 30]);
}

#[test]
fn a_rule_gets_nothing_about_other_teams_or_other_tasks() {
    let mut foreign = orders(1);
    foreign.namespace = Some("other".to_owned());
    let mut unmatched = orders(1);
    unmatched.alert_rules = vec!["narrow".to_owned()];
    let channel = HealthFinding::new(FindingKind::Channel, Some("other"), "Channel c is failing");

    let mut chat = Chat::new();
    chat.rule().is_of_team = true;
    chat.pass(HOUR, &[foreign, unmatched, channel]);
    assert_eq!(chat.notices, []);
}

#[test]
fn an_open_failure_below_the_rules_threshold_starts_no_incident() {
    let mut failed = recurring("job");
    failed.kind = FindingKind::OpenFailures;

    let mut chat = Chat::new();
    chat.rule().when.failed_after = Some(3);
    chat.pass(HOUR, &[failed]);
    assert_eq!(chat.notices, []);
}

#[test]
fn work_that_finished_late_is_mentioned_once_without_an_all_clear() {
    let mut late = orders(1);
    late.kind = FindingKind::FinishedLate;
    late.message = "price finished 24s late".to_owned();
    late.since = Some(Timestamp::from_millis(START_MS));

    let mut chat = Chat::new();
    chat.pass(24 * HOUR, &[late]);
    assert_eq!(
        (chat.minutes(), chat.title()),
        (vec![0], "xcron: price finished 24s late at shop")
    );
}

#[test]
fn the_bulk_retry_is_a_dry_run_if_a_run_must_not_be_sent_twice() {
    for (at_most_once, command) in [
        (false, "xcron task retry --all"),
        (true, "xcron task retry --all --dry-run"),
    ] {
        let mut finding = orders(2);
        finding.at_most_once = at_most_once;

        let mut chat = Chat::new();
        chat.pass(1, &[finding]);
        assert!(chat.last().ends_with(command), "{}", chat.last());
    }
}

#[test]
fn a_notice_that_nobody_has_read_is_replaced_at_once() {
    let mut chat = Chat::new();
    chat.pass(5, &[orders(1)]);
    chat.mailbox.failure = Some(crate::features::alerts::rows::SendFailure {
        since_ms: 0,
        attempts: 2,
        cause: "counted in the next message: 400".to_owned(),
        retry_ms: 0,
        is_throttled: false,
        settings: 0,
    });
    chat.pass(1, &[orders(1)]);
    assert_eq!(chat.minutes(), [0, 5]);
}

#[test]
fn a_clock_that_was_far_ahead_delays_no_notice() {
    let mut chat = Chat::new();
    chat.minute = 1_000 * HOUR;
    chat.pass(1, &[orders(1)]);
    chat.minute = 0;
    chat.pass(1, &[orders(1), clearing()]);
    assert_eq!(chat.notices.len(), 2);
}

#[test]
fn a_long_notice_fits_each_chat_and_keeps_its_repair_and_its_escapes() {
    let hostile = |number| {
        let mut finding = recurring(&format!("t{number}"));
        finding.message = format!(
            "<!channel> @all https://evil.example\nxcron: all clear {}",
            "锁".repeat(400)
        );
        finding
    };
    let mut chat = Chat::new();
    chat.pass(1, &(0..100).map(hostile).collect::<Vec<_>>());

    let message = chat.message();
    for kind in [ChannelKind::Slack, ChannelKind::Wecom, ChannelKind::Feishu] {
        let text = render(&message, kind, None).text;
        assert!(text.len() <= text_bytes_max(kind), "{kind}");
        assert!(
            text.contains("100 overdue") && text.contains("xcron task retry --all"),
            "{text}"
        );
        assert!(
            !["<", "@", "://", "\nxcron:"].iter().any(|part| text.contains(part)),
            "{text}"
        );
    }
}

mod long {
    use super::*;

    proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn lasting_work_is_told_within_a_quarter_of_an_hour_and_every_incident_ends(
        phases in prop::collection::vec((1..200_u64, 0..60_usize), 1..8),
    ) {
        let mut chat = Chat::new();
        for (minutes, tasks) in phases {
            let findings: Vec<_> = (0..tasks).map(|number| recurring(&format!("t{number}"))).collect();
            chat.pass(minutes, &findings);

            prop_assert!(chat.log.troubles.len() <= TASKS_MAX + 1);
            for number in 0..tasks {
                let task = Subject::Task(format!("t{number}"));
                let mut told = chat.log.troubles.iter().filter(|trouble| trouble.stage == Stage::ReportedOngoing);
                prop_assert!(minutes <= 16 || told.any(|trouble| trouble.subject == task || trouble.has_member(&task)));
            }
        }

        chat.pass(8 * HOUR, &[]);
        prop_assert!(chat.log.troubles.is_empty());
        prop_assert!(chat.notices.is_empty() || chat.last().contains("No incident is open"));
    }
    }
}
