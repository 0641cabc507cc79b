//! The reason for an outcome or for a failed attempt, with its name in the API, the log and the metrics.
//!
//! Owns the names and their stored ordinals. The leader (`fire/dispatch`) and the state machine set a reason; `api/v1` shows it.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Why there was no HTTP response. All variants before [`NoAnswer::Timeout`], and [`NoAnswer::NotAllowed`], happen before the first byte
/// of the request is sent. Stored: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoAnswer {
    /// The URL cannot be used.
    BadUrl,
    /// The host name has no address.
    Dns,
    /// Nothing listens on the target's port.
    Refused,
    /// There is no route to the target's address.
    Unreachable,
    /// The TLS handshake failed: the certificate is not trusted, or the target does not speak TLS.
    Tls,
    /// No connection in time. This includes the name lookup, TCP and TLS.
    ConnectTimeout,
    /// No connection, for another reason.
    Connect,
    /// No response in time.
    Timeout,
    /// The connection ended before the response.
    Reset,
    /// The response is not valid HTTP.
    BadAnswer,
    /// Anything else.
    Other,
    /// The settings of the node do not allow callbacks to this address.
    NotAllowed,
    /// One of the failures above, with what was wrong. [`Reason`] says how it is stored.
    #[serde(skip)]
    Caused(Cause),
}

impl NoAnswer {
    /// Whether an attempt that sent nothing has failed on the way to its target, so that another node might succeed.
    pub fn is_connect_failure(self) -> bool {
        use Cause::{ProxyFailed, ProxyUnreachable};
        matches!(
            self,
            Self::Dns
                | Self::Refused
                | Self::Unreachable
                | Self::ConnectTimeout
                | Self::Connect
                | Self::Reset
                | Self::Caused(ProxyUnreachable | ProxyFailed)
        )
    }
}

/// What was wrong with TLS, the proxy, the OAuth token or the response. The numbers are stored: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No trusted authority has signed the target's certificate.
    CertificateUntrusted = 1_000,
    CertificateExpired = 1_001,
    CertificateNotYetValid = 1_002,
    /// The certificate is for other names.
    CertificateName = 1_003,
    /// Any other fault of the certificate.
    CertificateInvalid = 1_004,
    /// The target demands a client certificate, or refuses the one that it got.
    ClientCertificate = 1_005,
    /// The target speaks something else, such as plain HTTP.
    NotTls = 1_006,
    /// The target has ended the handshake, or has no version or cipher in common with this node.
    Handshake = 1_007,
    ProxyUnreachable = 1_008,
    /// The proxy demands credentials, or refuses those that it got.
    ProxyCredentials = 1_009,
    /// The proxy does not allow the target.
    ProxyDenied = 1_010,
    /// The proxy has made no tunnel: mostly it cannot reach the target.
    ProxyFailed = 1_011,
    /// The token endpoint has refused the client or its request.
    TokenRefused = 1_012,
    /// The token endpoint was not reached, or its answer has no token that can be used.
    TokenFailed = 1_013,
    /// The response began with a success status, and broke off.
    ResponseBroken = 1_014,
    /// The response began with a success status, and did not end in time.
    ResponseUnfinished = 1_015,
}

impl Cause {
    /// Each cause with its name in the API and the log, and the failure that it explains. In the order of their numbers.
    const ALL: [(Self, &'static str, NoAnswer); 16] = [
        (Self::CertificateUntrusted, "certificate_untrusted", NoAnswer::Tls),
        (Self::CertificateExpired, "certificate_expired", NoAnswer::Tls),
        (Self::CertificateNotYetValid, "certificate_not_yet_valid", NoAnswer::Tls),
        (Self::CertificateName, "certificate_name", NoAnswer::Tls),
        (Self::CertificateInvalid, "certificate_invalid", NoAnswer::Tls),
        (Self::ClientCertificate, "client_certificate", NoAnswer::Tls),
        (Self::NotTls, "not_tls", NoAnswer::Tls),
        (Self::Handshake, "handshake", NoAnswer::Tls),
        (Self::ProxyUnreachable, "proxy_unreachable", NoAnswer::Connect),
        (Self::ProxyCredentials, "proxy_credentials", NoAnswer::Connect),
        (Self::ProxyDenied, "proxy_denied", NoAnswer::Connect),
        (Self::ProxyFailed, "proxy_failed", NoAnswer::Connect),
        (Self::TokenRefused, "token_refused", NoAnswer::Connect),
        (Self::TokenFailed, "token_failed", NoAnswer::Connect),
        (Self::ResponseBroken, "response_broken", NoAnswer::Reset),
        (Self::ResponseUnfinished, "response_unfinished", NoAnswer::Timeout),
    ];

    /// The name in the API and the log.
    pub fn name(self) -> &'static str {
        self.row().1
    }

    /// The failure that this cause explains.
    pub fn of(self) -> NoAnswer {
        self.row().2
    }

    fn row(self) -> (Self, &'static str, NoAnswer) {
        Self::ALL[self as usize - Self::CertificateUntrusted as usize]
    }

    fn with_number(number: u16) -> Option<Self> {
        let index = number.checked_sub(Self::CertificateUntrusted as u16)?;
        Some(Self::ALL.get(usize::from(index))?.0)
    }
}

impl NoAnswer {
    fn name(self) -> &'static str {
        match self {
            Self::BadUrl => "bad_url",
            Self::Dns => "dns",
            Self::Refused => "refused",
            Self::Unreachable => "unreachable",
            Self::Tls => "tls",
            Self::ConnectTimeout => "connect_timeout",
            Self::Connect => "connect",
            Self::Timeout => "timeout",
            Self::Reset => "reset",
            Self::BadAnswer => "bad_answer",
            Self::Other => "other",
            Self::NotAllowed => "not_allowed",
            Self::Caused(cause) => cause.of().name(),
        }
    }
}

/// Why a fire got its outcome or a retry. Stored: append-only.
///
/// A [`Cause`] is stored as a status above 999, which HTTP does not have. Unlike a new variant, a new cause does not
/// prevent a downgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
// The derived code becomes functions of the type, which the traits below call.
#[serde(remote = "Self")]
pub enum Reason {
    /// The target answered with this status.
    Http(u16),
    /// The target did not answer.
    None(NoAnswer),
    /// The run was cancelled because the target has ended the task. In a stored failure, it means that a 410 response
    /// has ended the task. A new 410 is recorded as [`Self::Http`].
    Gone,
    /// The due time passed while no node could fire it.
    Misfire,
    /// The due time passed while an earlier fire of the task was queued or attempted, or while too many of its fires waited for a
    /// retry.
    Overlap,
    /// The result of the only attempt is not known: the leader that had claimed it could not report it.
    Unknown,
    /// A client deleted the task.
    Deleted,
    /// A client replaced the task.
    Updated,
    /// The due time passed while the task was paused.
    Paused,
    /// The fire could begin only after the grace period of the task.
    Grace,
    /// A client asked to skip the due time.
    Asked,
    /// The target answered with this success status, but the body did not meet `success_if`.
    Rejected(u16),
    /// A long job has reported its success.
    JobSucceeded,
    /// A long job has reported its failure.
    JobFailed,
    /// A long job has not reported its result within `completion.timeout`.
    JobTimeout,
    /// A long job has been silent for longer than `completion.heartbeat`.
    HeartbeatLost,
    /// A client cancelled the run.
    Cancelled,
    /// The due time has opened no period.
    NothingDue,
    /// The period was beyond `catch_up`, or has become a business day after its time.
    Missed,
    /// The period may have run in the cluster that this one was restored or imported from.
    Restored,
    /// The period has waited longer than `needs.alert_after`.
    WaitingForParent,
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match *self {
            Self::None(NoAnswer::Caused(cause)) => Self::Http(cause as u16),
            other => other,
        };
        Self::serialize(&stored, serializer)
    }
}

impl<'de> Deserialize<'de> for Reason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Self::deserialize(deserializer)?;
        let Self::Http(number) = stored else { return Ok(stored) };
        Ok(Cause::with_number(number).map_or(stored, |cause| Self::None(NoAnswer::Caused(cause))))
    }
}

impl Reason {
    /// The name of its [`Cause`], if it has one.
    pub fn cause(self) -> Option<&'static str> {
        match self {
            Self::None(NoAnswer::Caused(cause)) => Some(cause.name()),
            _ => None,
        }
    }

    /// Whether the response began with a success status and did not end, so that any part of the work may be done.
    pub fn is_incomplete_success(self) -> bool {
        matches!(
            self,
            Self::None(NoAnswer::Caused(Cause::ResponseBroken | Cause::ResponseUnfinished))
        )
    }

    /// The name for people, such as `tls (certificate_expired)`.
    pub fn with_cause(self) -> Cow<'static, str> {
        match self.cause() {
            Some(cause) => format!("{} ({cause})", self.name()).into(),
            None => self.name(),
        }
    }

    /// The name in the API and the log.
    pub fn name(self) -> Cow<'static, str> {
        match self {
            Self::Http(status) => Cow::Owned(format!("http_{status}")),
            other => Cow::Borrowed(other.label()),
        }
    }

    /// The name in metrics. Only a few HTTP statuses have a name of their own; the others share one for each class.
    pub fn label(self) -> &'static str {
        match self {
            Self::Http(status) => status_label(status),
            Self::None(kind) => kind.name(),
            Self::Gone => "gone",
            Self::Misfire => "misfire",
            Self::Overlap => "overlap",
            Self::Unknown => "unknown",
            Self::Deleted => "deleted",
            Self::Updated => "updated",
            Self::Paused => "paused",
            Self::Grace => "grace",
            Self::Asked => "asked",
            Self::Rejected(_) => "rejected",
            Self::JobSucceeded => "job_succeeded",
            Self::JobFailed => "job_failed",
            Self::JobTimeout => "job_timeout",
            Self::HeartbeatLost => "heartbeat_lost",
            Self::Cancelled => "cancelled",
            Self::NothingDue => "nothing_due",
            Self::Missed => "missed",
            Self::Restored => "restored",
            Self::WaitingForParent => "waiting_for_parent",
        }
    }
}

fn status_label(status: u16) -> &'static str {
    match status {
        401 => "http_401",
        403 => "http_403",
        404 => "http_404",
        408 => "http_408",
        410 => "http_410",
        429 => "http_429",
        500 => "http_500",
        502 => "http_502",
        503 => "http_503",
        504 => "http_504",
        other => match other / 100 {
            2 => "http_2xx",
            3 => "http_3xx",
            4 => "http_4xx",
            5 => "http_5xx",
            _ => "http_other",
        },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_reason_names_its_status_and_a_metric_has_few_labels() {
        assert_eq!(Reason::Http(503).name(), "http_503");
        assert_eq!(Reason::Http(599).name(), "http_599");
        assert_eq!(Reason::None(NoAnswer::ConnectTimeout).name(), "connect_timeout");
        let labels: BTreeSet<_> = (0..=u16::MAX).map(|status| Reason::Http(status).label()).collect();
        assert_eq!(labels.len(), 15);
    }

    #[test]
    fn the_reasons_of_bodies_and_jobs_have_frozen_bytes_and_names() {
        for (reason, bytes, name) in [
            (Reason::Rejected(200), &[11, 0xc8, 1][..], "rejected"),
            (Reason::JobSucceeded, &[12], "job_succeeded"),
            (Reason::JobFailed, &[13], "job_failed"),
            (Reason::JobTimeout, &[14], "job_timeout"),
            (Reason::HeartbeatLost, &[15], "heartbeat_lost"),
            (Reason::Cancelled, &[16], "cancelled"),
        ] {
            assert_eq!(postcard::to_vec(&reason).as_deref(), Ok(bytes));
            assert_eq!(reason.name(), name);
        }
    }

    #[test]
    fn a_cause_does_not_change_the_name_of_its_reason() {
        let expired = Reason::None(NoAnswer::Caused(Cause::CertificateExpired));
        assert_eq!((&*expired.name(), expired.label()), ("tls", "tls"));
        assert_eq!(expired.with_cause(), "tls (certificate_expired)");
        assert_eq!(Reason::Http(500).with_cause(), "http_500");
    }

    #[test]
    fn causes_are_stored_in_bytes_that_the_first_release_reads() {
        for (low, (cause, name, _)) in (0xe8..).zip(Cause::ALL) {
            let reason = Reason::None(NoAnswer::Caused(cause));
            let bytes = postcard::to_vec(&reason).expect("it encodes");
            // The variant `Http`, and a number from 1,000.
            assert_eq!(bytes, [0, low, 7], "{name}");
            assert_eq!(postcard::from_bytes(&bytes), Ok(reason));
            assert_eq!(cause.name(), name);
        }
        for status in [200, 999, 2_000] {
            let bytes = postcard::to_vec(&Reason::Http(status)).expect("it encodes");
            assert_eq!(postcard::from_bytes(&bytes), Ok(Reason::Http(status)));
        }
    }
}
