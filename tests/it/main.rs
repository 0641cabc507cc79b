//! The integration tests of the program, in one binary.

#![allow(clippy::print_stdout, reason = "what a failing test has to tell")]

mod access;
mod alerts;
mod backup;
mod calls;
mod clearing;
mod cli;
mod clock;
mod cluster;
mod commands;
mod damage;
mod defaults;
mod delete_race;
mod deletes;
mod delivery;
mod dev;
mod disk;
mod fields;
mod firing;
mod first_start;
mod flows;
mod front;
mod fuzz;
mod golden;
mod harness;
mod header_keys;
mod jobs;
mod kill;
mod linear;
mod lists;
mod memory;
mod outbound;
mod pages;
mod power;
mod process;
mod readme;
mod receivers;
mod releases;
mod responses;
mod sdk;
mod targets;
mod teams;
mod text;
mod watching;
mod worker;
