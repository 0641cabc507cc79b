//! Builds and verifies report URLs, to which the receiver of a long job sends its heartbeats and its result.
//!
//! The last part of the path is a token: the run's `webhook-id`, a dot, and in base64url the cluster's id and a signed [`JobTicket`]. The id is
//! in clear so that a receiver can tie the URL to a signed request, whose signature covers the id but no other header.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use xcron_core::op::job::JobTicket;
use xcron_core::stored;
use xcron_core::task::JobTerms;
use xcron_outbound::deliver::ReportTo;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::Namespace;
use xcron_types::jobs::REPORTS_PATH;
use xcron_types::webhook::{JOB_HEARTBEAT, JOB_TIMEOUT};

const TICKET_V1: u8 = 1;
/// Version of the token format that also contains the task's namespace.
const TICKET_V2: u8 = 2;

/// Returns the origins at which receivers reach the cluster, the preferred one first. There is at least one.
pub type Origins = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Signs and verifies the URLs to which long jobs report. Cheap to clone.
#[derive(Clone)]
pub struct ReportUrls {
    pub secret: ClusterSecret,
    /// The id of the cluster.
    pub cluster: u128,
    pub origins: Origins,
}

impl ReportUrls {
    /// Builds the headers that tell the receiver of a long job where and when to report.
    ///
    /// The URL's token has the `namespace`, so that the reports count towards that namespace's limits.
    pub fn headers_in(&self, namespace: &str, ticket: &JobTicket) -> ReportTo {
        // The addresses at which receivers reach this cluster, such as `https://xcron.example`.
        let origins = (self.origins)();
        let preferred_origin = origins.first().map_or("", String::as_str);
        let token = self.token_in(namespace, ticket);

        ReportTo {
            url: format!("{preferred_origin}{REPORTS_PATH}{token}"),
            origins: origins.join(","),
            others: time_limit_headers(ticket.terms),
        }
    }

    pub fn token_in(&self, namespace: &str, ticket: &JobTicket) -> String {
        self.sign(&stored::versioned(TICKET_V2, &(namespace, ticket)), ticket)
    }

    fn sign(&self, bytes: &[u8], ticket: &JobTicket) -> String {
        let signed = (self.secret).sign_report_url(self.cluster, bytes);
        let signed = URL_SAFE_NO_PAD.encode([&self.cluster.to_be_bytes()[..], &signed].concat());
        format!("{}.{signed}", ticket.fire_id())
    }

    /// Verifies that this cluster signed the token, and returns its ticket. Does not check expiry.
    ///
    /// Also accepts a token from another cluster with the same secret if the run was due
    /// before `restored_ms`. A restore changes the cluster's id, and jobs started earlier must still be able to report.
    pub fn open_restored(&self, token: &str, restored_ms: impl FnOnce() -> u64) -> Option<JobTicket> {
        let (cluster, _, ticket) = self.verified(token)?;
        (cluster == self.cluster || ticket.fire.due_ms < restored_ms()).then_some(ticket)
    }

    /// The namespace in a validly signed token.
    pub fn namespace_of(&self, token: &str) -> Option<Namespace> {
        self.verified(token)?.1
    }

    /// Checks a token's signature, and returns the id of the cluster that issued it, its namespace and its ticket. A
    /// job that has run for long may still hold a token without a namespace. Returns `None` for a malformed or forged
    /// token.
    fn verified(&self, token: &str) -> Option<(u128, Option<Namespace>, JobTicket)> {
        let (fire_id, signed) = token.split_once('.')?;
        let signed = URL_SAFE_NO_PAD.decode(signed).ok()?;
        let (cluster, signed) = signed.split_first_chunk()?;
        let cluster = u128::from_be_bytes(*cluster);
        let bytes = self.secret.verify_report_url(cluster, signed)?;
        let (namespace, ticket): (_, JobTicket) = match stored::decode("job ticket", TICKET_V2, bytes) {
            Ok((namespace, ticket)) => (Namespace::parse(namespace).ok(), ticket),
            Err(_) => (None, stored::decode("job ticket", TICKET_V1, bytes).ok()?),
        };
        (ticket.fire_id().to_string() == fire_id).then_some((cluster, namespace, ticket))
    }
}

/// Returns the headers with a job's timeout and, if it has one, its heartbeat interval, both in whole seconds.
fn time_limit_headers(limits: JobTerms) -> Vec<(&'static str, String)> {
    // Round up, so that the receiver does not stop a job that still has time.
    let timeout_seconds = limits.timeout_ms.div_ceil(1_000);
    // Round down, so that the receiver's heartbeats are not late.
    let heartbeat_seconds = limits.heartbeat_ms.map(|interval_ms| interval_ms / 1_000);

    let timeout = (JOB_TIMEOUT, timeout_seconds.to_string());
    let heartbeat = heartbeat_seconds.map(|seconds| (JOB_HEARTBEAT, seconds.to_string()));
    [timeout].into_iter().chain(heartbeat).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::op::Skipped;
    use xcron_core::task::FireKey;
    use xcron_types::id::TaskKey;

    const OLD: &str = "the old key of this cluster";
    const NEW: &str = "the new key of this cluster";

    fn urls(keys: &[&str], cluster: u128) -> ReportUrls {
        ReportUrls {
            secret: ClusterSecret::parse(&keys.join("\n")).expect("valid"),
            cluster,
            origins: Arc::new(|| vec!["https://a.example".to_owned(), "https://b.example".to_owned()]),
        }
    }

    impl ReportUrls {
        /// A token without a namespace.
        fn token(&self, ticket: &JobTicket) -> String {
            self.sign(&stored::versioned(TICKET_V1, ticket), ticket)
        }

        fn open(&self, token: &str) -> Option<JobTicket> {
            self.open_restored(token, || 0)
        }
    }

    fn ticket() -> JobTicket {
        JobTicket {
            key: TaskKey([7; 16]),
            revision: 2,
            fire: FireKey::scheduled(3),
            attempt: 4,
            expected_ms: 3,
            skipped: Skipped::default(),
            next_due_ms: Some(5),
            terms: JobTerms {
                timeout_ms: 2_500,
                heartbeat_ms: Some(1_500),
            },
            expire_ms: 6,
            edits: 0,
        }
    }

    /// Report URLs must stay valid across upgrades. The expected token was computed by an independent implementation.
    #[test]
    fn the_token_is_frozen() {
        let frozen = "50a80af071b739fea4806967272b5b58.\
                      AAAAAAAAAAAAAAAAAAAAAQEHBwcHBwcHBwcHBwcHBwcHAgMAAAQDAAAAAQXE\
                      EwHcCwaqatw66IzyPBV5iNfBm_dScYrCSQmHUbfbAKN2DSQflQ";
        assert_eq!(urls(&[OLD], 1).token(&ticket()), frozen);
    }

    #[test]
    fn a_token_opens_with_any_key_of_its_cluster_and_nowhere_else() {
        let token = urls(&[OLD], 1).token(&ticket());
        assert_eq!(urls(&[NEW, OLD], 1).open(&token), Some(ticket()));
        assert_eq!(urls(&[NEW], 1).open(&token), None);
        assert_eq!(urls(&[OLD], 2).open(&token), None);
    }

    #[test]
    fn a_restored_cluster_opens_only_tokens_from_before_the_restore() {
        let (token, due_ms) = (urls(&[OLD], 1).token(&ticket()), ticket().fire.due_ms);
        assert_eq!(urls(&[OLD], 2).open_restored(&token, || due_ms + 1), Some(ticket()));
        assert_eq!(urls(&[OLD], 2).open_restored(&token, || due_ms), None);
        assert_eq!(urls(&[NEW], 2).open_restored(&token, || due_ms + 1), None);
    }

    #[test]
    fn no_changed_or_shortened_token_opens() {
        let urls = urls(&[OLD], 1);
        let token = urls.token(&ticket());
        for at in 0..token.len() {
            let other = if &token[at..=at] == "0" { "1" } else { "0" };
            assert_eq!(
                urls.open(&[&token[..at], other, &token[at + 1..]].concat()),
                None,
                "{at}"
            );
            assert_eq!(urls.open(&token[..at]), None, "{at}");
        }
    }

    #[test]
    fn a_receiver_that_follows_the_rounded_times_is_never_late_or_cut_short() {
        let headers = urls(&[OLD], 1).headers_in("default", &ticket());
        assert!(headers.url.starts_with("https://a.example/v1/reports/"));
        assert_eq!(headers.origins, "https://a.example,https://b.example");
        assert_eq!(headers.others, [(JOB_TIMEOUT, "3".into()), (JOB_HEARTBEAT, "1".into())]);
    }
}
