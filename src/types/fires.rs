//! Requests and responses about the runs of tasks.
