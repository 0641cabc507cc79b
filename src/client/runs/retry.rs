//! Retries many unfinished runs at once.

use http::Method;

use crate::client::Client;
use crate::request::Request;
use xcron_types::failures::{RetryRunsRequest, RetryRunsResponse};

impl Client {
    /// Retries one page of the matching open failures and waiting runs, under their original `webhook-id`s.
    ///
    /// Repeat the call with the response's `next_page_token` until that is `None`.
    pub fn retry_runs(&self, selection: &RetryRunsRequest) -> Request<RetryRunsResponse> {
        let request = self.scoped(Method::POST, "/v1/fires:retry").body(selection);

        // Only a dry run is repeated after a lost response. A repeated retry would not list the runs of the first.
        if selection.dry_run {
            request.read_only()
        } else {
            request
        }
    }
}
