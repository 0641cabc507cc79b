//! How much a caller sees of a task's URLs. Every answer that has such a URL needs a [`Sight`], so no handler can forget it.

use axum::extract::Request;

use crate::api::access::Identified;
use crate::core::access::Scope;

pub(super) use crate::core::task::secret::Sight;

impl Sight {
    pub(super) fn of(request: &Request) -> Self {
        match request.extensions().get::<Identified>() {
            Some(Identified(Ok(caller))) if caller.scope >= Scope::Write => Self::Whole,
            _ => Self::Masked,
        }
    }
}
