//! The domain of xcron without any I/O: tasks, schedules, and the replicated state machine.
//!
//! `task/` has the types of a task, `intent/` the writes of clients and the leader's decisions, `op/` the operations of the log,
//! `apply/` their effect, and `stored/` the bytes of all of them.
//! Nothing in here awaits, reads a clock, draws a random number, or uses a disk or a socket; `tests/tidy.rs` checks that.
pub mod access;
pub mod activity;
pub mod address;
pub mod apply;
pub mod auxiliary;
pub mod backup;
pub mod batch;
pub mod burst;
pub mod directory;
pub mod drift;
pub mod due;
pub mod explain;
pub mod export;
pub mod features;
pub mod flow;
pub mod forecast;
pub mod form;
mod group;
pub mod history;
pub mod intent;
pub mod op;
pub mod origin;
pub mod plan;
pub mod quota;
pub mod reason;
pub mod reconcile;
pub mod release;
pub mod retry;
pub mod secondary_index;
pub mod share;
pub mod signing;
mod spent;
pub mod stored;
pub mod target;
pub mod task;
pub mod template;
pub mod verify;
mod view;
mod widened;
