//! The definition of a task.
