//! Failures and replacement of machines, damaged data and backups. `scripts/check.sh recovery` runs these tests.

mod backup;
mod cluster;
mod damage;
mod disk;
mod first_start;
mod power;
mod setup;
