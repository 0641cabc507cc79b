//! Preloaded libraries that change functions of the C library for one process.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles a library in `directory`. `source` is a path below `tests/it`. `None` without Linux or a C compiler.
pub fn build(source: &str, directory: &Path) -> Option<PathBuf> {
    // The libraries replace functions of glibc through `LD_PRELOAD`.
    if !cfg!(target_os = "linux") {
        return None;
    }

    let shim = directory.join("shim.so");
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .arg(&shim)
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it").join(source))
        .output();
    let Ok(output) = built else { return None };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(shim)
}
