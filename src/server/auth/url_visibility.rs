//! Decides whether a caller sees a task's URLs in full, or with their secrets masked. Building a response with such a
//! URL requires a [`UrlVisibility`], so no handler can forget the masking.

use crate::auth::access::Caller;
use crate::http::error::ApiError;
use crate::http::input::{Incoming, Input};
use xcron_core::access::Scope;

pub(crate) use xcron_core::task::secret::UrlVisibility;

impl Input for UrlVisibility {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let may_write = Caller::of(&request.parts.extensions).is_ok_and(|caller| caller.scope >= Scope::Write);
        Ok(if may_write { Self::Whole } else { Self::Masked })
    }
}
