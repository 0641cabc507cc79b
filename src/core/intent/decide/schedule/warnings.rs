//! Warns the client about the runs that a schedule edit cancels.

use crate::intent::decide::schedule::{NextDuePlan, ScheduleEdit};
use crate::op::tracking::NextDue;
use crate::task::FireKey;
use xcron_schedule::local_time;

/// Maximum number of cancelled runs that a note lists.
const RUNS_NAMED: usize = 5;

impl ScheduleEdit<'_> {
    pub(super) fn warnings(&self, plan: NextDuePlan, cancelled: &[FireKey]) -> Vec<String> {
        let warnings = [self.warn_of_cancelled_runs(cancelled), self.warn_of_dropped_run(plan)];
        warnings.into_iter().flatten().collect()
    }

    /// Builds the warning that lists the due times of the first few `cancelled` runs. `None` if there are none.
    fn warn_of_cancelled_runs(&self, cancelled: &[FireKey]) -> Option<String> {
        let runs = match cancelled.len() {
            0 => return None,
            1 => "the open run".to_owned(),
            count => format!("{count} open runs"),
        };

        let named = cancelled.iter().take(RUNS_NAMED);
        let times: Vec<_> = named.map(|fire| self.time(fire.due_ms)).collect();
        let more = if cancelled.len() > RUNS_NAMED { ", ..." } else { "" };
        Some(format!(
            "This edit cancels {runs} due at {}{more}. A cancelled run is an open failure until you retry or resolve it.",
            times.join(", ")
        ))
    }

    /// Warns if the edit cancels the next run, and a client had moved that run.
    fn warn_of_dropped_run(&self, plan: NextDuePlan) -> Option<String> {
        if plan.old_due_treatment != NextDue::Cancel || !self.old_position.is_next_run_moved() {
            return None;
        }

        let time = self.time(self.old_position.next_due_ms?);
        Some(format!("This edit drops the run that was moved to {time}."))
    }

    fn time(&self, at_ms: u64) -> String {
        local_time(at_ms, self.timezone)
    }
}
