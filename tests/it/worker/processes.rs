//! What a command leaves behind: processes, doubt and logs.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;

use crate::harness::{eventually, wall_secs};
use crate::worker::STUBBORN;
use crate::worker::fixture::{FIRST, Setup, has_ended, message, written};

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
