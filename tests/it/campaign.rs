//! Campaigns that take too long for the gate. `scripts/full.sh campaigns` runs them.

mod judge;
