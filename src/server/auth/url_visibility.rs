//! How much a caller sees of a task's URLs. Every answer that has such a URL needs a [`Sight`], so no handler can forget it.

use axum::extract::Request;

use crate::auth::access::Identified;
use xcron_core::access::Scope;

pub(crate) use xcron_core::task::secret::Sight;

pub(crate) fn sight_of(request: &Request) -> Sight {
    match request.extensions().get::<Identified>() {
        Some(Identified(Ok(caller))) if caller.scope >= Scope::Write => Sight::Whole,
        _ => Sight::Masked,
    }
}
