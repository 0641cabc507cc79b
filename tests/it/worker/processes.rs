//! What a command leaves behind: processes, doubt and logs.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;

use rustix::process::{Signal, kill_process};

use crate::harness::{eventually, wall_secs};
use crate::worker::STUBBORN;
use crate::worker::fixture::{Callback, FIRST, Setup, has_ended, message, parse_pid, written};

#[tokio::test]
async fn a_failure_is_reported_only_after_all_descendants_have_ended() {
    let setup = Setup::start("", &format!("{STUBBORN}; exit 3")).await;
    setup.send(FIRST).await;
    let child = written(&setup.place, "child").await;
    setup.touch("go");
    assert_eq!(message(&setup.result(FIRST).await), "exit code 3");
    assert!(has_ended(&child));
}

#[tokio::test]
async fn after_a_crash_only_exit_code_0_leaves_doubt() {
    for (code, in_doubt) in [(0, Some(true)), (1, None)] {
        let script = format!("trap 'echo bye; exit {code}' TERM; echo > ready; await never");
        let mut setup = Setup::start("", &script).await;
        setup.send(FIRST).await;
        written(&setup.place, "ready").await;
        setup.crash().await;
        let result = setup.result(FIRST).await;
        assert_eq!(
            (result["status"].as_str(), result["in_doubt"].as_bool()),
            (Some("failed"), in_doubt)
        );
        assert!(result["output"].to_string().contains("bye"), "{result}");
    }
}

#[tokio::test]
async fn a_command_that_loses_its_guard_is_killed_and_in_doubt() {
    let setup = Setup::start("", "kill -s KILL $PPID; await never").await;
    setup.send(FIRST).await;
    assert_eq!(setup.result(FIRST).await["in_doubt"], true);
    assert!(has_ended(&written(&setup.place, "starts").await));
}

#[tokio::test]
async fn after_a_crash_a_new_run_waits_for_the_command_that_is_still_stopping() {
    let script = "trap '' TERM; echo start >> journal; await go; echo end >> journal";
    let mut setup = Setup::start("jobs.b.shell = 'true'", script).await;
    setup.send(FIRST).await;
    written(&setup.place, "journal").await;
    setup.crash().await;

    let next = Callback { run: 2, ..FIRST };
    setup.send(next).await;
    setup.report(next, |heartbeat| heartbeat["message"].is_null()).await;
    let other_job = Callback {
        run: 3,
        job: "b",
        ..FIRST
    };
    setup.send(other_job).await;
    setup.result(other_job).await;

    setup.touch("go");
    assert_eq!(setup.result(next).await["status"], "succeeded");
    assert_eq!(written(&setup.place, "journal").await, "start\nend\nstart\nend\n");
}

#[tokio::test]
async fn a_restarted_worker_kills_the_processes_of_a_guard_that_died_with_it() {
    // Each process can be found in only one way: by its environment, by its session, or by its recorded id.
    let script = r#"echo $PPID > guard; loop='echo $$ > $0; while [ -e jobs.toml ]; do sleep 0.1; done'
        (setsid sh -c "$loop" daemon &); (env -i sh -c "$loop" orphan &); exec env -i sh -c "$loop" command"#;
    let mut setup = Setup::start("", script).await;
    setup.send(FIRST).await;
    let mut processes = Vec::new();
    for name in ["daemon", "orphan", "command"] {
        processes.push(written(&setup.place, name).await);
    }
    let identity = setup.place.path(&format!("jobs.state/runs/{:032x}.pid", FIRST.run));
    eventually("the recorded id", async || fs::read(&identity).ok()?.pop()).await;

    setup.worker.signal(Signal::STOP);
    kill_process(parse_pid(&written(&setup.place, "guard").await), Signal::KILL).expect("it runs");
    setup.crash().await;

    assert_eq!(setup.result(FIRST).await["in_doubt"], true);
    assert!(processes.iter().all(|pid| has_ended(pid)));
}

#[tokio::test]
async fn only_a_listed_exit_code_is_harmless() {
    for (code, status) in [(75, "succeeded"), (1, "failed")] {
        let setup = Setup::start("jobs.a.harmless_exit_codes = [75]", &format!("exit {code}")).await;
        setup.send(FIRST).await;
        let result = setup.result(FIRST).await;
        assert_eq!(result["status"], status);
        assert!(message(&result).starts_with(&format!("exit code {code}")));
    }
}

#[tokio::test]
async fn a_harmless_exit_code_does_not_make_a_terminated_command_succeed() {
    let script = "trap 'exit 75' TERM; echo > ready; await never";
    let mut setup = Setup::start("jobs.a.harmless_exit_codes = [75]", script).await;
    setup.send(FIRST).await;
    written(&setup.place, "ready").await;
    setup.crash().await;
    assert_eq!(setup.result(FIRST).await["status"], "failed");
}

#[tokio::test]
async fn reports_name_a_private_log_with_the_start_and_the_end_of_the_output() {
    let setup = Setup::start("", "seq 1000000").await;
    setup.send(FIRST).await;
    let result = setup.result(FIRST).await;
    let host = fs::read_to_string("/proc/sys/kernel/hostname").expect("Linux");
    let prefix = format!("exit code 0; log: {}:", host.trim());
    let path = result["message"]
        .as_str()
        .and_then(|text| text.strip_prefix(&prefix))
        .expect("named");
    assert!(
        setup.report(FIRST, |_| true).await["message"]
            .to_string()
            .contains(path)
    );
    let log = fs::read_to_string(path).expect("written");
    assert!(log.len() <= 4 << 20 && log.starts_with("1\n2\n") && log.ends_with("\n1000000\n"));
    assert_eq!(log.matches("[output omitted]").count(), 1);
    assert_eq!(fs::metadata(path).expect("written").permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn a_log_that_cannot_be_written_does_not_fail_its_job() {
    let setup = Setup::start("", "echo done").await;
    setup.touch("jobs.state/logs");
    setup.send(FIRST).await;
    let result = setup.result(FIRST).await;
    assert!(
        result["status"] == "succeeded" && message(&result).contains("cannot write the log"),
        "{result}"
    );
}

#[tokio::test]
async fn the_oldest_logs_are_deleted_by_age_and_by_total_size() {
    for (age_days, bytes) in [(15, 1), (1, 200 << 20)] {
        let mut setup = Setup::start("", "").await;
        fs::create_dir(setup.place.path("jobs.state/logs")).expect("writable");
        let [old, new] = [age_days, 0].map(|days| {
            let path = setup
                .place
                .path(&format!("jobs.state/logs/{}-a.log", wall_secs() - days * 86_400));
            File::create(&path)
                .and_then(|file| file.set_len(bytes))
                .expect("writable");
            path
        });
        setup.crash().await;
        eventually("the deletion", async || (!old.exists()).then_some(())).await;
        assert!(new.exists());
    }
}
