//! Tests of long jobs.
