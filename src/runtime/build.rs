//! Embeds the commit hash in the binary, from the variable `XCRON_COMMIT` or else from git.

use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

/// Passes git's commit hash to the compiler as `XCRON_COMMIT`, unless that variable is already set.
fn main() -> io::Result<()> {
    let mut cargo = io::stdout();
    writeln!(cargo, "cargo::rerun-if-env-changed=XCRON_COMMIT")?;

    // Ask git only in release builds, so that other builds are not invalidated by every commit. Require our own `.git`,
    // because the sources may be vendored in another project's repository.
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let asks_git = is_release && Path::new("../../.git").exists();
    if !asks_git || std::env::var_os("XCRON_COMMIT").is_some() {
        return Ok(());
    }

    // Run again after a checkout or a commit, which change these files.
    for name in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", name])
            && Path::new(&path).exists()
        {
            writeln!(cargo, "cargo::rerun-if-changed={path}")?;
        }
    }

    if let Some(commit) = git(&["rev-parse", "--short=7", "HEAD"]) {
        writeln!(cargo, "cargo::rustc-env=XCRON_COMMIT={commit}")?;
    }
    Ok(())
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
