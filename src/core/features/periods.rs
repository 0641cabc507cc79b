//! Periods: a task with `period` runs once for each hour, day, week or month, whatever happens to its schedule
//! (doc/design/schedules.md#periods).
//!
//! The task's *ledger* records the state of each period. A due time sends no request itself: it *opens* every period up
//! to its own, and each opened period then gets a run.
//!
//! | From | Event | To |
//! |---|---|---|
//! | unopened | a due time reaches the period, or a client starts it | waiting |
//! | unopened | a due time reaches the period, but `catch_up` is exceeded | missed |
//! | waiting | the parent tasks are done, and no other period blocks this one | running |
//! | running | the run succeeds | succeeded |
//! | running | the run fails for good, or is cancelled | failed |
//! | failed, missed | a client retries the period | waiting |
//! | waiting, failed, missed | a person resolves the period | resolved |
//!
//! Succeeded and resolved periods are *closed*. Failed and missed periods are *open failures*. A failed period is *in
//! doubt* if its work may have been done anyway, for example after a restore. Running a closed period again begins a
//! new *round*, which has a new `webhook-id`.
//!
//! For example, a daily task processes the previous day, and the cluster is down on 3 March. The due time on 4 March
//! then opens the periods of 2 and 3 March, and the older one starts first.
//!
//! - `ledger.rs` defines the state, and `advance.rs` updates it after each operation.
//! - The leader opens periods in `due.rs`, handles client requests in `request.rs`, and queries parent tasks in
//!   `needs.rs`.
//! - `define.rs` adapts a ledger to a new definition, and `review.rs` computes the periods that this affects.
//! - `retired.rs` keeps the ledger of a task that was deleted or has lost its `period`.
//!
//! Some cases need care:
//!
//! - **Edits.** The effect of a resume, of adding `period` again or of `end_at` depends on time zones. So the
//!   operation only sets a timer, and the leader reviews the ledger before it sends anything (`periods/review.rs`).
//! - **Pauses.** A period whose due time passes during a pause is listed as waiting, and can be run without `early`.
//!   Otherwise a monthly statement would be invisible for a month.
//! - **`xcron-stop`** does not end the task. Otherwise a bank that has withdrawn one file would stop all later days.
//!
//! Two concurrent writes can create a cycle of `needs`, whose tasks then wait and raise an alert.
//!
//! When a period is run again, the new round is numbered by a hash that includes the generation. A counter would
//! repeat after a restore, and the receiver would drop the run as a duplicate.
//!
//! Calendars often lose their past holidays when a new year is imported. A cluster recognises those dates by the
//! calendar's earlier versions, but an export has only the current one. So each exported ledger lists its former
//! holidays (`periods/holidays.rs`). Otherwise the importing cluster would report them as days in doubt.

mod advance;
pub(crate) mod apply;
pub mod coarse;
pub mod dates;
pub(crate) mod define;
pub mod due;
pub mod effect;
pub mod form;
mod holidays;
pub mod ledger;
pub mod list;
pub mod needs;
pub mod notes;
pub(crate) mod owed;
pub mod packed;
pub mod request;
pub mod retired;
mod review;
pub mod rule;
#[cfg(test)]
mod tests;
