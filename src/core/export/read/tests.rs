//! The law of export and import: for every kind of task, the copy has the same definition and the same runs ahead.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;
use crate::apply::{Batch, GroupState, View};
use crate::due::{Rules, due_attempts};
use crate::export::text;
use crate::intent::{Rejection, Request, When, rehearse_over};
use crate::op::{AttemptResult, FireRef, Op, RecordAttempt};
use crate::reason::Reason;
use crate::task::{Task, TaskState, TaskView, Trigger};
use xcron_types::id::TaskKey;

/// 2027-01-01T00:00:00Z.
const START_MS: u64 = 1_798_761_600_000;
const MINUTE: u64 = 60_000;
/// After the start. An interval that counts from then stays further than the jitter from each whole minute.
const CREATED_MS: std::ops::Range<u64> = 25_000..35_000;
const RUNS_COMPARED: usize = 8;

/// One task in a cluster of its own, changed by the decisions and operations of a real one.
#[derive(Clone, Debug)]
struct Alone(TaskView);

impl View for Alone {
    type Error = std::convert::Infallible;

    fn state(&self, _: TaskKey) -> Result<Option<TaskState>, Self::Error> {
        Ok(Some(self.0.state.clone()))
    }

    fn task(&self, _: TaskKey) -> Result<Option<Task>, Self::Error> {
        Ok(Some(self.0.task.clone()))
    }
}

fn write(id: TaskId, stored: Option<TaskView>, intent: Intent, now_ms: u64) -> Result<Alone, Rejection> {
    let answered = stored.iter().flat_map(|view| &view.state.idempotency_records);
    let request = Request {
        id,
        key: answered.map(|done| done.request).max().unwrap_or(0) + 1,
        received_ms: now_ms,
        intent,
    };
    Ok(Alone(
        rehearse_over(
            &request,
            (stored, None),
            &crate::directory::Directory::default(),
            now_ms,
        )?
        .expect("nothing is deleted"),
    ))
}

impl Alone {
    fn create(json: &str, namespace: &str, now_ms: u64) -> Result<Self, Rejection> {
        let namespace = Namespace::parse(namespace).expect("valid");
        let (id, definition) = read::new_task(json.as_bytes(), &namespace, now_ms).map_err(Rejection::Invalid)?;
        write(id.expect("an id"), None, Intent::Create(definition), now_ms)
    }

    fn act(&mut self, intent: Intent, now_ms: u64) -> Result<(), Rejection> {
        *self = write(self.0.task.id.clone(), Some(self.0.clone()), intent, now_ms)?;
        Ok(())
    }

    /// Makes the schedule's next run with this result, if it starts by `until_ms`. Returns when it starts.
    fn fire(&mut self, result: AttemptResult, until_ms: u64) -> Option<u64> {
        let TaskView { task, state } = &self.0;
        let at_ms = state.next_start_ms().filter(|at_ms| *at_ms <= until_ms)?;
        let due = due_attempts(state, &Rules::of(task).expect("valid"), 0, at_ms).attempts;
        let due = due.into_iter().find(|due| due.fire.trigger == Trigger::Schedule)?;
        let settle = RecordAttempt {
            of: FireRef {
                key: task.id.key(),
                generation: 0,
                revision: state.revision,
                fire: due.fire,
                expected_ms: due.expected_ms,
                skipped: due.skipped,
                next_due_ms: due.next_due_ms,
            },
            attempt: 1,
            result,
            reason: Reason::Unknown,
            is_sent: true,
            at_ms,
            took_ms: Some(0),
            expire_ms: u64::MAX,
        };
        let group = GroupState {
            pending: 1,
            ..GroupState::default()
        };
        let mut batch = Batch::new(self, group);
        let Ok(_) = batch.apply(&Op::RecordAttempt(settle));
        let row = batch.finish().1.states.into_iter().find_map(|(_, row)| row);
        self.0.state = stored::decode_state(&row.expect("it has changed")).expect("valid");
        Some(at_ms)
    }

    /// When the next runs start if the task is resumed now.
    fn runs(mut self, now_ms: u64) -> Vec<u64> {
        self.act(Intent::Resume, now_ms).expect("always possible");
        let runs = std::iter::from_fn(|| self.fire(AttemptResult::Delivered, u64::MAX));
        runs.take(RUNS_COMPARED).collect()
    }

    fn line(&self, now_ms: u64) -> String {
        let text = text(&self.0.task, &self.0.state, Some(now_ms)).expect("JSON");
        assert_eq!(
            text.find(xcron_types::text::is_control),
            Some(text.len() - 1),
            "one line: {text}"
        );
        text
    }

    fn import(&self, line: &str, runs_overdue: bool, now_ms: u64) -> Result<Self, Rejection> {
        let id = &self.0.task.id;
        let request = ImportRequest::read(line.as_bytes(), id, runs_overdue, now_ms).map_err(Rejection::Invalid)?;
        write(id.clone(), None, request.into_intent(), now_ms)
    }
}

/// Each of the members with a chance of one half, and a comma before it.
fn some_of(members: &'static [&'static str]) -> impl Strategy<Value = String> {
    proptest::sample::subsequence(members, 0..=members.len())
        .prop_map(|chosen| chosen.iter().flat_map(|one| [",", one]).collect())
}

fn schedules() -> impl Strategy<Value = String> {
    let once = select(&[r#""at":"2027-01-01T03:00:00.250Z""#, r#""after":"90m""#][..]);
    let periodic = select(
        &[
            r#""cron":"0 * * * *""#,
            r#""cron":"~ */2 * * *","timezone":"Asia/Kolkata""#,
            r#""cron":"CRON_TZ=Europe/Berlin 30 10,40 * * * *""#,
            r#""every":"47m""#,
            r#""every":"1h","anchor":"2026-05-01T00:07:00.125Z""#,
            r#""any":[{"cron":"0 */3 * * *"},{"every":"100m"},{"at":"2027-01-01T04:44:00Z"}]"#,
        ][..],
    );
    let bounds = some_of(&[
        r#""start_at":"2027-01-01T01:30:00Z""#,
        r#""end_at":"2027-01-01T08:00:00Z""#,
        r#""max_runs":4"#,
        r#""exclude":[{"cron":"* 2 * * *"},{"from":"2027-01-01T05:00:00Z","to":"2027-01-01T06:10:00.5Z"}]"#,
        r#""jitter":"20s""#,
    ]);
    let once = (
        once,
        some_of(&[r#""jitter":"20s""#]),
        some_of(&[r#""misfire":{"grace":"30d"}"#]),
    );
    let misfire = select(
        &[
            "",
            r#","misfire":{"policy":"all","grace":"30d"}"#,
            r#","misfire":{"policy":"skip"}"#,
        ][..],
    );
    let member = |kind: &str, bounds: &str, misfire: &str| format!(r#""schedule":{{{kind}{bounds}}}{misfire}"#);
    prop_oneof![
        1 => once.prop_map(move |(kind, bounds, misfire)| member(kind, &bounds, &misfire)),
        3 => (periodic, bounds, misfire).prop_map(move |(kind, bounds, misfire)| member(kind, &bounds, misfire)),
    ]
}

fn definitions() -> impl Strategy<Value = String> {
    let body = select(
        &[
            "",
            r#","method":"GET""#,
            r#","body":{"n": 12345678901234567890123, "x":null, "s":"\u00e9\n"}"#,
            ",\"body\":{\r\n  \"body\": [1,\n 2]\n}",
            r#","body_text":"a\n\u0001 \"b\"""#,
            r#","body_base64":"AP8B""#,
        ][..],
    );
    let callback = some_of(&[
        r#""headers":{"Authorization":"hush","x-a":"b"}"#,
        r#""content_type":"text/x""#,
        r#""timeout":"2500ms""#,
        r#""success":["2xx",409]"#,
        r#""sign_with":"billing""#,
        r#""on_result":{"url":"http://h/r","when":["failed"]}"#,
    ]);
    let others = some_of(&[
        r#""name":"a \"name\"""#,
        r#""labels":{"body":"x","team":""}"#,
        r#""overlap":"allow""#,
        r#""retry":{"max_attempts":3,"factor":1.07,"max_delay":"1500ms","max_age":"1d"}"#,
        r#""delivery":"at_most_once""#,
        r#""flow":"f""#,
        r#""retention":"0s""#,
        r#""history":{"max_fires":5}"#,
    ]);
    (schedules(), body, callback, others).prop_map(|(schedule, body, callback, others)| {
        format!(r#"{{"id":"t",{schedule},"callback":{{"url":"http://h/"{body}{callback}}}{others}}}"#)
    })
}

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a case has only a few steps")]
enum Step {
    Wait(u64),
    Act(Intent),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let (until_ms, note) = (None, "why".to_owned());
    let step = prop_oneof![
        3 => (MINUTE..150 * MINUTE).prop_map(Step::Wait),
        2 => (MINUTE..300 * MINUTE).prop_map(|ms| Step::Act(Intent::Touch(When::After(ms)))),
        2 => select(vec![Intent::SkipNext, Intent::Pause { until_ms, note }, Intent::Resume]).prop_map(Step::Act),
    ];
    proptest::collection::vec(step, 0..7)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_500, rng_seed: RngSeed::Fixed(34), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_imported_task_behaves_as_the_exported_one(
        json in definitions(), namespace in select(&["default", "billing"][..]), created_ms in CREATED_MS, steps in steps(),
    ) {
        let mut now_ms = START_MS + created_ms;
        let mut source = Alone::create(&json, namespace, now_ms).expect("valid");
        for step in steps {
            match step {
                Step::Wait(ms) => now_ms += ms,
                // A task that has ended refuses most of them.
                Step::Act(intent) => drop(source.act(intent, now_ms)),
            }
            // Also a run that only waits for its jitter.
            while source.fire(AttemptResult::Delivered, now_ms + source.0.state.delay_ms).is_some() {}
        }

        let (line, wanted) = (source.line(now_ms), source.clone().runs(now_ms));
        let plan = ImportPlan::of(&ReadLine::from_json(line.as_bytes()).expect("a line")).expect("a plan");
        prop_assert!(plan.is_imported || wanted.is_empty(), "only a task without runs is left out");

        let copy = source.import(&line, false, now_ms).expect("whatever is exported can be imported");
        let mut definition = source.0.task.definition.clone();
        if !definition.schedule.is_periodic() {
            definition.schedule = copy.0.task.definition.schedule.clone();
        }
        prop_assert_eq!(&copy.0.task.definition, &definition);
        prop_assert_eq!(&copy.0.state.pause, &source.0.state.pause);
        prop_assert_eq!(copy.runs(now_ms), wanted);
    }
}

fn created(schedule: &str) -> Alone {
    let json = format!(r#"{{"id":"t",{schedule},"callback":{{"url":"http://h/"}}}}"#);
    Alone::create(&json, "default", START_MS).expect("valid")
}

#[test]
fn a_timer_that_has_come_due_since_the_export_runs_only_on_request() {
    let source = created(r#""schedule":{"after":"1m"}"#);
    let (line, now_ms) = (source.line(START_MS), START_MS + 11 * MINUTE);
    let refused = source.import(&line, false, now_ms).err();
    assert_eq!(refused, Some(Rejection::Past { now_ms }));

    let copy = source.import(&line, true, now_ms).expect("it is wanted");
    assert_eq!(copy.runs(now_ms), [START_MS + MINUTE]);
}

#[test]
fn at_most_once_runs_since_the_export_are_in_doubt() {
    let source = created(r#""schedule":{"every":"1m"},"delivery":"at_most_once""#);
    let copy = source.import(&source.line(START_MS), false, START_MS + 500 * MINUTE);
    let state = copy.expect("valid").0.state;

    assert_eq!(state.open_failures().count(), 500);
    assert_eq!(state.next_due_ms, Some(START_MS + 501 * MINUTE));
}

#[test]
fn runs_that_no_task_could_have_are_refused() {
    let mut source = created(r#""schedule":{"every":"1h"}"#);
    let now_ms = source.fire(AttemptResult::Failed, u64::MAX).expect("a run");
    let mut recent = source.0.state.failures.recent().to_vec();
    recent[0].revision = 2;
    source.0.state.failures.replace_recent(recent);

    let refused = source.import(&source.line(now_ms), false, now_ms);
    assert!(matches!(refused, Err(Rejection::Invalid(_))), "{refused:?}");
}

#[test]
fn the_runs_of_a_line_keep_their_bytes() {
    let mut source = created(r#""schedule":{"every":"1h"}"#);
    source.fire(AttemptResult::Failed, u64::MAX).expect("a run");
    let at_ms = START_MS + 200 * MINUTE;
    let now_ms = source.fire(AttemptResult::Retry { at_ms }, u64::MAX).expect("a run");

    let line = source.line(now_ms);
    let line = ReadLine::from_json(line.as_bytes()).expect("a line");
    assert_eq!(
        line.runs.as_deref(),
        Some("AQAAAgIAAQAAAAAAAAABgOLm96w0AAACAQGA3ov6rDQFAQAAAYCFi/asNAAAAQEBAQUBgIWL9qw0AAAA")
    );
}

#[test]
fn only_an_anchor_in_a_list_is_rounded() {
    for (schedule, due_ms) in [
        (r#"{"every":"1h","anchor":"2027-01-01T00:00:01.5Z"}"#, 1_500),
        (r#"{"any":[{"every":"1h","anchor":"2027-01-01T00:00:01.5Z"}]}"#, 1_000),
        (r#"{"any":[{"every":"1h","anchor":"2027-01-01T00:00:01Z"}]}"#, 1_000),
    ] {
        let TaskView { state, .. } = created(&format!(r#""schedule":{schedule}"#)).0;
        assert_eq!(state.next_due_ms, Some(START_MS + due_ms), "{schedule}");
    }
}
