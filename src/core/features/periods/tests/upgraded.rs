//! Tests period ledgers that are upgraded: their packed bytes, the switch from the old behaviour, and results that come
//! after a delete.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{DUE_MS, hex};
use crate::apply::View;
use crate::apply::testing::MemoryGroup;
use crate::features::periods::due::open_due;
use crate::features::periods::ledger::{ParentStatus, PeriodLedger, Ranges, RestoredLedgers, Stage, Unmet};
use crate::features::periods::packed::PackedLedger;
use crate::form::read;
use crate::intent::{Condition, Decision, Intent, Moment, Request};
use crate::op::ledger::{Action, LedgerOp};
use crate::op::{Op, Reply, Stamp};
use crate::secondary_index::{IndexTerm, WITH_UNFINISHED_PERIOD, index_terms_of};
use crate::stored::encode_state;
use xcron_types::id::{TaskId, TaskKey};

fn id() -> TaskId {
    TaskId::parse("t").expect("valid")
}

fn key() -> TaskKey {
    id().key()
}

fn write(group: &mut MemoryGroup, intent: Intent, now_ms: u64) {
    let request = Request {
        id: id(),
        key: now_ms.into(),
        received_ms: now_ms,
        intent,
    };
    let Ok(Decision::Propose(op, _)) = group.decide(
        &request,
        Moment {
            now_ms,
            retention_ms: 1,
        },
    ) else {
        panic!("{request:?} is refused")
    };
    assert_eq!(group.apply(op), Reply::Done);
}

/// Builds an in-memory Raft group whose period ledgers are not upgraded. Its one task has an
/// unfinished period for each day from `first` to 2 March 2027, in a time zone with daylight saving time.
fn catching_up(first: &str) -> MemoryGroup {
    let json = format!(
        r#"{{"schedule":{{"cron":"0 1 * * *","timezone":"Europe/London"}},"period":{{"unit":"day","first":"{first}","catch_up":1000}},"callback":{{"url":"http://x/"}}}}"#
    );
    let mut group = MemoryGroup::default();
    write(
        &mut group,
        Intent::Create(read::whole(json.as_bytes(), "default", DUE_MS).expect("valid")),
        DUE_MS - 1,
    );
    let Ok(task) = group.task(key());
    let open = open_due(
        &task.expect("created"),
        &group.state_of(key()),
        RestoredLedgers::default(),
        DUE_MS,
    );
    group.apply(open.expect("due"));
    group
}

fn upgraded(first: &str) -> MemoryGroup {
    let mut group = catching_up(first);
    group.apply(LedgerOp::upgrade(key(), DUE_MS));
    group
}

fn ledger(group: &MemoryGroup) -> PeriodLedger {
    group.state_of(key()).any_ledger().expect("a ledger").clone()
}

#[test]
fn packed_bytes_are_frozen() {
    let import = Action::Import(id(), Box::new(PackedLedger::of(&ledger(&upgraded("2027-02-27")))));
    assert_eq!(
        hex(&import.on(key(), Stamp::default())),
        "2001e3b98a4da31a127d4bde6e43033f66ba0000050174008ca30190a3018080bfc5c034015500000000020000000002008ca301000098c60280a0d9a0bf3480d8f2c9bf3480dd9ac7c03480d8f2c9bf34000180dd9ac7c03405008ca30100000100008da30100009ac60280d8f2c9bf3480908cf3bf3480dd9ac7c03480908cf3bf34000001010100020000010000000000000000"
    );
}

#[test]
fn an_upgrade_packs_two_years_of_waiting_days_into_a_few_bytes() {
    let (old, new) = (catching_up("2025-03-03"), upgraded("2025-03-03"));
    assert_eq!(ledger(&old).entries, ledger(&new).entries);
    let [old, new] = [old, new].map(|group| encode_state(&group.state_of(key())).len());
    assert!(old > 25_000 && new < 600, "{old} and {new} bytes");
}

#[test]
fn an_unfinished_ledger_of_a_deleted_task_expires_only_before_the_marker() {
    for has_marker in [false, true] {
        let mut group = catching_up("2027-03-01");
        write(&mut group, Intent::Delete(Condition::None), DUE_MS + 1);
        if has_marker {
            group.apply(crate::history::begin_current_rules());
        }
        group.apply(Op::Expire {
            key: key(),
            at_ms: 2 * DUE_MS,
        });
        let Ok(state) = group.state(key());
        let is_indexed = state.map(|state| {
            index_terms_of(&state).any(|index_term| index_term == IndexTerm::Label(WITH_UNFINISHED_PERIOD))
        });
        assert_eq!(is_indexed, has_marker.then_some(true));
    }
}

#[test]
fn a_run_in_flight_at_a_delete_is_in_doubt_until_its_result() {
    for (has_succeeded, wanted) in [(true, None), (false, Some(false))] {
        let mut group = upgraded("2027-03-02");
        let fire = group.state_of(key()).live[0].fire;
        let doubt = |group: &MemoryGroup| ledger(group).open().next().map(|failure| failure.is_in_doubt());
        write(&mut group, Intent::Delete(Condition::None), DUE_MS + 1);
        assert_eq!(doubt(&group), Some(true));
        group.apply(Action::Report { fire, has_succeeded }.on(key(), Stamp::default()));
        assert_eq!(doubt(&group), wanted);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(69), failure_persistence: None, ..ProptestConfig::with_cases(100) })]

    #[test]
    fn a_packed_backlog_changes_like_an_unpacked_one(removed in prop::collection::vec((0..8_u32, any::<bool>()), 6)) {
        let mut packed = ledger(&upgraded("2026-10-22"));
        let mut whole = (*packed.entries).clone();
        for (place, is_stored) in removed {
            let index = packed.first + place;
            prop_assert_eq!(packed.entries.map_to_edit(index).remove(&index), whole.remove(&index));
            prop_assert_eq!(packed.entries.pack(), Ranges::of(whole.values()));
            prop_assert_eq!(&*packed.entries, &whole);
            if is_stored {
                packed = *PackedLedger::of(&packed).unpack();
            }
        }
    }

    #[test]
    fn packing_loses_nothing(changes in prop::collection::vec(0..12_u8, 30)) {
        let mut ledger = ledger(&upgraded("2027-02-01"));
        for (index, change) in (ledger.first..).zip(changes) {
            let entry = ledger.entries.get_mut(&index).expect("opened");
            match change {
                0 => drop(ledger.entries.remove(&index)),
                1 => entry.span_ms = (0, 0),
                2 => entry.not_before_ms = 0,
                3 => entry.note.push('n'),
                4..8 => {
                    let unmet = Unmet { period: Some(entry.run.label()), due_ms: 1 };
                    let status = ParentStatus::Unmet { task: "p".to_owned(), unmet, is_overdue: false };
                    entry.stage = Stage::Waiting(status);
                }
                _ => {}
            }
        }
        prop_assert_eq!(*PackedLedger::of(&ledger).unpack(), ledger);
    }
}
