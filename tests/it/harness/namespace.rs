//! Runs a test again in new Linux namespaces, where it may change the system without an effect outside.

use std::io::Write;
use std::process::Command;

/// This variable is set in the process inside the namespaces.
const INSIDE: &str = "XCRON_TEST_NAMESPACE";

/// Whether the caller runs inside the namespaces and should continue. If not, the test with the full name `test` was run
/// inside by a child process, whose failure also fails the caller. If namespaces are not available, the test reports that it
/// did not run.
pub fn is_inside(unshare: &[&str], test: &str, needs: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    // Some systems let a user make namespaces, but do nothing in them. And the loopback interface of a new one is down.
    let has = |flag, command| if unshare.contains(&flag) { command } else { "true" };
    let (network, mount) = (
        has("--net", "ip link set lo up"),
        has("--mount", "mount -t tmpfs none /tmp"),
    );
    let probe = format!("{network} && {mount}");
    let allowed = Command::new("unshare")
        .args(unshare)
        .args(["sh", "-c", &probe])
        .output();
    if !allowed.is_ok_and(|output| output.status.success()) {
        not_run(test, needs);
        return false;
    }
    let program = std::env::current_exe().expect("a test knows its program");
    let inner = Command::new("unshare")
        .args(unshare)
        .args(["sh", "-c", &format!("{network} && exec \"$0\" \"$@\"")])
        .arg(program)
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .expect("it could be run a moment ago");
    let written = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (stdout, stderr) = (written(&inner.stdout), written(&inner.stderr));
    assert!(
        inner.status.success() && stdout.contains("1 passed"),
        "{test}, in {unshare:?}: {}\n{stdout}\n{stderr}",
        inner.status
    );
    println!("{stdout}");
    stderr
        .lines()
        .filter(|line| line.starts_with("NOT RUN"))
        .for_each(report);
    false
}

/// Reports a test that did not run. `scripts/steps.sh` counts these lines.
pub fn not_run(test: &str, needs: &str) {
    report(&format!("NOT RUN: {test}: {needs} (doc/design/contributing.md)"));
}

/// Directly to stderr, because the output of a passed test is not shown; and in one write, because other tests write too.
fn report(line: &str) {
    drop(std::io::stderr().write_all(format!("{line}\n").as_bytes()));
}
