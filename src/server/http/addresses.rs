//! Refuses a write that aims a task at an IP address which this node blocks, because none of its callbacks could be sent.
//!
//! Stored work is exempt: a task may keep a URL that it has, and an import may bring any. That is safe, because each
//! attempt checks its address again. The same rules apply with a proxy, which is asked only for permitted addresses.

use serde::Deserialize;

use crate::ApiState;
use crate::http::{ApiError, Incoming, Input, Signature};
use xcron_core::origin::origin_text;
use xcron_core::task::{Callback, secret};
use xcron_outbound::target_rules::BlockedAddress;
use xcron_types::problem::Code;

const IMPORT: &str = "Xcron-Import";

/// Whether the request has the header `Xcron-Import: true`.
#[derive(Clone, Copy)]
pub(crate) struct IsImport(pub(crate) bool);

impl Input for IsImport {
    fn describe(signature: &mut Signature) {
        let description = "With `true`, the task comes from an export, and is stored even if the node blocks its IP address. \
                           Except in a batch, or with a token that is restricted to one namespace, its `content_type` and \
                           headers may also exceed the limits for new tasks.";
        signature.header(IMPORT, "^true$", description, "");
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let header = request.parts.headers.get(IMPORT);
        Ok(Self(header.is_some_and(|value| value == "true")))
    }
}

/// The URLs of a write whose IP addresses this node blocks.
pub(super) struct BlockedUrls(Vec<BlockedUrl>);

struct BlockedUrl {
    /// The path of the URL's field, such as `callback.url`.
    field: &'static str,
    url: String,
    cause: BlockedAddress,
}

/// The URLs that a merge patch sets.
#[derive(Deserialize)]
struct PatchOutline {
    callback: CallbackOutline,
}

#[derive(Deserialize)]
struct CallbackOutline {
    url: Option<String>,
    on_result: Option<OnResultOutline>,
}

#[derive(Deserialize)]
struct OnResultOutline {
    url: Option<String>,
}

impl BlockedUrls {
    /// Returns `None` if no URL of `callback` is blocked.
    pub(super) fn of_callback(api: &ApiState, callback: &Callback) -> Option<Self> {
        Self::among(api, callback.urls())
    }

    /// Returns `None` if `patch` sets no blocked URL. An invalid patch is left for the task's leader to refuse.
    pub(super) fn of_patch(api: &ApiState, patch: &str) -> Option<Self> {
        let PatchOutline { callback } = serde_json::from_str(patch).ok()?;
        let result_url = callback.on_result.and_then(|on_result| on_result.url);

        let fields = [("callback.url", &callback.url), ("callback.on_result.url", &result_url)];
        let urls = fields
            .into_iter()
            .filter_map(|(field, url)| Some((field, url.as_ref()?)));
        Self::among(api, urls)
    }

    fn among<'u>(api: &ApiState, urls: impl Iterator<Item = (&'static str, &'u String)>) -> Option<Self> {
        let rules = api.risk_monitor.target_rules.as_ref()?;

        let mut blocked = Vec::new();
        for (field, url) in urls {
            if let Some(cause) = rules.blocked_address(url) {
                let url = url.clone();
                blocked.push(BlockedUrl { field, url, cause });
            }
        }
        (!blocked.is_empty()).then_some(Self(blocked))
    }

    /// Fails unless the `stored` callback has these URLs already.
    pub(super) fn refuse_unless_in(self, stored: Option<&Callback>) -> Result<(), ApiError> {
        for blocked in self.0 {
            if !stored.is_some_and(|callback| blocked.is_in(callback)) {
                let message = format!(
                    "`{}` cannot be called: the node blocks {}",
                    blocked.field, blocked.cause
                );
                return Err(ApiError::new(Code::BadUrl, message));
            }
        }
        Ok(())
    }
}

impl BlockedUrl {
    fn is_in(&self, stored: &Callback) -> bool {
        let Some((_, stored_url)) = stored.urls().find(|(field, _)| *field == self.field) else {
            return false;
        };

        // A URL that was read has its secrets masked, so it differs from the stored one.
        if secret::has_hidden(&self.url) {
            return origin_text(&self.url) == origin_text(stored_url);
        }
        self.url == *stored_url
    }
}
