//! Random inputs and faults that keep several processes busy. `scripts/check.sh short-campaigns` runs them.

mod fuzz;
mod linear;
