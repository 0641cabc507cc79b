//! The reaction of a target to one attempt, with the body of its response.

use std::time::Duration;

use bytes::Bytes;

use crate::history::Answered;
use xcron_core::reason::NoAnswer;
use xcron_core::retry::{TargetAnswer, Wish};
use xcron_core::task::Captured;
use xcron_outbound::deliver::Reading;

/// Longest time of an attempt: `fire.timeout_ms` of the product.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The planned reaction of a target to one attempt.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) after: Duration,
    /// The reaction of the target.
    pub(super) answered: Answered,
    /// The answer that the node receives.
    pub(super) answer: TargetAnswer,
    pub(super) body: &'static str,
}

impl Plan {
    /// Reads the response as the product's client does. Returns what is kept of it.
    pub(super) fn read(&mut self, reading: &Reading) -> Option<Box<Captured>> {
        let captured = match self.answer {
            TargetAnswer::Status { code, .. } | TargetAnswer::Rejected { code, .. } => {
                let condition = reading.condition(code);
                let rejection = condition.and_then(|condition| condition.check(self.body.as_bytes()).err());
                if rejection.is_some() {
                    self.answer = self.answer.rejected();
                }
                reading.keeps(code, rejection.is_some()).then(|| Captured::Response {
                    status: code,
                    content_type: Some("application/json".to_owned()),
                    body: Bytes::from_static(self.body.as_bytes()),
                    is_truncated: false,
                    rejection,
                })
            }
            // An error is kept whenever a failure is.
            TargetAnswer::None { kind } => reading.keeps(500, false).then(|| Captured::Error {
                message: format!("{kind:?}"),
                address: None,
            }),
        };
        captured.map(Box::new)
    }
}

pub(super) fn status(after: Duration, code: u16) -> Plan {
    Plan {
        after,
        answered: Answered::Status(code),
        answer: TargetAnswer::Status {
            code,
            retry_after_ms: None,
            wish: Wish::Nothing,
        },
        body: if code < 300 {
            r#"{"code":0}"#
        } else {
            r#"{"error":"locked"}"#
        },
    }
}

pub(super) fn none(after: Duration, answered: Answered, kind: NoAnswer) -> Plan {
    Plan {
        after,
        answered,
        answer: TargetAnswer::None { kind },
        body: "",
    }
}
