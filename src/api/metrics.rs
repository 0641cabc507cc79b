//! The metrics of the API.

use std::time::Duration;

use hyper::StatusCode;

use crate::metrics::buckets::API_SECONDS;
use crate::metrics::{Counter, Counters, Gauge, Histograms, declare};

declare! {
    pub struct Metrics {
        /// Requests answered, by call and code.
        answers: Counters<(&'static str, u16)> = "api_answers", ("call", "code");
        /// Time to answer a request, by call.
        duration: Histograms = "api_duration_seconds", "call", API_SECONDS;
        /// Open connections to the API.
        connections: Gauge = "api_connections";
        /// Requests refused for their token, their origin or a limit, by HTTP status.
        refusals: Counters = "api_refusals", "status";
        /// When the certificate of the API expires, in seconds since the Unix epoch; 0 without TLS.
        certificate_expiry: Gauge = "api_certificate_expiry_seconds";
        /// TLS handshakes that have failed, as when a client refuses an expired certificate.
        tls_failures: Counter = "api_tls_failures";
    }
}

impl Metrics {
    /// Counts an answer if it is such a refusal. Most of them come before any handler.
    pub(super) fn note_status(&self, status: StatusCode) {
        if let Some(label) = ["401", "403", "429"]
            .into_iter()
            .find(|label| *label == status.as_str())
        {
            self.refusals.inc(label);
        }
    }

    /// Counts an answer. `call` is its name in `/openapi.json`. `code` is 0 for success; under `/v1` it is the HTTP status. `duration`
    /// begins when the request's header has been read.
    pub fn answered(&self, call: &'static str, code: u16, duration: Duration) {
        self.answers.inc((call, code));
        self.duration.observe(call, duration);
    }
}
