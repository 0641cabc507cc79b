//! The worker in a container: its probes, and its duties as process 1 of a real PID namespace.

use std::fs;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::namespace::not_run;
use crate::worker::fixture::{AS_PROCESS_1, Callback, FIRST, Setup, parse_pid, written};

/// Whether this machine lets a test start a process 1. If not, reports that `test` did not run.
pub fn has_pid_namespaces(test: &str) -> bool {
    let probe = Command::new("sh")
        .args(["-c", &format!("{AS_PROCESS_1} true")])
        .output();
    let is_allowed = probe.is_ok_and(|output| output.status.success());
    if !is_allowed {
        not_run(test, "needs user and PID namespaces (unshare -rpf --mount-proc)");
    }
    is_allowed
}

fn only_child(parent: Pid) -> Pid {
    let line = format!("\nPPid:\t{parent}\n");
    let mut processes = fs::read_dir("/proc").expect("Linux").flatten();
    let child = processes
        .find(|entry| fs::read_to_string(entry.path().join("status")).is_ok_and(|status| status.contains(&line)));
    parse_pid(&child.expect("it has a child").file_name().to_string_lossy())
}

/// Starts `script` in a worker that is process 1, and also returns that process's id outside its namespace.
async fn start(script: &str) -> Option<(Setup, Pid)> {
    if !has_pid_namespaces("worker::container") {
        return None;
    }

    let mut setup = Setup::start("", script).await;
    setup
        .restart_with(&format!("exec < /dev/null; exec {AS_PROCESS_1}"))
        .await;
    setup.send(FIRST).await;
    let init = only_child(setup.worker.pid());
    Some((setup, init))
}

#[tokio::test]
async fn a_stopping_worker_is_healthy_but_not_ready() {
    let setup = Setup::start("concurrency = 1", "await go").await;
    setup.send(FIRST).await;
    assert_eq!(setup.worker.probe("/readyz").await, 200);

    setup.worker.signal(Signal::TERM);
    setup.worker.logs("stopping").await;
    assert_eq!(setup.worker.probe("/healthz").await, 200);
    assert_eq!(setup.worker.probe("/readyz").await, 503);
}

#[tokio::test]
async fn process_1_reaps_orphans() {
    let script = r#"exec > /dev/null 2>&1
        sh -c 'until grep -q "^PPid:.1$" /proc/$$/status; do sleep 0.05; done' & orphan=$!
        (while [ -e /proc/$orphan ]; do sleep 0.05; done; echo > reaped) &"#;
    let Some((setup, _)) = start(script).await else { return };
    written(&setup.place, "reaped").await;
}

#[tokio::test]
async fn process_1_reloads_and_stops_gracefully_on_signals() {
    for signal in [Signal::TERM, Signal::INT, Signal::QUIT, Signal::WINCH] {
        let Some((mut setup, init)) = start("await go").await else {
            return;
        };
        kill_process(init, Signal::HUP).expect("it runs");
        setup.worker.logs("configuration reloaded").await;
        kill_process(init, signal).expect("it runs");
        setup.worker.logs("stopping").await;

        setup.touch("go");
        assert_eq!(setup.result(FIRST).await["status"], "succeeded");
        assert_eq!(setup.worker.exit_code().await, Some(0));
    }
}

#[tokio::test]
async fn process_1_lets_background_processes_end_cleanly() {
    let script = "(trap 'echo > clean; exit' TERM; echo > ready; await never) & await ready";
    let Some((mut setup, init)) = start(script).await else {
        return;
    };
    setup.result(FIRST).await;

    kill_process(init, Signal::TERM).expect("it runs");
    setup.worker.exit_code().await;
    assert!(setup.place.path("clean").exists());
}

#[tokio::test]
async fn after_a_crash_process_1_waits_for_the_commands_and_exits_with_the_cause() {
    let script = "trap 'sleep 0.2 && echo > clean; exit 1' TERM; echo > ready; await never";
    let Some((mut setup, init)) = start(script).await else {
        return;
    };
    written(&setup.place, "ready").await;

    kill_process(only_child(init), Signal::KILL).expect("it runs");
    assert_eq!(setup.worker.exit_code().await, Some(137));
    assert!(setup.place.path("clean").exists());
}

/// Hides the shell from the command that follows, as in an image without one.
const WITHOUT_SHELL: &str = "unshare --map-root-user --mount sh -c \
    'mount -t tmpfs none \"$(dirname \"$(realpath /bin/sh)\")\" && exec \"$@\"' sh";

#[tokio::test]
async fn a_command_runs_without_a_shell() {
    if !has_pid_namespaces("worker::container") {
        return;
    }
    let settings = format!("jobs.b.command = ['{}', '--version']", env!("CARGO_BIN_EXE_xcron"));
    let mut setup = Setup::start(&settings, "").await;
    setup.restart_with(&format!("exec {WITHOUT_SHELL}")).await;
    setup
        .worker
        .logs("job a cannot run, because /bin/sh does not exist")
        .await;

    setup.send(Callback { job: "b", ..FIRST }).await;
    assert_eq!(setup.result(FIRST).await["status"], "succeeded");
}
