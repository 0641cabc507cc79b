//! `/retry`: retries all unfinished runs that match a filter. The page shows a dry run first.
//!
//! Each submission retries a few pages of runs, and returns a form with the totals so far that continues from there.
//! `assets/retry.js` submits that form by itself.

use std::sync::Arc;

use askama::Template;
use axum::response::Response;

use crate::error::PageError;
use crate::format::grouped;
use crate::visit::{PageResult, Visit};
use xcron_types::failures::{OmissionCause, RetriedRun, RetryRunsRequest, RetryRunsResponse};
use xcron_types::json::Timestamp;

/// Maximum number of API requests for one dry run or submission.
const PAGES_MAX: usize = 5;
const SAMPLES: usize = 5;

#[derive(Template)]
#[template(path = "retry.html")]
struct Preview<'a> {
    v: &'a Visit,
    tally: Tally,
    /// The end of the dry run's time range. The retry keeps it, so that a later failure is not retried unseen.
    until: Timestamp,
}

#[derive(Template)]
#[template(path = "retry_progress.html")]
struct Progress<'a> {
    v: &'a Visit,
    tally: Tally,
}

/// The numbers of runs in the pages so far.
#[derive(Default)]
struct Tally {
    previously_waiting: u64,
    previously_failed: u64,
    in_doubt: u64,
    past_grace: u64,
    paused: u64,
    failed_before_range: u64,
    not_retryable: u64,
    refused_or_unconfirmed: u64,
    /// How often a group could not be read.
    unreadable_groups: u64,
    samples: Vec<RetriedRun>,
    next_page_token: Option<String>,
}

impl Tally {
    /// Restores a bulk retry's totals from the hidden fields of the submitted form. A large retry takes several
    /// submissions, and each continues where the previous one stopped.
    fn from_hidden_fields(visit: &Visit) -> Self {
        let count = |name| u64::from(visit.fields.number(name).unwrap_or(0));
        Self {
            previously_waiting: count("waiting"),
            previously_failed: count("failed"),
            in_doubt: count("in_doubt"),
            past_grace: count("grace"),
            paused: count("paused"),
            failed_before_range: count("before_since"),
            not_retryable: count("not_retryable"),
            refused_or_unconfirmed: count("unconfirmed"),
            unreadable_groups: count("unread"),
            // Only the preview shows sample runs, so the form does not carry them.
            samples: Vec::new(),
            next_page_token: visit.fields.given("page_token").map(str::to_owned),
        }
    }

    /// The totals, as [`Self::from_hidden_fields`] reads them.
    fn fields(&self) -> [(&'static str, u64); 9] {
        [
            ("waiting", self.previously_waiting),
            ("failed", self.previously_failed),
            ("in_doubt", self.in_doubt),
            ("grace", self.past_grace),
            ("paused", self.paused),
            ("before_since", self.failed_before_range),
            ("not_retryable", self.not_retryable),
            ("unconfirmed", self.refused_or_unconfirmed),
            ("unread", self.unreadable_groups),
        ]
    }

    fn total(&self) -> u64 {
        self.previously_waiting + self.previously_failed
    }

    /// Whether the search has reached its end, and every group has responded.
    fn is_complete(&self) -> bool {
        self.next_page_token.is_none() && self.unreadable_groups == 0
    }

    /// Sends the request for the next few pages, and adds their runs.
    async fn advance(&mut self, visit: &Visit, mut request: RetryRunsRequest) -> Result<(), PageError> {
        for _ in 0..PAGES_MAX {
            request.page_token.clone_from(&self.next_page_token);
            let response = visit.with_idempotency_key(visit.api.retry_runs(&request)).await?;
            self.add_page(response);

            // Each group that does not respond takes seconds, so report the first one at once.
            if self.next_page_token.is_none() || self.unreadable_groups > 0 {
                break;
            }
        }
        Ok(())
    }

    /// Adds one page of a bulk retry's response to the totals, and remembers where the next page begins.
    fn add_page(&mut self, page: RetryRunsResponse) {
        // `fires` are the runs that were retried.
        for run in page.fires {
            // Before this retry, each run was either waiting for its next attempt or had failed for good.
            if run.waiting {
                self.previously_waiting += 1;
            } else {
                self.previously_failed += 1;
            }
            if self.samples.len() < SAMPLES {
                self.samples.push(run);
            }
        }

        // `omitted` are the runs that were not retried.
        for run in page.omitted {
            match run.cause {
                // The run may have done its work already.
                OmissionCause::InDoubt => self.in_doubt += 1,
                OmissionCause::Grace => self.past_grace += 1,
                OmissionCause::Paused => self.paused += 1,
                // The run last failed before `since`, the start of the requested time range.
                OmissionCause::BeforeSince => self.failed_before_range += 1,
                _ => self.not_retryable += 1,
            }
        }

        // `refused` also lists the runs whose retry was not confirmed.
        self.refused_or_unconfirmed += page.refused.len() as u64;
        // `incomplete` lists the Raft groups whose runs could not be read.
        self.unreadable_groups += page.incomplete.len() as u64;
        self.next_page_token = page.next_page_token;
    }
}

fn request_from_filters(visit: &Visit) -> Result<RetryRunsRequest, PageError> {
    let label = visit.fields.given("label").map(str::parse).transpose();

    let mut request = RetryRunsRequest::default();
    request.label = label.map_err(|error| PageError::bad_request(format!("`label` {error}")))?;
    request.target = visit.fields.given("target").map(str::to_owned);
    request.since = visit.instant("since")?;
    request.until = visit.instant("until")?;
    Ok(request)
}

/// Previews a bulk retry: shows which runs match the visitor's filters, without retrying them.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    if visit.fields.given("finished").is_some() {
        return Ok(show_progress(&visit, Tally::from_hidden_fields(&visit)));
    }

    let mut page = Preview {
        v: &visit,
        tally: Tally::default(),
        // The preview covers runs up to now. `until` is exclusive, so add a millisecond.
        until: Timestamp::from_millis(visit.server.now_ms() + 1),
    };

    // After an error the page still shows the filters, so that they can be corrected.
    if let Err(error) = page.load_from_dry_run().await {
        visit.set_page_error(error);
    }
    Ok(visit.show_in_section("/runs", visit.t("Retry unfinished runs"), &page))
}

impl Preview<'_> {
    /// Counts the matching runs by a dry run of the retry. Lowers `until` if the visitor has chosen an earlier end.
    async fn load_from_dry_run(&mut self) -> Result<(), PageError> {
        let mut request = request_from_filters(self.v)?;
        if let Some(until) = request.until {
            self.until = self.until.min(until);
        }

        request.until = Some(self.until);
        request.dry_run = true;
        self.tally.advance(self.v, request).await
    }
}

pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let request = request_from_filters(&visit)?;
    let mut tally = Tally::from_hidden_fields(&visit);

    // After an error the page keeps the totals and the position, so that the visitor can continue.
    if let Err(error) = tally.advance(&visit, request).await {
        visit.set_page_error(error);
    } else if tally.next_page_token.is_none() {
        // The result has a URL of its own, because a reload of the form would find nothing left to retry, and report 0.
        let totals = tally.fields().map(|(name, count)| format!("{name}={count}")).join("&");
        let filters = visit.fields.query(&["label", "target"]);
        return Ok(visit.redirect_to(format!("/retry?finished=true&{totals}&{filters}")));
    }
    Ok(show_progress(&visit, tally))
}

fn show_progress(visit: &Visit, tally: Tally) -> Response {
    visit.show_in_section("/runs", visit.t("Retry unfinished runs"), &Progress { v: visit, tally })
}
