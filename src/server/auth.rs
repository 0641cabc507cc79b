//! Authentication, authorisation and the audit log.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod gate;
pub(crate) mod url_visibility;
