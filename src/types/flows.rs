//! Flows and their limits.
