//! Names this process in the report of a failed job, so that the person on call knows whose log to read.

use std::process::Command;
use std::sync::LazyLock;

static HOST_NAME: LazyLock<Option<String>> = LazyLock::new(host_name);

pub(crate) fn describe() -> String {
    let host = HOST_NAME.as_deref().map_or("unknown host", str::trim);
    format!("Instance: {host} (pid {})", std::process::id())
}

fn host_name() -> Option<String> {
    let known = std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME"));
    known.ok().or_else(host_name_from_uname)
}

/// Finds the host name on systems without `/proc`, such as macOS.
fn host_name_from_uname() -> Option<String> {
    let output = Command::new("uname").arg("-n").output().ok()?;
    if !output.status.success() {
        return None;
    }

    String::from_utf8(output.stdout).ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn uname_gives_the_same_host_name_as_proc() {
        assert_eq!(host_name_from_uname(), host_name());
    }
}
