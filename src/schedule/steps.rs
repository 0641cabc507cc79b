//! Counts the work of searches in steps, and ends a search when its budget is used up. See doc/decisions/044-searches.md.
//!
//! The steps of a search depend only on its input, so they are the same on every node. The count belongs to the thread: a budget
//! covers every search that its closure makes, however deep, and no function between them can forget to pass it on.

use std::cell::Cell;

use xcron_types::limits::QUICK_STEPS_MAX;

thread_local! {
    static SPENT: Cell<u64> = const { Cell::new(0) };
    /// The value of `SPENT` at which the nearest budget is used up.
    static END: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// The result of `work`, if its searches take at most `budget` steps. They also count towards a budget around this one.
///
/// When the budget is used up, searches find no further due time and stop counting due times. So `work` ends soon, and its result
/// is dropped. A due time that it has found until then is right.
pub fn within<T>(budget: u64, work: impl FnOnce() -> T) -> Option<T> {
    let outer = Outer(END.get());
    let end = spent().saturating_add(budget).min(outer.0);
    END.set(end);
    let result = work();
    (spent() <= end).then_some(result)
}

/// The result of `work`, if it is short enough for a thread that others wait for.
pub fn quickly<T>(work: impl FnOnce() -> T) -> Option<T> {
    within(QUICK_STEPS_MAX, work)
}

/// The result of `work`, and the steps that it took.
pub fn counted<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let before = spent();
    (work(), spent() - before)
}

fn spent() -> u64 {
    SPENT.get()
}

/// Counts work that is short and is done in any case.
pub(super) fn count(steps: u64) {
    SPENT.set(spent().saturating_add(steps));
}

/// Counts work before it is done. `None`: the budget is used up, and the search must end.
#[must_use]
pub(super) fn spend(steps: u64) -> Option<()> {
    count(steps);
    (spent() <= END.get()).then_some(())
}

/// Restores the budget around this one, also after a panic: the thread goes on with other work.
struct Outer(u64);

impl Drop for Outer {
    fn drop(&mut self) {
        END.set(self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_met_to_the_step() {
        let results = [10, 11, 100].map(|steps| within(10, || spend(steps)));
        assert_eq!(results, [Some(Some(())), None, None]);
    }

    #[test]
    fn inner_budgets_count_towards_the_outer_one() {
        assert_eq!(within(10, || within(100, || spend(11))), None);
        assert_eq!(within(10, || within(5, || spend(6))), Some(None));
        assert_eq!(within(10, || [6, 6].map(|steps| within(8, || spend(steps)))), None);
    }

    #[test]
    fn a_panic_leaves_no_budget_behind() {
        assert!(std::panic::catch_unwind(|| within(0, || panic!("expected in this test"))).is_err());
        assert_eq!(spend(1), Some(()));
    }
}
