//! Bulk operations.
