//! Decides whether a caller sees a task's URLs in full, or with their secrets masked. Building a response with such a
//! URL requires a [`UrlVisibility`], so no handler can forget the masking.

use crate::auth::access::Caller;
use crate::http::error::ApiError;
use crate::http::input::{Incoming, Input};
use xcron_core::access::Scope;

pub(crate) use xcron_core::task::secret::UrlVisibility;

impl Input for UrlVisibility {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Caller::of(&request.parts.extensions).map_or(Self::Masked, Caller::url_visibility))
    }
}

impl Caller {
    pub(crate) fn url_visibility(&self) -> UrlVisibility {
        if self.scope < Scope::Write {
            UrlVisibility::Masked
        } else if self.secrets.is_known_to_be_granted() {
            UrlVisibility::Whole
        } else {
            UrlVisibility::OnlyUrlsMasked
        }
    }
}
