//! `xcron bench`. The crate `xcron-bench` measures.

use std::process::ExitCode;
use std::sync::Arc;

use crate::exit::usage;
use crate::{print, process};
use xcron_bench::{Bench, BenchArgs};
use xcron_runtime::clock::Clock;

pub(super) fn run(args: BenchArgs, clock: Arc<dyn Clock>) -> anyhow::Result<ExitCode> {
    let bench = Bench::new(args).map_err(|error| usage(format!("{error:#}")))?;
    process::reserve_open_files();
    let (report, code) = bench.run(clock)?;
    print(&report)?;
    Ok(code)
}
