//! Judges that share no code with the product: used by its tests (`src/**/tests`, `tests/it`) and by the simulation.
//!
//! `linear`: whether what clients were told of a task could have happened one call at a time.
//! `schedule`: when a crontab line is due.
pub mod generated;
pub mod linear;
pub mod schedule;
