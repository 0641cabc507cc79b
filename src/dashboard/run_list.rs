//! Reads the API's list of runs with one entry for each run. The API has an entry for each outcome, and a manual retry
//! gives its run another one.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::error::PageError;
use crate::list::{self, List};
use crate::visit::Visit;
use xcron_types::common::{MissingGroup, Page};
use xcron_types::runs::{Run, RunFilter, RunPage};
use xcron_types::task::Verdict;

/// A page without the entries that a retry has superseded. With `ONLY_UNSETTLED`, it also lacks the runs that were
/// repaired or resolved.
#[derive(Deserialize)]
#[serde(transparent)]
struct CurrentRuns<const ONLY_UNSETTLED: bool>(RunPage);

impl<const ONLY_UNSETTLED: bool> Page for CurrentRuns<ONLY_UNSETTLED> {
    type Item = Run;

    fn next_page_token(&self) -> Option<&str> {
        self.0.next_page_token()
    }

    fn incomplete(&self) -> &[MissingGroup] {
        self.0.incomplete()
    }

    fn into_items(self) -> Vec<Run> {
        let mut runs = self.0.runs;
        runs.retain(|run| !(run.superseded || (ONLY_UNSETTLED && run.run_state().is_settled())));
        runs
    }
}

/// Reads about `wanted_runs` runs, from the page `token` on. A filter for failed or skipped runs finds only those that
/// are not repaired or resolved.
pub(crate) async fn read(
    visit: &Visit,
    filter: &RunFilter,
    token: Option<&str>,
    page_size: usize,
    wanted_runs: usize,
) -> Result<List<Run>, PageError> {
    let request = visit.in_namespace(visit.api.list_runs(filter)).page_size(page_size);

    let wants_undone_runs = filter.verdict.is_some_and(|verdict| verdict != Verdict::Delivered);
    let mut runs = if wants_undone_runs {
        list::read(request.decode_as::<CurrentRuns<true>>(), token, wanted_runs).await?
    } else {
        list::read(request.decode_as::<CurrentRuns<false>>(), token, wanted_runs).await?
    };
    remove_repeats(&mut runs.entries);
    Ok(runs)
}

/// Keeps the first entry of each run. A run whose manual retry is in progress is also listed as finished.
pub(crate) fn remove_repeats(runs: &mut Vec<Run>) {
    let mut seen_ids = BTreeSet::new();
    runs.retain(|run| run.fire_id.clone().is_none_or(|id| seen_ids.insert(id)));
}
