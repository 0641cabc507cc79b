//! The bytes of ledgers, their operations and their ids, which are frozen. `tests/it/periods.rs` has their behaviour.

use crate::features::periods::dates::Dates;
use crate::features::periods::due::period_op;
use crate::features::periods::ledger::{ClosedPeriod, Mark, ParentStatus, PeriodLedger, RestoredLedgers, Stage, Unmet};
use crate::form::read;
use crate::op::Stamp;
use crate::op::period::{Change, ConsumedDueTimes, ScheduleAdvance};
use crate::task::testing::task;
use xcron_schedule::period::Unit;

mod hours;
mod upgraded;

mod long {
    mod year;
}

/// 2027-03-03T01:00:00Z.
const DUE_MS: u64 = 1_804_035_600_000;

fn hex(value: &impl serde::Serialize) -> String {
    postcard::to_vec(value)
        .expect("it encodes")
        .iter()
        .fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

#[test]
fn stored_bytes_and_ids_are_frozen() {
    let json = br#"{"schedule":{"cron":"0 1 * * *"},"period":{"unit":"day"},"needs":{"tasks":["p"]},"callback":{"url":"http://x/"}}"#;
    let task = task("t", read::whole(json, "default", DUE_MS).expect("valid"));
    let mut ledger = PeriodLedger::new(Unit::Day, Unit::Day.parse("2027-03-01").expect("a date"));
    let due_periods = Dates::of(&task)
        .expect("it has `period`")
        .due_periods(&ledger, Some(DUE_MS), 1);
    let mut entry = due_periods.entries[0].clone();
    let closed = ClosedPeriod {
        run: entry.run,
        span_ms: entry.span_ms,
        at_ms: 7,
        note: "n".to_owned(),
    };
    let id = entry.fire().id(task.id.key(), 5).to_string();
    entry.stage = Stage::Waiting(ParentStatus::Unmet {
        task: "p".to_owned(),
        unmet: Unmet::default(),
        is_overdue: true,
    });
    ledger.insert(entry);
    ledger.set(due_periods.missed[0], Mark::Missed);
    let change = Change::Open(
        due_periods,
        Some(ConsumedDueTimes {
            due_ms: 2,
            schedule_advance: Some(ScheduleAdvance {
                passed_count: 1,
                next_due_ms: Some(3),
            }),
        }),
    );
    let op = period_op(&task, &ledger, Stamp { request: 0, at_ms: 4 }, change);
    let all = [
        id,
        hex(&task.definition.period),
        hex(&ledger),
        hex(&closed),
        hex(&RestoredLedgers {
            epoch: 1,
            at_ms: Some(2),
        }),
        hex(&op),
    ];
    assert_eq!(
        all,
        [
            "36750ff21f00bb3f3309efea447900c6",
            "010001001f0001017080dddb0100",
            "008ea3018ea301000107018fa301008fa30100009ec60280c8a59cc0348080bfc5c03480dd9ac7c0348080bfc5c03400000301700000010000000000000000",
            "008fa301000080c8a59cc0348080bfc5c03407016e",
            "010102",
            "1fe3b98a4da31a127d4bde6e43033f66ba010000040001008fa30100009ec60280c8a59cc0348080bfc5c03480dd9ac7c0348080bfc5c034000000018ea3010190a3018080bfc5c034010201010103"
        ]
    );
}
