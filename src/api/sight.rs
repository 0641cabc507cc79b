//! How much a caller sees of a task's URLs. Every answer that has such a URL needs a [`Sight`], so no handler can forget it.

use std::borrow::Cow;

use axum::extract::Request;

use crate::api::access::Identified;
use crate::core::access::Scope;
use crate::core::task::secret;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sight {
    /// For those who may change tasks.
    Whole,
    /// The secrets in the query are hidden.
    Masked,
}

impl Sight {
    pub(super) fn of(request: &Request) -> Self {
        match request.extensions().get::<Identified>() {
            Some(Identified(Ok(caller))) if caller.scope >= Scope::Write => Self::Whole,
            _ => Self::Masked,
        }
    }

    pub(super) fn url(self, url: &str) -> Cow<'_, str> {
        match self {
            Self::Whole => url.into(),
            Self::Masked => secret::masked(url).into(),
        }
    }
}
