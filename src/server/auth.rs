//! Who has sent a request, what they may do and see, and the audit log.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod gate;
pub(crate) mod url_visibility;
