//! The frozen bytes of tasks and states. Unknown and damaged records are refused.

use proptest::prelude::*;

use super::*;
use crate::access::{Scope, Token, TokenDigest};
use crate::directory::{Directory, Edit};
use crate::flow::{FlowLimits, FlowPause, Pace};
use crate::op;
use crate::quota::Quota;
use crate::reason::{NoAnswer, Reason};
use crate::retry::RetryPolicy;
use crate::target::Target;
use crate::task::run_failures::RunFailures;
use crate::task::testing::{cron, task};
use crate::task::{
    Api, AttemptRecord, BodyForm, Bounds, DefinitionSummary, Delivery, Exclusion, FailureStore, FireKey, HistoryLimit,
    HistoryPage, HistoryPages, IdempotencyRecord, LiveFire, Method, Misfire, MisfirePolicy, OnResult, Outcome, Overlap,
    PauseState, Phase, ResultCall, Schedule, Success, Task, TaskState, Trigger, Verdict, Verdicts,
};

fn plain() -> Task {
    let mut plain = task("order-1", cron("0 1 * * *", "http://a/"));
    plain.definition.callback.body = b"{\"n\":1}".to_vec();
    plain.created_ms = 1_772_323_200_000;
    plain
}

fn full() -> Task {
    let mut full = plain();
    full.definition.delivery = Delivery::AtMostOnce;
    full.definition.callback.timeout_ms = 300;
    full.revision = 300;
    full
}

fn fresh() -> TaskState {
    TaskState::new(1_772_323_200_000, Target([0xb0; 16]))
}

fn gone() -> Outcome {
    Outcome {
        revision: 1,
        fire: FireKey::scheduled(1),
        count: 1,
        attempts: 3,
        verdict: Verdict::Failed,
        reason: Reason::Gone,
        is_sent: true,
        at_ms: 4,
        edits: 0,
        has_reported_doubt: false,
    }
}

/// A state in which every field has a value.
fn state_with_every_field() -> TaskState {
    let retrying = Phase::Retrying {
        at_ms: 9,
        reason: Reason::None(NoAnswer::Dns),
        is_sent: false,
    };
    let live = |due_ms, phase| LiveFire {
        fire: FireKey::scheduled(due_ms),
        run: 1,
        attempts: 2,
        phase,
    };
    TaskState {
        is_touched: true,
        manual_fires: 3,
        repeated: 4,
        live: vec![
            live(5, retrying),
            live(
                6,
                Phase::Claimed {
                    generation: 7,
                    at_ms: 8,
                },
            ),
            live(7, Phase::Queued { at_ms: 7 }),
        ],
        outcomes: vec![failed_outcome()],
        attempts: vec![AttemptRecord {
            fire: FireKey::scheduled(5),
            number: 1,
            at_ms: 9,
            took_ms: 2,
            node: 3,
            generation: 4,
            log_index: 0,
            reason: Reason::None(NoAnswer::Dns),
            is_sent: false,
        }],
        pages: HistoryPages { first: 1, end: 2 },
        pause: Some(PauseState {
            at_ms: 1,
            until_ms: Some(2),
            note: "n".to_owned(),
        }),
        idempotency_records: vec![IdempotencyRecord {
            request: 1,
            at_ms: 2,
            revision: 3,
        }],
        expire_ms: Some(4),
        definition_summary: DefinitionSummary {
            labels: vec![5],
            ..DefinitionSummary::default()
        },
        failures: FailureStore::of_recent(vec![gone()]),
        ..fresh()
    }
}

#[test]
fn stored_bytes_are_frozen() {
    let hex = |bytes: Vec<u8>| bytes.iter().fold(String::new(), |text, b| text + &format!("{b:02x}"));
    let target = "b0".repeat(16);
    let definition = "0109302031202a202a202a03555443 09687474703a2f2f612f 077b226e223a317d";
    for (bytes, frozen) in [
        (
            encode_task(&plain()),
            format!("01 076f726465722d31 80b8c7b5ca33 01 {definition} 00"),
        ),
        (
            encode_task(&full()),
            format!("01 076f726465722d31 80b8c7b5ca33 ac02 {definition} 02 010101 0202ac02"),
        ),
        (
            encode_state(&fresh()),
            format!("01 {target} 01 00 0180b8c7b5ca33 00 00000000 00 00 00 00 00"),
        ),
        (
            encode_state(&state_with_every_field()),
            format!(
                "01 {target} 01 00 0180b8c7b5ca33 00 00000000 03 050000 01 02 01 09 0101 00 060000 01 02 02 07 08 \
                 070000 01 02 00 07 01 010102 01 01 03 01 00f403 01 04 01 050000 01 09 02 03 04 0101 00 0104 \
                 08 01 01 04 02 01 03 03 00 04 05 01 0102 016e 05 04 01 010203 06 02 0102 08 02 01 05 \
                 09 0b 01 010000 01 01 03 01 02 01 04"
            ),
        ),
    ] {
        assert_eq!(hex(bytes), frozen.replace(' ', ""));
    }
}

#[test]
fn a_page_of_the_history_is_frozen() {
    let state = state_with_every_field();
    let page = HistoryPage {
        outcomes: state.outcomes,
        attempts: state.attempts,
    };
    let bytes = encode_page(&page);
    let frozen = [
        1, 1, 1, 1, 2, 1, 1, 3, 1, 0, 0xf4, 3, 1, 4, 1, 5, 0, 0, 1, 9, 2, 3, 4, 1, 1, 0,
    ];
    assert_eq!(bytes, frozen);
    assert_eq!(decode_page(&bytes), Ok(page));
}

/// Every section has a value.
fn with_every_section() -> Task {
    let mut task = full();
    let definition = &mut task.definition;
    definition.name = "n".to_owned();
    definition.labels = vec![("a".to_owned(), "b".to_owned())];
    definition.callback.method = Method::Put;
    definition.callback.headers = vec![("h".to_owned(), "v".to_owned())];
    definition.callback.form = BodyForm::Text;
    definition.callback.content_type = Some("t".to_owned());
    definition.callback.success = Success(vec![2, 409]);
    definition.bounds = Bounds {
        start_ms: Some(1),
        end_ms: None,
        runs_max: 2,
        ..Bounds::default()
    };
    definition.misfire = Misfire {
        policy: MisfirePolicy::Skip,
        grace_ms: Some(3),
    };
    definition.overlap = Overlap::QueueOne;
    definition.retention_ms = Some(4);
    definition.retry = Some(RetryPolicy {
        attempts_max: 1,
        first_delay_ms: 2,
        factor_percent: 100,
        delay_max_ms: 3,
        jitter_percent: 4,
        age_max_ms: 5,
    });
    task
}

#[test]
fn every_kind_of_schedule_is_frozen() {
    let every = |anchor_ms| Schedule::Every {
        interval_ms: 1,
        anchor_ms,
    };
    for (schedule, frozen) in [
        (Schedule::Once { at_ms: 1 }, "0001"),
        (Schedule::After { after_ms: 1 }, "0201"),
        (every(None), "030100"),
        (every(Some(2)), "03010102"),
    ] {
        let mut task = plain();
        task.definition.schedule = schedule;
        let bytes = encode_task(&task);
        let hex = bytes.iter().fold(String::new(), |text, b| text + &format!("{b:02x}"));
        assert!(hex.contains(&format!("80b8c7b5ca3301{frozen}09687474")), "{hex}");
        assert_eq!(decode_task(&bytes), Ok(task));
    }
}

#[test]
fn the_sections_of_a_task_are_frozen() {
    let bytes = encode_task(&with_every_section());
    let sections = "0e 010101 0202ac02 030101 04050101680176 050101 06020174 0704 02029903 0806 010264030405 0902016e 0a0501 01610162 0b04 01010002 0c03 010103 0d0102 0e0104";
    let hex = bytes.iter().fold(String::new(), |text, b| text + &format!("{b:02x}"));
    assert!(hex.ends_with(&sections.replace(' ', "")), "{hex}");
}

/// A list of schedules, with exclusions and a jitter.
fn with_a_list() -> Task {
    let mut task = plain();
    let definition = &mut task.definition;
    let every = Schedule::Every {
        interval_ms: 1,
        anchor_ms: None,
    };
    definition.schedule = Schedule::Any(vec![definition.schedule.clone(), every]);
    definition.bounds.exclude = vec![
        Exclusion::Cron {
            expression: "x".to_owned(),
            timezone: "u".to_owned(),
        },
        Exclusion::Span { from_ms: 5, end_ms: 6 },
    ];
    definition.bounds.jitter_ms = 7;
    task
}

#[test]
fn flow_history_and_results_are_frozen() {
    let hex = |bytes: Vec<u8>| bytes.iter().fold(String::new(), |text, b| text + &format!("{b:02x}"));
    let mut task = plain();
    let definition = &mut task.definition;
    definition.flow = Some("f".to_owned());
    definition.history = HistoryLimit { ms: 5, fires: 6 };
    definition.callback.on_result = Some(OnResult {
        url: "u".to_owned(),
        when: [Verdict::Delivered, Verdict::Skipped].into_iter().collect(),
    });
    definition.callback.sign_with = Some("s".to_owned());
    let text = hex(encode_task(&task));
    assert!(
        text.ends_with("04 12020166 13020506 1403017505 15020173".replace(' ', "").as_str()),
        "{text}"
    );
    assert_eq!(decode_task(&encode_task(&task)).as_ref(), Ok(&task));
    let mut told = fresh();
    let outcome = state_with_every_field().outcomes[0];
    told.definition_summary.flow = Some(Target([1; 16]));
    told.definition_summary.history = HistoryLimit { ms: 5, fires: 6 };
    told.definition_summary.on_result = Some(ResultCall {
        target: Target([2; 16]),
        when: Verdicts::default(),
    });
    told.results = vec![(7, outcome)];
    told.definition_summary.is_queued = true;
    told.definition_summary.id = Some(task.id);
    (told.carried, told.moved_from_ms) = (1, 2);
    let text = hex(encode_state(&told));
    let sections = format!("08 0b10{} 0c020506 0d11{}00 0e", "01".repeat(16), "02".repeat(16));
    assert!(text.contains(&sections.replace(' ', "")), "{text}");
    assert!(text.ends_with("0f001008076f726465722d31110101120102"), "{text}");
    assert_eq!(decode_state(&encode_state(&told)), Ok(told));
}

#[test]
fn the_api_of_a_task_is_frozen() {
    for (api, frozen) in [(Api::Original, &[1, 38, 0][..]), (Api::V1, &[1, 13, 1, 0])] {
        let mut task = plain();
        task.definition.unexpected_api = Some(api);
        let bytes = encode_task(&task);
        assert!(bytes.ends_with(frozen), "{bytes:?}");
        assert_eq!(decode_task(&bytes), Ok(task));
    }
}

#[test]
fn the_former_origins_of_a_callback_are_frozen() {
    let mut task = plain();
    task.definition.callback.set_moved_from(vec!["o".to_owned()]);
    let bytes = encode_task(&task);
    assert!(bytes.ends_with(&[1, 39, 3, 1, 1, b'o']), "{bytes:?}");
    assert_eq!(decode_task(&bytes), Ok(task));
}

#[test]
fn ranges_of_failures_are_frozen() {
    let mut state = fresh();
    for due_ms in [10, 20, 30] {
        let fire = FireKey::scheduled(due_ms);
        state.failures.open_in_ranges(Outcome { fire, ..gone() });
    }
    let bytes = encode_state(&state);
    let frozen = [1, 39, 18, 1, 10, 0, 0, 1, 1, 3, 1, 2, 1, 4, 3, 10, 0, 4, 0, 0, 0];
    assert!(bytes.ends_with(&frozen), "{bytes:?}");
    assert_eq!(decode_state(&bytes), Ok(state));
}

#[test]
fn the_counts_of_failed_attempts_are_frozen() {
    let mut state = fresh();
    state.run_failures.push(RunFailures {
        fire: FireKey::scheduled(1),
        first_ms: 2,
        unhandled: 3,
        first_handled_ms: Some(4),
        futile_since_ms: Some(5),
    });
    let bytes = encode_state(&state);
    assert!(bytes.ends_with(&[1, 38, 10, 1, 1, 0, 0, 2, 3, 1, 4, 1, 5]), "{bytes:?}");
    assert_eq!(decode_state(&bytes), Ok(state));
}

#[test]
fn marked_headers_are_frozen() {
    let mut task = plain();
    task.definition.callback.secret_headers = vec!["h".to_owned()];
    let bytes = encode_task(&task);
    assert!(bytes.ends_with(&[1, 22, 3, 1, 1, b'h']), "{bytes:?}");
    assert_eq!(decode_task(&bytes), Ok(task));
}

#[test]
fn a_list_of_schedules_is_frozen() {
    let hex = |bytes: Vec<u8>| bytes.iter().fold(String::new(), |text, b| text + &format!("{b:02x}"));
    let definition = "0109302031202a202a202a03555443 09687474703a2f2f612f 077b226e223a317d";
    let sections = "03 0f04 01030100 1009 020001780175010506 110107";
    let frozen = format!("01 076f726465722d31 80b8c7b5ca33 01 {definition} {sections}");
    assert_eq!(hex(encode_task(&with_a_list())), frozen.replace(' ', ""));
    let delayed = TaskState { delay_ms: 9, ..fresh() };
    let frozen = format!(
        "01 {} 01 00 0180b8c7b5ca33 00 00000000 00 00 00 00 01 0a0109",
        "b0".repeat(16)
    );
    assert_eq!(hex(encode_state(&delayed)), frozen.replace(' ', ""));
    assert_eq!(decode_state(&encode_state(&delayed)), Ok(delayed));
}

#[test]
fn records_come_back() {
    for task in [plain(), full(), with_every_section(), with_a_list()] {
        assert_eq!(decode_task(&encode_task(&task)), Ok(task));
    }
    for state in [fresh(), state_with_every_field()] {
        assert_eq!(decode_state(&encode_state(&state)), Ok(state));
    }
}

#[test]
fn newer_and_damaged_records_are_refused() {
    let mut bytes = encode_state(&fresh());
    bytes.push(0);
    assert!(matches!(decode_state(&bytes), Err(RecordError::Damaged { .. })));
    bytes[0] = 9;
    let version = Err(RecordError::Version {
        what: "task state",
        version: 9,
    });
    assert_eq!(decode_state(&bytes), version);
    assert!(decode_task(&[]).is_err());
    // The number of the last section, which has one byte.
    let mut bytes = encode_task(&full());
    let at = bytes.len() - 4;
    bytes[at] = 99;
    let section = Err(RecordError::Section {
        what: "task",
        section: 99,
    });
    assert_eq!(decode_task(&bytes), section);
}

/// One record a line: its kind and its bytes. Lines may be added, and never changed.
const STORED: &str = include_str!("../../../tests/stored-v1.tsv");

#[test]
fn records_of_every_release_are_read_and_written_unchanged() {
    let bytes_of = |hex: &str| -> Vec<u8> {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
        (0..hex.len()).step_by(2).map(byte).collect()
    };
    let lines: Vec<_> = STORED.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(lines.len() >= 16, "records are missing: {}", lines.len());
    for line in lines {
        let (kind, hex) = line.split_once('\t').expect("a kind and its bytes");
        let bytes = bytes_of(hex);
        let again = match kind {
            "task" => decode_task(&bytes).map(|task| encode_task(&task)),
            "state" => decode_state(&bytes).map(|state| encode_state(&state)),
            "page" => decode_page(&bytes).map(|page| encode_page(&page)),
            "entry" => op::decode(&bytes).map(|ops| {
                let ops: Vec<_> = ops.iter().map(op::EncodedOps::one).collect();
                op::join(ops.iter())
            }),
            "directory" => decode_directory(&bytes).map(|directory| encode_directory(&directory)),
            other => panic!("{other} is no kind of record"),
        };
        assert_eq!(again, Ok(bytes), "{line}");
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = (decode_task(&bytes), decode_state(&bytes), decode_page(&bytes));
    }
}

#[test]
fn tokens_flows_and_quotas_in_the_directory_are_frozen() {
    let token = Token {
        digest: TokenDigest::of("a"),
        scope: Scope::Operate,
        namespace: Some("n".to_owned()),
        created_ms: 1,
        expire_ms: Some(2),
    };
    let limits = FlowLimits {
        pace: Pace {
            rate: Some("5/s".parse().expect("a rate")),
            concurrency: Some(3),
        },
        pause: Some(FlowPause {
            at_ms: 4,
            note: "x".to_owned(),
        }),
    };
    let quota = Quota {
        pending: Some(6),
        creates_per_second: Some(7),
        task_bytes: Some(8),
    };
    let directory = Directory {
        revision: 1,
        replicas: None,
        tokens: [("t".to_owned(), token)].into(),
        flows: [("n/f".to_owned(), limits)].into(),
        quotas: [("n".to_owned(), quota)].into(),
        ..Directory::default()
    };
    let bytes = encode_directory(&directory);
    let hex = bytes.iter().fold(String::new(), |text, b| text + &format!("{b:02x}"));
    let digest = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
    let frozen = format!(
        "01 01 03 02 2a 01 0174 {digest} 02 01016e 01 0102 03 0f 01 036e2f66 01 05e807 0103 01 04 0178 04 09 01 016e 0106 0107 0108"
    );
    assert_eq!(hex, frozen.replace(' ', ""));
    assert_eq!(decode_directory(&bytes), Ok(directory));
}

#[test]
fn the_directory_is_frozen() {
    let edited = Directory::default()
        .edited(&Edit::Replicas(Some(5)))
        .expect("always possible");
    assert_eq!(encode_directory(&edited), [1, 1, 1, 1, 1, 5]);
    assert_eq!(encode_directory(&Directory::default()), [1, 0, 0]);
    assert_eq!(decode_directory(&[1, 1, 1, 1, 1, 5]), Ok(edited));
    assert!(
        decode_directory(&[1, 1, 1, 9, 1, 5]).is_err(),
        "an unknown setting is refused, not dropped"
    );
}

#[test]
fn a_hold_is_frozen_and_leaves_no_trace() {
    let hold = Edit::HoldFiring(Some(3));
    let held = Directory::default().edited(&hold).expect("always possible");
    assert_eq!(postcard::to_vec(&hold).expect("it encodes"), [6, 1, 3]);
    assert_eq!(encode_directory(&held), [1, 1, 1, 5, 1, 3]);
    let resumed = held.edited(&Edit::HoldFiring(None)).expect("always possible");
    assert_eq!(encode_directory(&resumed), [1, 2, 0]);
    assert_eq!(decode_directory(&[1, 1, 1, 5, 1, 3]), Ok(held));
}

/// An old record has the field `timezone` of the task, whatever its expression said.
#[test]
fn an_exclusion_of_the_first_release_follows_the_zone_in_the_expression() {
    let mut chosen = task("t", cron("CRON_TZ=Asia/Shanghai 0 1 * * *", "http://h/"));
    let exclusion = |zone: &str| crate::task::Exclusion::Cron {
        expression: "* * * * SAT".to_owned(),
        timezone: zone.to_owned(),
    };
    chosen.definition.bounds.exclude = vec![exclusion("UTC")];
    let bytes = encode_task(&chosen);
    assert_eq!(
        (decode_task(&bytes), has_rezoned_exclusion(&bytes)),
        (Ok(chosen.clone()), false)
    );

    // The same bytes without the section that says that a client has chosen UTC.
    chosen.definition.schedule = cron("CRON_TX=Asia/Shanghai 0 1 * * *", "http://h/").schedule;
    let mut old = encode_task(&chosen);
    let at = old.windows(7).position(|word| word == b"CRON_TX").expect("it is there");
    old[at + 6] = b'Z';
    assert_eq!(
        decode_task(&old).expect("readable").definition.bounds.exclude,
        [exclusion("Asia/Shanghai")]
    );
    assert!(has_rezoned_exclusion(&old));
}

fn failed_outcome() -> Outcome {
    Outcome {
        revision: 1,
        fire: FireKey {
            due_ms: 1,
            trigger: Trigger::Manual,
            number: 2,
        },
        count: 1,
        attempts: 3,
        verdict: Verdict::Failed,
        reason: Reason::Http(500),
        is_sent: true,
        at_ms: 4,
        edits: 0,
        has_reported_doubt: false,
    }
}
