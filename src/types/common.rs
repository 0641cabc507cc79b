//! Parameters and pages that several resources share.
