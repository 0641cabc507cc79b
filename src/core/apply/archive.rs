//! Keeps the state of a task small: old outcomes move into pages of the history, and pages that are too many or too old are
//! removed.

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::op::Reply;
use crate::task::{HistoryLimit, HistoryPage, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::limits::{HISTORY_PAGE_OUTCOMES, OUTCOMES_KEPT};

impl<V: View> Batch<'_, V> {
    /// Called after every operation, and not once for each batch: replicas may apply the same operations in different batches.
    pub(crate) fn archive(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let (view, is_tracking) = (self.view, self.follows(ApplyRule::TrackRuns)?);
        let Some(loaded) = self.loaded_tasks.get_mut(&key) else {
            return Ok(());
        };
        let Some(state) = loaded.state.as_mut() else {
            return Ok(());
        };
        let limit = state.definition_summary.history;
        let least = if is_tracking {
            state.history_min().div_ceil(HISTORY_PAGE_OUTCOMES)
        } else {
            0
        };
        while state.outcomes.len() > OUTCOMES_KEPT {
            let page = oldest_outcomes(state);
            state.archive_bodies(state.pages.end, &page.outcomes);
            loaded.pages.insert(state.pages.end, Some(page));
            state.pages.end += 1;
            let now_ms = state.outcomes.last().map_or(0, |newest| newest.at_ms);
            while state.pages.count() > 0 {
                let oldest = state.pages.first;
                let is_over = state.pages.count() > limit.pages()
                    || state.pages.count() as usize > least && {
                        let page = match loaded.pages.get(&oldest) {
                            Some(page) => page.clone(),
                            None => view.page(key, oldest)?,
                        };
                        is_old(page.as_ref(), limit, now_ms)
                    };
                if !is_over {
                    break;
                }
                loaded.pages.insert(oldest, None);
                state.pages.first += 1;
            }
        }
        loaded.first_new_outcome = state.outcomes.len();
        Ok(())
    }

    /// Removes the pages below `first`.
    pub(crate) fn trim(&mut self, key: TaskKey, first: u32) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        let pages = loaded.state.as_mut().map(|state| &mut state.pages);
        let Some(pages) = pages.filter(|pages| pages.first < first && first <= pages.end) else {
            return Ok(Reply::Changed);
        };
        loaded.pages.extend((pages.first..first).map(|number| (number, None)));
        pages.first = first;
        Ok(Reply::Done)
    }
}

/// Takes the oldest outcomes out of the state, with their attempts.
fn oldest_outcomes(state: &mut TaskState) -> HistoryPage {
    let outcomes: Vec<_> = state.outcomes.drain(..HISTORY_PAGE_OUTCOMES).collect();
    let is_of_page = |fire| outcomes.iter().any(|outcome| outcome.fire == fire);
    let (attempts, rest) = std::mem::take(&mut state.attempts)
        .into_iter()
        .partition(|attempt| is_of_page(attempt.fire));
    state.attempts = rest;
    HistoryPage { outcomes, attempts }
}

/// Whether the newest outcome of the page is too old. A missing page is.
fn is_old(page: Option<&HistoryPage>, limit: HistoryLimit, now_ms: u64) -> bool {
    let newest = page.and_then(|page| page.outcomes.last());
    newest.is_none_or(|outcome| outcome.at_ms.saturating_add(limit.ms) < now_ms)
}
