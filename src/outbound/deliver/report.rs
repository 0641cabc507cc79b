//! Converts a failure into an attempt's result, and logs problems that an operator can fix: certificates, the proxy and
//! OAuth.

use std::fmt;
use std::sync::Arc;

use crate::deliver::Delivered;
use crate::deliver::failure::{Failure, Fault};
use xcron_core::origin::origin_of;
use xcron_core::reason::{Cause, NoAnswer};
use xcron_core::retry::TargetAnswer;
use xcron_runtime::clock::Clock;
use xcron_runtime::log_limit::LogLimit;

/// Maximum logged length of an error. Errors can quote certificate names, which the target controls.
const ERROR_CHARS_MAX: usize = 1_000;

pub(super) struct Reports {
    clock: Arc<dyn Clock>,
    /// Rate limit on log lines, per target and cause.
    lines: LogLimit<(String, &'static str)>,
}

impl fmt::Debug for Reports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reports").finish_non_exhaustive()
    }
}

impl Reports {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            lines: LogLimit::default(),
        }
    }

    /// Converts a failed request to `url` into the attempt's result (`Delivered` covers failures too), and logs it if
    /// its exact cause is known. `is_sent` means that part of the request may have been sent.
    pub(super) fn log_and_convert(&self, url: &str, failure: &Failure, is_sent: bool) -> Delivered {
        let kind = match failure.fault {
            Fault::Lacks(local_resource) => return Delivered::NotTried(local_resource),
            Fault::Failed(NoAnswer::Caused(cause)) => {
                self.log(url, cause, &failure.text);
                NoAnswer::Caused(cause)
            }
            Fault::Failed(kind) => kind,
        };

        let answer = TargetAnswer::None { kind };
        Delivered::Ended { answer, is_sent }
    }

    /// Warns that a target is unreachable, with a rate limit for each target and cause.
    fn log(&self, url: &str, cause: Cause, text: &str) {
        // Log only the URL's origin, because the path and query may contain secrets.
        let target = origin_of(url).map(|url| url.origin().ascii_serialization());
        let target = target.unwrap_or_default();
        if let Some(left_out) = self.lines.line((target.clone(), cause.name()), self.clock.monotonic()) {
            tracing::warn!(
                target = target.as_str(),
                cause = cause.name(),
                error = text.chars().take(ERROR_CHARS_MAX).collect::<String>(),
                left_out,
                "callback target unreachable; left_out counts suppressed log lines"
            );
        }
    }
}
