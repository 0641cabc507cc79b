//! Limits the cost of due-time searches with a budget of steps. See doc/design/schedules.md#search-budgets.
//!
//! A search's step count depends only on its input, so it is the same on every node. The counter is thread-local: a
//! budget covers every search that its closure makes, however deeply nested, and no function can forget to pass it on.

use std::cell::Cell;

use xcron_types::limits::QUICK_STEPS_MAX;

thread_local! {
    static SPENT: Cell<u64> = const { Cell::new(0) };
    /// The value of `SPENT` at which the innermost budget is used up.
    static END: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// Runs `work`, and returns its result if its searches took at most `budget` steps. The steps also count towards any
/// enclosing budget.
///
/// Once the budget is used up, searches stop finding and counting due times, so `work` ends soon and `None` is
/// returned. Due times found before that point are correct.
pub fn within<T>(budget: u64, work: impl FnOnce() -> T) -> Option<T> {
    let outer = Outer(END.get());
    let end = spent().saturating_add(budget).min(outer.0);
    END.set(end);
    let result = work();
    (spent() <= end).then_some(result)
}

/// Runs `work` with a small step budget, suitable for a thread that must not block. Returns `None` if the budget is
/// exceeded.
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

/// Charges `steps` to the budget without checking it, for short work that is done in any case.
pub(super) fn charge_search_budget(steps: u64) {
    SPENT.set(spent().saturating_add(steps));
}

/// Charges `steps` to the budget before the work is done. `None` means that the budget is used up, and the search must
/// end.
#[must_use]
pub(super) fn try_charge_search_budget(steps: u64) -> Option<()> {
    charge_search_budget(steps);
    (spent() <= END.get()).then_some(())
}

/// A guard that restores the enclosing budget, even after a panic, because the thread is reused for other work.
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
        let results = [10, 11, 100].map(|steps| within(10, || try_charge_search_budget(steps)));
        assert_eq!(results, [Some(Some(())), None, None]);
    }

    #[test]
    fn inner_budgets_count_towards_the_outer_one() {
        assert_eq!(within(10, || within(100, || try_charge_search_budget(11))), None);
        assert_eq!(within(10, || within(5, || try_charge_search_budget(6))), Some(None));
        assert_eq!(
            within(10, || [6, 6].map(|steps| within(8, || try_charge_search_budget(steps)))),
            None
        );
    }

    #[test]
    fn a_panic_leaves_no_budget_behind() {
        assert!(std::panic::catch_unwind(|| within(0, || panic!("expected in this test"))).is_err());
        assert_eq!(try_charge_search_budget(1), Some(()));
    }
}
