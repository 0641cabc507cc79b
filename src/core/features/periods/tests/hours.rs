//! Periods that are hours, on one group in memory.

use serde_json::{Value, json};

use super::hex;
use crate::apply::View;
use crate::apply::testing::MemoryGroup;
use crate::features::periods::coarse::coarsened;
use crate::features::periods::dates::period_of_run;
use crate::features::periods::due::open_due;
use crate::features::periods::form::{exported_ledger, read_ledger};
use crate::features::periods::ledger::RestoredLedgers;
use crate::features::periods::needs::{ParentAnswers, ParentQuery, judge};
use crate::features::periods::request::to_backfill;
use crate::form::read;
use crate::history::begin_current_rules;
use crate::intent::{Condition, Decision, Intent, Moment, Rejection, Request, Undecided};
use crate::op::{AttemptResult, FireRef, Op, RecordAttempt, Reply, Skipped};
use crate::reason::Reason;
use crate::stored::{decode_state, encode_state};
use crate::task::{FireKey, LiveFire, Outcome, TaskView};
use xcron_types::id::TaskId;
use xcron_types::instant::instant_ms;
use xcron_types::ledgers::LedgerContent;
use xcron_types::v1::PeriodUnit;

pub(super) const HOUR_MS: u64 = 3_600_000;
const BERLIN: &str = "Europe/Berlin";

pub(super) fn ms(time: &str) -> u64 {
    instant_ms(time).expect("an instant")
}

fn id(task: &str) -> TaskId {
    TaskId::parse(task).expect("an id")
}

/// A run that has succeeded, as its receiver saw it.
#[derive(Debug)]
pub(super) struct Done {
    pub(super) task: String,
    pub(super) id: String,
    pub(super) label: String,
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
    pub(super) at_ms: u64,
    /// The number of runs that succeeded before this one.
    pub(super) position: usize,
}

/// A group, with the work of its leader.
pub(super) struct Cluster {
    group: MemoryGroup,
    pub(super) now_ms: u64,
    pub(super) done: Vec<Done>,
    request_count: u128,
}

impl Cluster {
    pub(super) fn at(now: &str) -> Self {
        let mut group = MemoryGroup::default();
        group.apply(begin_current_rules());
        Self {
            group,
            now_ms: ms(now),
            done: Vec::new(),
            request_count: 0,
        }
    }

    pub(super) fn write(&mut self, task: &str, intent: Intent) -> Result<(), Rejection> {
        self.request_count += 1;
        let request = Request {
            id: id(task),
            key: self.request_count,
            received_ms: self.now_ms,
            intent,
        };
        let moment = Moment {
            now_ms: self.now_ms,
            retention_ms: 1,
        };

        // The leader may have to bring the ledger up to date first.
        for _ in 0..5 {
            let op = match self.group.decide(&request, moment) {
                Ok(Decision::Propose(op, _)) => op,
                Ok(Decision::Already(_)) => return Ok(()),
                Err(Undecided::Rejected(rejection)) => return Err(rejection),
                Err(other) => panic!("{other:?}"),
            };
            if self.group.apply(op) == Reply::Done {
                return Ok(());
            }
        }
        panic!("{request:?} is never applied")
    }

    fn try_create(&mut self, task: &str, mut definition: Value) -> Result<(), Rejection> {
        definition["callback"] = json!({"url": "http://x/"});
        let definition = read::whole(definition.to_string().as_bytes(), "default", self.now_ms).expect("valid");
        self.write(task, Intent::Create(definition))
    }

    /// Creates a task that is due at the end of each of its periods.
    pub(super) fn create(&mut self, task: &str, unit: &str, zone: &str, parent: Option<&str>) {
        let cron = if unit == "hour" { "0 * * * *" } else { "0 0 * * *" };
        let mut definition = json!({"schedule": {"cron": cron, "timezone": zone}, "period": {"unit": unit}});
        if let Some(parent) = parent {
            definition["needs"] = json!({"tasks": [parent]});
        }
        self.try_create(task, definition).expect("created");
    }

    fn try_patch(&mut self, task: &str, patch: &Value) -> Result<(), Rejection> {
        self.write(task, Intent::Patch(patch.to_string(), Condition::None))
    }

    pub(super) fn patch(&mut self, task: &str, patch: &Value) {
        self.try_patch(task, patch).expect("patched");
    }

    pub(super) fn view(&self, task: &str) -> TaskView {
        let key = id(task).key();
        let Ok(task) = self.group.task(key);
        TaskView {
            task: task.expect("a task"),
            state: self.group.state_of(key),
        }
    }

    /// Does all that the task can do now. With `has_failure`, the first run fails.
    pub(super) fn work(&mut self, task: &str, mut has_failure: bool) {
        let mut view = self.view(task);
        while let Some(op) = open_due(&view.task, &view.state, RestoredLedgers::default(), self.now_ms) {
            self.group.apply(op);
            view.state = self.group.state_of(view.task.id.key());
        }

        loop {
            let state = &view.state;
            let is_due = |run: &&LiveFire| run.at_ms() <= self.now_ms && !state.is_held(run);

            let op = if let Some(run) = state.live.iter().find(is_due) {
                self.attempt(&view, run.fire, std::mem::take(&mut has_failure))
            } else if let Some(op) = self.check_parents(&view) {
                op
            } else {
                return;
            };

            self.group.apply(op);
            view.state = self.group.state_of(view.task.id.key());
        }
    }

    fn work_at(&mut self, now: &str, tasks: &[&str]) {
        self.now_ms = ms(now);
        for task in tasks {
            self.work(task, false);
        }
    }

    fn questions_of(&self, child: &TaskView) -> Vec<ParentQuery> {
        let check = judge(&child.task, &child.state, &ParentAnswers::new(), 0, self.now_ms);
        Vec::from_iter(check.unanswered)
    }

    fn check_parents(&self, child: &TaskView) -> Option<Op<'static>> {
        let questions = self.questions_of(child);
        let parent = questions.first()?.parent;
        let Ok(parent_task) = self.group.task(parent);
        let parent_state = self.group.state_of(parent);

        let mut answers = ParentAnswers::new();
        for question in questions {
            let answer = question.answer(parent_task.as_ref().map(|task| (task, &parent_state)));
            answers.insert(question, answer);
        }
        judge(&child.task, &child.state, &answers, 0, self.now_ms).op
    }

    fn attempt(&mut self, TaskView { task, state }: &TaskView, fire: FireKey, fails: bool) -> Op<'static> {
        let period = period_of_run(task, state, fire).expect("a period");
        if !fails {
            self.done.push(Done {
                task: task.id.id().to_owned(),
                id: fire.id(task.id.key(), state.revision).to_string(),
                label: period.run.label(),
                start_ms: period.span_ms.0,
                end_ms: period.end_ms(),
                at_ms: self.now_ms,
                position: self.done.len(),
            });
        }

        Op::RecordAttempt(RecordAttempt {
            of: FireRef {
                key: task.id.key(),
                generation: self.group.group.generation,
                revision: state.revision,
                fire,
                expected_ms: fire.due_ms,
                skipped: Skipped::default(),
                next_due_ms: None,
            },
            attempt: 1,
            result: if fails {
                AttemptResult::Failed
            } else {
                AttemptResult::Delivered
            },
            reason: Reason::Http(if fails { 500 } else { 200 }),
            is_sent: true,
            at_ms: self.now_ms,
            took_ms: None,
            expire_ms: self.now_ms,
        })
    }

    fn labels(&self, task: &str) -> Vec<&str> {
        let runs = self.done.iter().filter(|run| run.task == task);
        runs.map(|run| run.label.as_str()).collect()
    }
}

#[test]
fn the_bytes_of_an_hour_and_of_its_questions_are_frozen() {
    let mut cluster = Cluster::at("2027-03-02T00:30:00Z");
    cluster.create("load", "hour", BERLIN, None);
    cluster.create("sum", "hour", BERLIN, Some("load"));
    cluster.create("report", "day", BERLIN, Some("load"));
    cluster.work_at("2027-03-02T23:00:00Z", &["sum", "report"]);
    let [of_hour, of_day] = ["sum", "report"].map(|task| cluster.questions_of(&cluster.view(task)).remove(0));
    cluster.work("load", false);

    let bytes = [
        cluster.done[0].id.clone(),
        hex(&cluster.view("load").task.definition.period),
        hex(&of_hour),
        hex(&of_day.dates_only()),
    ];
    assert_eq!(
        bytes,
        [
            "43572b468e5c223b4bf7501a24b4d0bb",
            "01040100e805000080dddb010104e8ca1ee8ca1e0000000000000000000000",
            "0cf67fc72b3c86c7a454f6d86b43ed249ec6029ec60280c8a59cc03480a5819ec03401",
            "010cf67fc72b3c86c7a454f6d86b43ed249ec602a0c602"
        ]
    );
}

#[test]
fn a_day_waits_for_its_own_hours_of_a_parent_in_another_zone() {
    let mut cluster = Cluster::at("2027-03-01T17:00:00Z");
    cluster.create("load", "hour", "UTC", None);
    cluster.create("report", "day", "Asia/Kolkata", Some("load"));

    // 1 March ends at 18:30 UTC.
    cluster.work_at("2027-03-01T18:59:00Z", &["load", "report"]);
    assert!(cluster.labels("report").is_empty());
    cluster.work_at("2027-03-01T19:00:00Z", &["load", "report"]);
    assert_eq!(cluster.labels("report"), ["2027-03-01"]);
}

#[test]
fn an_hour_waits_for_the_day_of_its_parent() {
    let mut cluster = Cluster::at("2027-03-01T21:30:00Z");
    cluster.create("rates", "day", BERLIN, None);
    cluster.create("sum", "hour", "UTC", Some("rates"));

    cluster.work_at("2027-03-02T05:00:00Z", &["rates", "sum"]);
    assert_eq!(cluster.labels("sum"), ["2027-03-01T21Z", "2027-03-01T22Z"]);
}

#[test]
fn a_question_without_times_waits_for_the_hours_of_every_zone() {
    let mut cluster = Cluster::at("2027-03-01T17:00:00Z");
    cluster.create("load", "hour", "UTC", None);
    cluster.create("report", "day", "Pacific/Honolulu", Some("load"));
    cluster.work_at("2027-03-02T09:00:00Z", &["load"]);
    cluster.work_at("2027-03-02T10:00:00Z", &["report"]);

    let question = cluster.questions_of(&cluster.view("report")).remove(0);
    let without_times = question.dates_only().expect("it asks about a day").in_any_zone();
    let parent = cluster.view("load");
    let unmet = without_times.answer(Some((&parent.task, &parent.state)));
    assert_eq!(unmet.and_then(|unmet| unmet.period).as_deref(), Some("2027-03-02T09Z"));
}

#[test]
fn hours_are_caught_up_after_an_outage_of_31_days() {
    let mut cluster = Cluster::at("2027-01-01T00:30:00Z");
    cluster.create("load", "hour", "UTC", None);
    cluster.work_at("2027-02-01T00:30:00Z", &["load"]);
    assert_eq!(cluster.done.len(), 744);
}

/// An hourly task whose backup of 1 January is restored 59 days, or 1,416 hours, later.
fn restored_long_after_the_backup() -> Cluster {
    let mut cluster = Cluster::at("2027-01-01T00:30:00Z");
    cluster.create("load", "hour", "UTC", None);
    cluster.now_ms = ms("2027-03-01T00:30:00Z");

    let TaskView { task, state } = cluster.view("load");
    let restored = RestoredLedgers { epoch: 1, at_ms: None };
    let put_in_doubt = open_due(&task, &state, restored, cluster.now_ms).expect("an operation");
    cluster.group.apply(put_in_doubt);
    cluster
}

#[test]
fn every_hour_since_an_old_backup_is_in_doubt() {
    let state = restored_long_after_the_backup().view("load").state;
    let stored = decode_state(&encode_state(&state)).expect("it decodes");

    let ledger = stored.ledger.expect("a ledger");
    assert_eq!(ledger.open().filter(Outcome::is_in_doubt).count(), 1_416);
}

#[test]
fn a_backfill_repeats_no_hour_since_an_old_backup() {
    let TaskView { task, state } = restored_long_after_the_backup().view("load");
    assert_eq!(to_backfill(&task, &state, 0..u64::MAX), Ok(Vec::new()));
}

#[test]
fn later_hours_run_while_those_since_an_old_backup_are_in_doubt() {
    let mut cluster = restored_long_after_the_backup();
    cluster.work_at("2027-03-01T02:30:00Z", &["load"]);
    assert_eq!(cluster.done.len(), 2);
}

#[test]
fn a_daily_task_cannot_become_hourly() {
    let mut cluster = Cluster::at("2027-01-01T00:30:00Z");
    cluster.create("load", "day", BERLIN, None);
    let result = cluster.try_patch("load", &json!({"period": {"unit": "hour"}}));
    assert!(matches!(result, Err(Rejection::PeriodConflict(_))), "{result:?}");
}

#[test]
fn the_first_hour_is_at_most_a_year_back() {
    let mut cluster = Cluster::at("2027-01-01T00:30:00Z");
    let from = |first: &str| json!({"schedule": {"cron": "0 * * * *"}, "period": {"unit": "hour", "first": first}});
    assert!(cluster.try_create("old", from("2025-12-01T00Z")).is_err());
    assert_eq!(cluster.try_create("recent", from("2026-01-01T00Z")), Ok(()));
}

#[test]
fn an_export_with_twenty_years_of_hours_is_read() {
    let mut cluster = Cluster::at("2027-01-01T00:30:00Z");
    cluster.create("load", "hour", "UTC", None);
    let view = cluster.view("load");

    let mut export = exported_ledger(&view.task, &view.state).expect("a ledger");
    export.first = "2007-01-01T00Z".to_owned();
    export.states = "s".repeat(7_305 * 24);
    read_ledger(&LedgerContent::new(PeriodUnit::Hour, export), cluster.now_ms).expect("valid");
}

#[test]
fn an_hourly_schedule_that_became_daily_is_reported() {
    let mut cluster = Cluster::at("2027-01-01T00:30:00Z");
    cluster.create("load", "hour", "UTC", None);
    for _ in 0..4 {
        cluster.now_ms += HOUR_MS;
        cluster.work("load", false);
    }

    cluster.patch("load", &json!({"schedule": {"cron": "0 0 * * *"}}));
    let view = cluster.view("load");
    assert_eq!(coarsened(&view.task, &view.state), Some(24));
}

#[test]
fn a_callback_must_tell_the_repeated_hour_from_the_first() {
    for (zone, text, is_valid) in [
        (BERLIN, "{{period_start:%F %H}}", false),
        (BERLIN, "{{period_start:%F %T}} {{period_end:%F %T}}", false),
        (BERLIN, "{{period_start:%F %H%:z}}", true),
        (BERLIN, "{{period_start:%F %H}} {{period}}", true),
        (BERLIN, "{{period_start}}", true),
        (BERLIN, "{{due-1h:%F %H}}", false),
        ("Asia/Kolkata", "{{period_start:%F %H}}", true),
        ("Asia/Kolkata", "{{period_start:%F %I%p}}", true),
        ("Asia/Kolkata", "{{period_start:%F %I}}", false),
        ("Asia/Kolkata", "{{period_start:%F}}", false),
    ] {
        let definition = json!({
            "schedule": {"cron": "0 * * * *", "timezone": zone},
            "period": {"unit": "hour"},
            "callback": {"url": "http://x/", "body": {"hour": text}, "template": true},
        });
        let result = read::whole(definition.to_string().as_bytes(), "default", 1);
        let has_one_name = crate::template::gives_two_hours_one_name(&result.expect("well formed"));
        assert_eq!(!has_one_name, is_valid, "{zone} {text}");
    }
}
