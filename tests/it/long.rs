//! Features whose tests start many nodes or commands, or put them under load. `scripts/check.sh long` runs them.

mod access;
mod bursts;
mod channels;
mod clearing;
mod delete_race;
mod fields;
mod followers;
mod incidents;
mod lists;
mod memory;
mod overdue;
mod persistent;
mod responses;
mod retry_many;
mod runs;
mod targets;
mod teams;
mod watching;
