//! How much a caller sees of a task's URLs. Every answer that has such a URL needs a [`Sight`], so no handler can forget it.

use axum::extract::Request;

use crate::auth::access::Caller;
use crate::auth::access::Identified;
use crate::http::error::ApiError;
use crate::http::input::{Incoming, Input};
use xcron_core::access::Scope;

pub(crate) use xcron_core::task::secret::Sight;

pub(crate) fn sight_of(request: &Request) -> Sight {
    match request.extensions().get::<Identified>() {
        Some(Identified(Ok(caller))) if caller.scope >= Scope::Write => Sight::Whole,
        _ => Sight::Masked,
    }
}

impl Input for Sight {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let may_write = Caller::of(&request.parts.extensions).is_ok_and(|caller| caller.scope >= Scope::Write);
        Ok(if may_write { Self::Whole } else { Self::Masked })
    }
}
