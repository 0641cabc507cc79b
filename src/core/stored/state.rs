//! The stored form of a task's state: the fields that every fire changes, and sections for those that few tasks need. Also the
//! pages of its history.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::PeriodLedger;
use crate::features::periods::packed::PackedLedger;
use crate::stored::sections::{Sections, sections};
use crate::stored::{RecordError, decode, versioned};
use crate::target::Target;
use crate::task::lifecycle::Lifecycle;
use crate::task::tracking::StoredTracking;
use crate::task::{
    AttemptRecord, Counts, DefinitionSummary, FailureStore, HistoryPage, HistoryPages, Life, LiveFire, Outcome,
    TaskState,
};

const STATE_V1: u8 = 1;
const WHAT: &str = "task state";
const PAGE_V1: u8 = 1;
/// Like version 1, followed by the log indexes of the attempts.
const PAGE_V2: u8 = 2;

// The sections of a state. Append-only.
sections! {
    REPEATED = 1,
    MANUAL_FIRES = 2,
    TOUCHED = 3,
    PAUSE = 4,
    IDEMPOTENCY_RECORDS = 5,
    PAGES = 6,
    BEGUN = 7,
    LABELS = 8,
    FAILED = 9,
    DELAY = 10,
    FLOW = 11,
    HISTORY = 12,
    ON_RESULT = 13,
    RESULTS = 14,
    QUEUED = 15,
    ID = 16,
    CARRIED = 17,
    MOVED_FROM = 18,
    LOG_INDEXES = 19,
    DETAILS = 20,
    FAILURE_STREAK = 21,
    JOBS = 22,
    LIFECYCLE = 23,
    ALERTED = 24,
    RETRY_INDEXED = 25,
    EXCLUSIVE_JOBS = 26,
    CALENDAR = 27,
    STAYS_PENDING = 28,
    TEMPLATE = 29,
    TEMPLATED = 30,
    TRACKING = 31,
    LEDGER = 32,
    PACKED_LEDGER = 33,
    RETIRED_LEDGER = 34,
    OVERDUE = 35,
    CLEARED = 36,
    PARKED = 37,
    RUN_FAILURES = 38,
    FAILURE_RANGES = 39,
    IMPORTED = 40,
    HAS_REVISIONS = 41,
    RUN_BODIES = 42,
    MISSED_IN_DOUBT = 43,
    OWED_RETRIES = 44,
}

#[derive(Serialize, Deserialize)]
struct StateV1<'a> {
    target: Target,
    revision: u32,
    life: Life,
    next_due_ms: Option<u64>,
    dues_past: u64,
    counts: Counts,
    live: Cow<'a, [LiveFire]>,
    outcomes: Cow<'a, [Outcome]>,
    attempts: Cow<'a, [AttemptRecord]>,
    expire_ms: Option<u64>,
    #[serde(borrow)]
    sections: Sections<'a>,
}

pub fn encode_state(state: &TaskState) -> Vec<u8> {
    let summary = &state.definition_summary;
    let upgraded = state.ledger.as_deref().filter(|ledger| ledger.is_upgraded());
    let mut sections = Sections::default();
    sections.put(REPEATED, (state.repeated != 0).then_some(&state.repeated));
    sections.put(MANUAL_FIRES, (state.manual_fires != 0).then_some(&state.manual_fires));
    sections.put(TOUCHED, state.is_touched.then_some(&()));
    sections.put(PAUSE, state.pause.as_ref());
    sections.put(IDEMPOTENCY_RECORDS, unless_default(&state.idempotency_records));
    sections.put(PAGES, (state.pages != HistoryPages::default()).then_some(&state.pages));
    sections.put(BEGUN, (state.begun != 0).then_some(&state.begun));
    sections.put(LABELS, (!summary.labels.is_empty()).then_some(&summary.labels));
    let failed = recent_failures_to_store(state);
    sections.put(FAILED, (!failed.is_empty()).then_some(&failed));
    sections.put(DELAY, (state.delay_ms != 0).then_some(&state.delay_ms));
    sections.put(FLOW, summary.flow);
    sections.put(HISTORY, unless_default(&summary.history));
    sections.put(ON_RESULT, summary.on_result);
    sections.put(RESULTS, (!state.results.is_empty()).then_some(&state.results));
    sections.put(QUEUED, summary.is_queued.then_some(()));
    sections.put(ID, summary.id.as_ref());
    sections.put(CARRIED, (state.carried != 0).then_some(state.carried));
    sections.put(MOVED_FROM, (state.moved_from_ms != 0).then_some(state.moved_from_ms));
    sections.put(LOG_INDEXES, AttemptRecord::log_indexes(&state.attempts));
    sections.put(DETAILS, unless_default(&state.details));
    sections.put(FAILURE_STREAK, unless_default(&state.failure_streak));
    sections.put(JOBS, unless_default(&state.jobs));
    sections.put(LIFECYCLE, unless_default(&state.lifecycle));
    sections.put(ALERTED, unless_default(&state.alerted));
    sections.put(RETRY_INDEXED, state.is_retry_indexed.then_some(()));
    sections.put(EXCLUSIVE_JOBS, summary.has_exclusive_jobs.then_some(()));
    sections.put(CALENDAR, summary.calendar.map(|id| (id, state.calendar_ms)));
    sections.put(STAYS_PENDING, summary.stays_pending.then_some(()));
    sections.put(TEMPLATE, summary.is_template.then_some(()));
    sections.put(TEMPLATED, unless_default(&state.templated));
    let tracking = StoredTracking::of(&state.tracking, state.failures.retried());
    sections.put(TRACKING, (!tracking.is_empty()).then_some(&tracking));
    sections.put(LEDGER, state.ledger.as_ref().filter(|_| upgraded.is_none()));
    sections.put(PACKED_LEDGER, upgraded.map(PackedLedger::of));
    sections.put(RETIRED_LEDGER, state.retired_ledger.as_deref().map(PackedLedger::of));
    sections.put(OVERDUE, state.overdue.as_ref());
    sections.put(CLEARED, state.lifecycle.saved_for_undelete());
    sections.put(PARKED, unless_default(&state.tracking.parked));
    sections.put(RUN_FAILURES, unless_default(&state.run_failures));
    sections.put(FAILURE_RANGES, unless_default(state.failures.ranges()));
    sections.put(IMPORTED, unless_default(&state.imported_ms));
    sections.put(HAS_REVISIONS, state.has_revisions.then_some(()));
    sections.put(RUN_BODIES, unless_default(&state.run_bodies));
    let missed_in_doubt_before = state.any_ledger().map_or(0, |ledger| ledger.missed_in_doubt_before);
    sections.put(MISSED_IN_DOUBT, unless_default(&missed_in_doubt_before));
    sections.put(OWED_RETRIES, state.has_owed_retries.then_some(()));
    let record = StateV1 {
        target: state.target,
        revision: state.revision,
        life: state.life,
        next_due_ms: state.next_due_ms,
        dues_past: state.dues_past,
        counts: state.counts,
        live: Cow::Borrowed(&state.live),
        outcomes: Cow::Borrowed(&state.outcomes),
        attempts: Cow::Borrowed(&state.attempts),
        expire_ms: state.expire_ms,
        sections,
    };
    versioned(STATE_V1, &record)
}

/// Leaves out the recent failures that are derived from an upgraded ledger.
fn recent_failures_to_store(state: &TaskState) -> Cow<'_, [Outcome]> {
    match &state.ledger {
        Some(ledger) if ledger.is_upgraded() => state.failures.recent_with_own_body().collect(),
        _ => Cow::Borrowed(state.failures.recent()),
    }
}

fn unless_default<T: Default + PartialEq>(value: &T) -> Option<&T> {
    (*value != T::default()).then_some(value)
}

pub fn decode_state(bytes: &[u8]) -> Result<TaskState, RecordError> {
    let record: StateV1<'_> = decode(WHAT, STATE_V1, bytes)?;
    let sections = &record.sections;
    sections.check(WHAT, SECTIONS)?;
    let (calendar, calendar_ms) = sections.get(WHAT, CALENDAR)?.unzip();
    let upgraded = decode_packed_ledger(sections, PACKED_LEDGER)?;
    let mut failed: Vec<Outcome> = sections.get(WHAT, FAILED)?.unwrap_or_default();
    if let Some(ledger) = &upgraded {
        failed.extend(ledger.failures());
    }
    let mut lifecycle: Lifecycle = sections.get(WHAT, LIFECYCLE)?.unwrap_or_default();
    lifecycle.set_saved_for_undelete(sections.get(WHAT, CLEARED)?);
    let tracking: StoredTracking<'_> = sections.get(WHAT, TRACKING)?.unwrap_or_default();
    let (mut tracking, retried) = tracking.into_parts();
    if let Some(parked) = sections.get(WHAT, PARKED)? {
        tracking.edit(|tracked| tracked.parked = parked);
    }
    Ok(TaskState {
        calendar_ms: calendar_ms.unwrap_or(0),
        has_revisions: sections.has(HAS_REVISIONS),
        run_bodies: sections.get(WHAT, RUN_BODIES)?.unwrap_or_default(),
        imported_ms: sections.get(WHAT, IMPORTED)?.unwrap_or(0),
        ledger: upgraded.or(sections.get(WHAT, LEDGER)?),
        retired_ledger: decode_packed_ledger(sections, RETIRED_LEDGER)?,
        tracking,
        templated: sections.get(WHAT, TEMPLATED)?.unwrap_or_default(),
        repeated: sections.get(WHAT, REPEATED)?.unwrap_or(0),
        manual_fires: sections.get(WHAT, MANUAL_FIRES)?.unwrap_or(0),
        is_touched: sections.get::<()>(WHAT, TOUCHED)?.is_some(),
        moved_from_ms: sections.get(WHAT, MOVED_FROM)?.unwrap_or(0),
        carried: sections.get(WHAT, CARRIED)?.unwrap_or(0),
        pause: sections.get(WHAT, PAUSE)?,
        idempotency_records: sections.get(WHAT, IDEMPOTENCY_RECORDS)?.unwrap_or_default(),
        target: record.target,
        revision: record.revision,
        life: record.life,
        next_due_ms: record.next_due_ms,
        dues_past: record.dues_past,
        counts: record.counts,
        definition_summary: DefinitionSummary {
            id: sections.get(WHAT, ID)?,
            labels: sections.get(WHAT, LABELS)?.unwrap_or_default(),
            flow: sections.get(WHAT, FLOW)?,
            history: sections.get(WHAT, HISTORY)?.unwrap_or_default(),
            on_result: sections.get(WHAT, ON_RESULT)?,
            is_queued: sections.get::<()>(WHAT, QUEUED)?.is_some(),
            has_exclusive_jobs: sections.get::<()>(WHAT, EXCLUSIVE_JOBS)?.is_some(),
            is_template: sections.has(TEMPLATE),
            stays_pending: sections.has(STAYS_PENDING),
            calendar,
        },
        results: sections.get(WHAT, RESULTS)?.unwrap_or_default(),
        failures: FailureStore::of(failed, sections.get(WHAT, FAILURE_RANGES)?.unwrap_or_default(), retried),
        live: record.live.into_owned(),
        run_failures: sections.get(WHAT, RUN_FAILURES)?.unwrap_or_default(),
        has_owed_retries: sections.has(OWED_RETRIES),
        outcomes: record.outcomes.into_owned(),
        attempts: AttemptRecord::with_log_indexes(record.attempts.into_owned(), sections.get(WHAT, LOG_INDEXES)?),
        begun: sections.get(WHAT, BEGUN)?.unwrap_or(0),
        delay_ms: sections.get(WHAT, DELAY)?.unwrap_or(0),
        pages: sections.get(WHAT, PAGES)?.unwrap_or_default(),
        expire_ms: record.expire_ms,
        details: sections.get(WHAT, DETAILS)?.unwrap_or_default(),
        failure_streak: sections.get(WHAT, FAILURE_STREAK)?.unwrap_or_default(),
        is_retry_indexed: sections.get::<()>(WHAT, RETRY_INDEXED)?.is_some(),
        jobs: sections.get(WHAT, JOBS)?.unwrap_or_default(),
        lifecycle,
        overdue: sections.get(WHAT, OVERDUE)?,
        alerted: sections.get(WHAT, ALERTED)?.unwrap_or_default(),
    })
}

/// Decodes the ledger in the section `number`, together with the part of it that has a section of its own.
fn decode_packed_ledger(sections: &Sections<'_>, number: u8) -> Result<Option<Box<PeriodLedger>>, RecordError> {
    let Some(packed) = sections.get::<Box<PackedLedger>>(WHAT, number)? else {
        return Ok(None);
    };

    let mut ledger = packed.unpack();
    ledger.missed_in_doubt_before = sections.get(WHAT, MISSED_IN_DOUBT)?.unwrap_or(0);
    Ok(Some(ledger))
}

/// The encoding of [`crate::secondary_index::periodic`], the label of recurring tasks.
const RECURRING_LABEL: [u8; 10] = [231, 138, 158, 155, 143, 217, 213, 143, 136, 1];

/// Returns [`TaskState::is_recurring`] for an encoded state. Every delete asks, and the state of an order lacks the bytes of
/// the label, so it need not be decoded.
pub fn is_state_recurring(bytes: &[u8]) -> Result<bool, RecordError> {
    let has_label_bytes = bytes.array_windows().any(|window| *window == RECURRING_LABEL);
    Ok(has_label_bytes && decode_state(bytes)?.is_recurring())
}

/// The facts about a task's state that can be read without decoding its sections.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StateOutline {
    /// Whether the task has a ledger, whether active or retired.
    pub has_ledger: bool,
    /// Whether the task has had at most one due time, has none left, and is not paused, like a deleted or finished order.
    pub is_past_only_due_time: bool,
}

pub fn outline_state(bytes: &[u8]) -> Result<StateOutline, RecordError> {
    let record: StateV1<'_> = decode(WHAT, STATE_V1, bytes)?;
    let sections = &record.sections;
    Ok(StateOutline {
        has_ledger: sections.has(LEDGER) || sections.has(PACKED_LEDGER) || sections.has(RETIRED_LEDGER),
        is_past_only_due_time: record.next_due_ms.is_none() && record.dues_past < 2 && !sections.has(PAUSE),
    })
}

pub fn encode_page(page: &HistoryPage) -> Vec<u8> {
    match AttemptRecord::log_indexes(&page.attempts) {
        Some(indexes) => versioned(PAGE_V2, &(page, indexes)),
        None => versioned(PAGE_V1, page),
    }
}

pub fn decode_page(bytes: &[u8]) -> Result<HistoryPage, RecordError> {
    let what = "page of the history";
    if bytes.first() == Some(&PAGE_V1) {
        return decode(what, PAGE_V1, bytes);
    }
    let (HistoryPage { outcomes, attempts }, indexes) = decode(what, PAGE_V2, bytes)?;
    Ok(HistoryPage {
        outcomes,
        attempts: AttemptRecord::with_log_indexes(attempts, Some(indexes)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_state_tells_whether_its_task_is_recurring() {
        let label = crate::secondary_index::periodic();
        // The due time has the bytes of the label too.
        let mut state = TaskState::new(label, Target::default());
        assert_eq!(is_state_recurring(&encode_state(&state)), Ok(false));

        state.next_due_ms = Some(1);
        state.definition_summary.labels = vec![7, label];
        assert_eq!(is_state_recurring(&encode_state(&state)), Ok(true));
    }
}
