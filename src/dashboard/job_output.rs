//! The output on a run's page: the live text while the job runs, and then the text that the history keeps.

use crate::visit::Visit;
use xcron_types::fires::{Attempt, ReportedStatus};
use xcron_types::json::Timestamp;
use xcron_types::language::Phrase;
use xcron_types::tokens::Scope;

#[derive(Default)]
pub(crate) struct JobOutput {
    pub(crate) text: Option<String>,
    /// When the node received `text` from the running job. `None` if the text comes from the history.
    pub(crate) received_at: Option<Timestamp>,
    /// Why there is no live text. It is shown only if the history has no text either.
    pub(crate) notice: Option<Phrase<'static>>,
}

impl JobOutput {
    /// Reads the output that a long job has reported during `attempt`. If the job is still running, fetches its live
    /// output too. A long job is a run whose receiver responds 202, and reports the outcome later.
    pub(crate) async fn read(visit: &Visit, attempt: &Attempt, is_running: bool) -> Self {
        // `late_report` is a report that arrived after the attempt had ended, so it is newer than `report`.
        let mut newest_first = attempt.late_report.iter().chain(&attempt.report);
        let mut output = Self {
            text: newest_first.find_map(|report| report.output.clone()),
            ..Self::default()
        };

        // The API hides a job's output from visitors without the write scope. Tell them so, if there could be any.
        if !visit.may(Scope::Write) {
            let could_have_output = is_running || attempt.report.is_some();
            if could_have_output {
                output.notice = Some(visit.t("A job's output requires the scope write."));
            }
            return output;
        }

        if is_running {
            output.add_live_text(visit, attempt).await;
        } else if lacks_final_report(attempt) {
            // The job may be stopping, or may have resumed after a lost heartbeat. If not, nothing is missing.
            output.add_live_text(visit, attempt).await;
            output.notice = None;
        }
        output
    }

    async fn add_live_text(&mut self, visit: &Visit, attempt: &Attempt) {
        let listed = visit.in_namespace(visit.api.get_live_output(&visit.id)).await;
        let mut jobs = listed.into_iter().flat_map(|list| list.jobs);

        match jobs.find(|job| job.fire_id == visit.run && job.attempt == attempt.attempt) {
            Some(job) if job.output.is_some() => {
                self.text = job.output;
                self.received_at = job.received_at;
            }
            Some(_) => self.notice = Some(visit.t("No output has arrived yet.")),
            None => self.notice = Some(visit.t("The live output is unavailable at the moment.")),
        }
    }
}

/// Whether the attempt has started a job that has not reported its end.
fn lacks_final_report(attempt: &Attempt) -> bool {
    match attempt.late_report.as_ref().or(attempt.report.as_ref()) {
        Some(report) => report.status == ReportedStatus::Running,
        None => attempt.response.as_ref().is_some_and(|response| response.status == 202),
    }
}
