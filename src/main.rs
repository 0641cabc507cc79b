//! The `xcron` program: hands its arguments to `xcron_cli`, and turns the result into an exit code.
//!
//! doc/design/architecture.md has the layers of the crates below `src/`. The division has these reasons:
//!
//! - The simulation is a member of the workspace, so it shares the lock file, the built dependencies and the lint
//!   pass.
//! - `outbound` does not depend on `cluster`, so the two build in parallel.
//! - `worker` and `backup` do not depend on `server`, so they build in parallel with it. Their commands are in `cli`.
//!   So is the restore of a backup, which opens a store through `server`.
//! - `cli` and `bench` are separate because they are optimised differently.
//! - `events` is in `runtime` because both `cluster` and `fire` publish events.
//! - Explanations are pure functions, so they are in `core`, with their translations in `types`.
//! - Ids and limits have no crate below `types`, because `core` needs the request types anyway, to apply a merge patch
//!   on the leader.
//!
//! Some code deliberately uses none of the extension points of doc/design/code.md:
//!
//! - Permits for callbacks nest by host and health, and permits for DNS lookups can be preempted, so each has its own
//!   accounting.
//! - The encodings of log operations are in `core/op/`, not with their features, so that one folder shows what is
//!   frozen.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match xcron_cli::run(std::env::args_os()) {
        Ok(code) => code,
        Err(error) => xcron_cli::report(&error),
    }
}
