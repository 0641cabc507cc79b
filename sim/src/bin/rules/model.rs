//! The five rules of doc/start/rules.md, written once more. It uses nothing of the product.
//!
//! The rules leave the exact times of retries open, so the model gives bounds. Times are in seconds.

use crate::case::{Case, END, EXCLUDED, GRACE, HOUR, MINUTE, Meanwhile, TaskKind, Trouble};

/// How long a request to a hanging receiver takes.
pub const TIMEOUT: u64 = 5 * MINUTE;
/// Work is overdue this long after its due time.
pub const OVERDUE_AFTER: u64 = 15 * MINUTE;
/// The time within which a chat hears of something.
const HEARD_WITHIN: u64 = 6 * MINUTE;

/// The outcome that the rules predict for the work of one due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The work is done once, by this time at the latest.
    DoneBy(u64),
    /// The work is never done, and a person is told so.
    Undone,
    /// The work is never done, because the due time does not count.
    Dropped,
    /// The rules allow the work to be done once or not at all.
    Open,
}

pub fn fate(case: &Case, due: u64) -> Fate {
    if !case.times.covers(due) {
        // The previous run's request may still hang.
        let delay = if case.trouble == Trouble::Hang { TIMEOUT } else { 0 };
        return Fate::DoneBy(due + delay + MINUTE);
    }

    if sends_nothing(case.trouble) {
        fate_after_pause(case, due)
    } else {
        fate_after_failures(case, due)
    }
}

/// Rule 4: a pause is an outage without attempts, as the death of the node is.
pub fn sends_nothing(trouble: Trouble) -> bool {
    matches!(
        trouble,
        Trouble::DeadNode | Trouble::TaskPause { .. } | Trouble::FlowPause { .. }
    )
}

fn fate_after_pause(case: &Case, due: u64) -> Fate {
    let until = case.times.until;
    let is_recurring = matches!(
        case.task,
        TaskKind::Latest | TaskKind::All | TaskKind::Skip | TaskKind::Exclude
    );

    match case.task {
        _ if is_recurring && matches!(case.trouble, Trouble::TaskPause { .. }) => Fate::Dropped,
        TaskKind::Latest if due + HOUR < until => Fate::Dropped,
        TaskKind::Skip => Fate::Undone,
        TaskKind::Grace if due + GRACE < until => Fate::Undone,
        _ => Fate::DoneBy(after_exclusion(case, until + MINUTE)),
    }
}

fn fate_after_failures(case: &Case, due: u64) -> Fate {
    let until = case.times.until;
    let resumes = resumption(case);
    let hanging = if case.trouble == Trouble::Hang { 2 * TIMEOUT } else { 0 };

    // Rules 1 and 3: the last moment for an attempt.
    let last_moment = match case.task {
        TaskKind::Latest => due + HOUR,
        TaskKind::Skip => due + 11 * MINUTE,
        TaskKind::Grace => due + GRACE,
        _ => u64::MAX,
    };

    match case.task {
        TaskKind::AtMostOnce if case.trouble != Trouble::NoConnection => Fate::Undone,
        _ if last_moment < until => Fate::Undone,
        // The run's sixth attempt comes after eight to ten minutes.
        TaskKind::Skip if until + hanging < due + 8 * MINUTE => Fate::DoneBy(last_moment),
        TaskKind::Skip => Fate::Open,
        TaskKind::Grace if until + hanging < last_moment => Fate::DoneBy(resumes.min(last_moment)),
        _ if resumes >= last_moment || resumes >= END => Fate::Open,
        _ => Fate::DoneBy(after_exclusion(case, resumes)),
    }
}

/// Rule 2: the latest time at which a waiting run is sent again.
fn resumption(case: &Case) -> u64 {
    let until = case.times.until;
    // A request that began just before the end hangs on, and its run then waits as long again.
    let hanging = if case.trouble == Trouble::Hang { 2 * TIMEOUT } else { 0 };
    let tests_its_path = case.task == TaskKind::Period && matches!(case.trouble, Trouble::Status(500..));

    if is_free(case.trouble) || tests_its_path {
        until + MINUTE
    } else if case.meanwhile == Meanwhile::OthersFail {
        // The other task's next run comes after half a minute.
        until + hanging + 30 + MINUTE
    } else if case.task == TaskKind::Original {
        72 * HOUR
    } else {
        until + hanging + HOUR
    }
}

fn is_free(trouble: Trouble) -> bool {
    matches!(trouble, Trouble::NoConnection | Trouble::Status(429))
}

/// Rule 3: an attempt that may come as late as `time` waits for the end of an exclusion.
fn after_exclusion(case: &Case, time: u64) -> u64 {
    if case.task == TaskKind::Exclude && time > EXCLUDED.start {
        time.max(EXCLUDED.end + MINUTE)
    } else {
        time
    }
}

/// Rules 3 and 4: whether a request for `due` may begin at `time`.
pub fn may_send(case: &Case, due: u64, time: u64) -> bool {
    let is_held = sends_nothing(case.trouble) && case.times.covers(time);
    let is_bound = match case.task {
        TaskKind::Grace => time > due + GRACE,
        TaskKind::Exclude => EXCLUDED.contains(&time),
        _ => false,
    };
    time >= due && !is_held && !is_bound
}

/// Rule 2: the most requests that may have reached the handler when `age` has passed since the first.
pub fn requests_max(case: &Case, age: u64) -> u64 {
    // The node does not record a request that is in flight when it is killed.
    let unrecorded = u64::from(case.loses_leader());
    match case.task {
        TaskKind::AtMostOnce => 1,
        TaskKind::Skip => 6 + unrecorded,
        _ if is_free(case.trouble) => u64::MAX,
        TaskKind::Period if matches!(case.trouble, Trouble::Status(500..)) => u64::MAX,
        TaskKind::Original => 6 + unrecorded,
        // Twelve in the first hour, one in each further hour, and one ahead. A handler that is safe to repeat may get
        // one more after each sign of a recovery.
        TaskKind::Period => 12 + age.div_ceil(HOUR) + 6,
        _ => 12 + age.div_ceil(HOUR).max(1) + unrecorded,
    }
}

/// Rule 5: when the chat must have heard that the work of `due` is undone or overdue.
pub fn heard_by(case: &Case, due: u64) -> u64 {
    match case.trouble {
        Trouble::DeadNode | Trouble::TaskPause { has_end: true } | Trouble::FlowPause { has_end: true } => {
            case.times.until + OVERDUE_AFTER + HEARD_WITHIN
        }
        _ => due + OVERDUE_AFTER + HEARD_WITHIN,
    }
}

/// Rule 4: the time from which the work of `due` counts as late.
pub fn expected_from(case: &Case, due: u64) -> u64 {
    match case.trouble {
        Trouble::TaskPause { has_end: true } | Trouble::FlowPause { has_end: true } => due.max(case.times.until),
        _ => due,
    }
}

/// Rules 1 and 3: the open failures at the end. Only a request that must not be repeated leaves one.
pub fn open_failures(case: &Case) -> u64 {
    let is_undone = case.due_times().iter().any(|due| fate(case, *due) == Fate::Undone);
    u64::from(case.task == TaskKind::AtMostOnce && is_undone)
}
