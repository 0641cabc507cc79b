//! The metrics of the API.

use std::sync::OnceLock;
use std::time::Duration;

use hyper::StatusCode;

use xcron_runtime::metrics::buckets::API_SECONDS;
use xcron_runtime::metrics::{Counter, Counters, Gauge, Histogram, Histograms, SecondsCounter, declare};

declare! {
    pub struct Metrics {
        /// API responses, by operation and code.
        answers: Counters<(&'static str, u16)> = "api_answers", ("call", "code");
        /// Time to respond to a request, by operation.
        duration: Histograms = "api_duration_seconds", "call", API_SECONDS;
        /// Open connections to the API.
        connections: Gauge = "api_connections";
        /// Requests whose response has not started.
        in_flight: Gauge = "api_requests_in_flight";
        /// Time that batches were throttled for the store, in seconds.
        batch_pause: SecondsCounter = "api_batch_pause_seconds";
        /// Time that creates and batches were throttled because runs were late, in seconds.
        give_way: SecondsCounter = "api_give_way_seconds";
        /// Batch items that failed.
        batch_failures: Counter = "api_batch_failures";
        /// Requests refused for their token, their origin or a limit, by HTTP status.
        refusals: Counters = "api_refusals", "status";
        /// Reports of long jobs, by result. `forged` and `expired` count the report URLs that were refused.
        job_reports: Counters = "job_reports", "result";
        /// When the certificate of the API expires, in seconds since the Unix epoch; 0 without TLS.
        certificate_expiry: Gauge = "api_certificate_expiry_seconds";
        /// Failed TLS handshakes, such as when a client rejects an expired certificate.
        tls_failures: Counter = "api_tls_failures";
    }
}

/// The series that count a route's usual response. Looking a series up by its labels costs more than counting.
#[derive(Default)]
pub(crate) struct RouteSeries(OnceLock<(u16, Counter, Histogram)>);

impl RouteSeries {
    /// Like [`Metrics::answered`]. The route's first success decides which code is the usual one.
    pub(crate) fn answered(&self, metrics: &Metrics, call: &'static str, code: u16, duration: Duration) {
        if code < 300 {
            self.0
                .get_or_init(|| (code, metrics.answers.of((call, code)), metrics.duration.of(call)));
        }

        match self.0.get() {
            Some((usual_code, answers, durations)) if *usual_code == code => {
                answers.inc();
                durations.observe(duration);
            }
            _ => metrics.answered(call, code, duration),
        }
    }
}

const REFUSALS: [&str; 3] = ["401", "403", "429"];

impl Metrics {
    /// A rate misses the first count of a series that was not there before.
    pub(crate) fn show_refusals(&self) {
        drop(REFUSALS.map(|status| self.refusals.of(status)));
        drop(["forged", "expired"].map(|result| self.job_reports.of(result)));
    }

    /// Counts a response if it is such a refusal. Most of them come before any handler.
    pub(crate) fn note_status(&self, status: StatusCode) {
        if let Some(label) = REFUSALS.into_iter().find(|label| *label == status.as_str()) {
            self.refusals.inc(label);
        }
    }

    /// Counts a response. `call` is the operation id in `/openapi.json`. `code` is 0 for success; under `/v1` it is the HTTP status. `duration`
    /// begins when the request's header has been read.
    pub fn answered(&self, call: &'static str, code: u16, duration: Duration) {
        self.answers.inc((call, code));
        self.duration.observe(call, duration);
    }
}
