//! The web dashboard of xcron.
