//! Interprets the results of sending one report to each of a run's report URLs.

use xcron_client::{Error, Reporter};
use xcron_types::jobs::{REPORTS_PATH, ReportResponse};

/// The result that the worker acts on, after sending one report to all of a run's report URLs.
pub(crate) enum OverallResult<'r> {
    Accepted(&'r ReportResponse),
    FailedTemporarily,
    /// Every URL has failed with an error that a retry cannot fix.
    FailedPermanently,
}

/// Combines the results for a run's report URLs, given oldest first. The newest that is not a permanent error decides,
/// because its URL belongs to the attempt that xcron is waiting for.
pub(crate) fn overall_result(results: &[Result<ReportResponse, Error>]) -> OverallResult<'_> {
    let deciding = results
        .iter()
        .rfind(|result| !result.as_ref().is_err_and(Reporter::is_permanent));

    match deciding {
        Some(Ok(response)) => OverallResult::Accepted(response),
        Some(Err(_)) => OverallResult::FailedTemporarily,
        None => OverallResult::FailedPermanently,
    }
}

pub(crate) fn is_accepted(results: &[Result<ReportResponse, Error>]) -> bool {
    matches!(overall_result(results), OverallResult::Accepted(_))
}

pub(crate) fn is_cancelled(results: &[Result<ReportResponse, Error>]) -> bool {
    matches!(overall_result(results), OverallResult::Accepted(response) if response.cancel)
}

/// Joins the errors into one log message, with the secret part of each report URL removed.
pub(crate) fn describe_errors(results: &[Result<ReportResponse, Error>]) -> String {
    let mut messages = Vec::new();
    for error in results.iter().filter_map(|result| result.as_ref().err()) {
        let causes = anyhow::Chain::new(error);
        messages.extend(causes.map(ToString::to_string));
    }

    remove_report_paths(&messages.join(": "))
}

/// Removes the path from each report URL in `text`, because anyone who knows it can report a result for the run. For
/// example, `http://node/v1/reports/SECRET` becomes `http://node`.
fn remove_report_paths(text: &str) -> String {
    let words: Vec<_> = text
        .split(' ')
        .map(|word| word.split(REPORTS_PATH).next().unwrap_or_default())
        .collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::jobs::ReportResponse;

    fn unreachable() -> Result<ReportResponse, Error> {
        Err(Error::NotSent {
            url: "http://a/v1/reports/ab.secret".to_owned(),
            source: "refused".into(),
        })
    }

    #[test]
    fn a_job_is_cancelled_only_if_its_newest_valid_report_url_says_so() {
        let says = |cancel| Ok(ReportResponse::new(cancel, false));
        let invalid = || Err(Error::Invalid(String::new()));
        assert!(is_cancelled(&[says(true), invalid()]));
        assert!(is_cancelled(&[says(false), says(true)]));
        assert!(!is_cancelled(&[says(true), says(false)]));
        assert!(!is_cancelled(&[says(true), unreachable()]));
        assert!(!is_cancelled(&[invalid()]));
    }

    #[test]
    fn the_log_gets_no_report_url() {
        assert_eq!(describe_errors(&[unreachable()]), "cannot reach http://a refused");
    }
}
