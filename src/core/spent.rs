//! *Spent* due times: those that a client has skipped, or whose run took place at another time. No change of the
//! schedule or the calendar may make one run again.

use crate::reason::Reason;
use crate::task::TaskState;
use xcron_schedule::Timetable;

/// Whether a client has already skipped this due time of `timetable`, or run it early.
pub(crate) fn is_spent(timetable: &Timetable, state: &TaskState, due_ms: u64) -> bool {
    spent(timetable, state).any(|spent_ms| spent_ms == due_ms)
}

/// The first due time from `due_ms` on that a client has neither skipped nor run early.
pub(crate) fn skip_spent_due_times(timetable: &Timetable, state: &TaskState, due_ms: Option<u64>) -> Option<u64> {
    let spent: Vec<u64> = spent(timetable, state).collect();

    let mut due_ms = due_ms?;
    while spent.contains(&due_ms) {
        due_ms = timetable.next_after(due_ms)?;
    }
    Some(due_ms)
}

/// The spent due times of the task, as `timetable` has them.
pub(crate) fn spent(timetable: &Timetable, state: &TaskState) -> impl Iterator<Item = u64> {
    // Before run tracking, skipped due times were recorded only as outcomes, so check those too.
    let skipped = state.outcomes.iter().filter(|ended| ended.reason == Reason::Asked);
    let all = skipped
        .map(|ended| ended.fire.due_ms)
        .chain(state.tracking.spent_due_times.iter().copied());
    all.filter_map(|due_ms| match timetable.business() {
        Some(business) if !timetable.has(due_ms) => business.moved_to_ms(due_ms),
        _ => Some(due_ms),
    })
}
