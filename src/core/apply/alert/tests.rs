//! Tests of the operations on alerts.
