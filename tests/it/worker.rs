//! `xcron worker` as a process, against a stand-in for the nodes. `worker/commands.rs` has it with a real one.

mod check;
mod claims;
mod commands;
mod container;
pub mod fixture;
mod output;
mod processes;
mod recipe;

use std::fs;

use rustix::process::Signal;

use crate::harness::command::ends;
use fixture::{CANCEL, CONTINUE, Callback, EXPIRED, FIRST, SECOND, Setup, has_ended, message, written};

/// A command with a descendant that has left its parent and its session, and ignores SIGTERM.
const STUBBORN: &str =
    "(setsid sh -c 'trap \"\" TERM; echo $$ > child; while [ -e jobs.toml ]; do sleep 0.05; done' &); await go";

#[tokio::test]
async fn a_command_gets_the_body_and_the_headers_as_data_and_not_the_secret() {
    let script = r#"cat; echo " $XCRON_TASK_ID ${WEBHOOK_SECRET-none} $A"; printf '\377' >&2; exit 3"#;
    let setup = Setup::start("environment.A = 'b'", script).await;
    let callback = Callback {
        task: "$(echo x) 'y",
        ..FIRST
    };
    assert_eq!(setup.send(callback).await, "202 started");
    let output = "{\"job\":\"a\"} $(echo x) 'y none b\n\u{fffd}";
    let result = setup.result(FIRST).await;
    assert_eq!([&result["status"], &result["output"]], ["failed", output]);
    assert_eq!(message(&result), "exit code 3");
    assert!(
        setup.other.requests.lock().is_empty(),
        "the request's origin got a report"
    );
}

#[tokio::test]
async fn only_a_signed_request_for_a_listed_job_within_the_concurrency_starts() {
    let setup = Setup::start("concurrency = 1", "await go").await;
    let wrong_secret = Callback {
        secret: "whsec_b3RoZXI=",
        ..FIRST
    };
    assert!(setup.send(wrong_secret).await.starts_with("401 no signature matches"));
    let unknown = setup.send(Callback { job: "b", ..FIRST }).await;
    assert_eq!(unknown, "404 the worker's file has no job \"b\"");
    assert_eq!(setup.send(FIRST).await, "202 started");
    let another = Callback { run: 2, ..FIRST };
    assert_eq!(
        setup.send(another).await,
        "429 the worker has reached its `concurrency` of 1"
    );
    setup.touch("go");
    setup.result(FIRST).await;
    assert_eq!(setup.send(another).await, "202 started");
}

#[tokio::test]
async fn a_repeat_gets_the_result_and_starts_nothing_even_after_a_restart() {
    let mut setup = Setup::start("", "await go").await;
    assert_eq!(setup.send(FIRST).await, "202 started");
    let replay = Callback {
        report: Some("replayed"),
        ..FIRST
    };
    assert_eq!(setup.send(replay).await, "202 already started");
    setup.worker.logs("request repeated").await;
    assert_eq!(setup.send(SECOND).await, "202 already started");
    setup.touch("go");
    assert_eq!(setup.result(SECOND).await["status"], "succeeded");
    setup.settled().await;
    setup.crash().await;
    assert_eq!(
        setup.send(Callback { attempt: 3, ..FIRST }).await,
        "200 already succeeded"
    );
    assert_eq!(setup.starts().await, 1);
    assert!(
        !setup
            .node
            .requests
            .lock()
            .iter()
            .any(|(path, _)| path.ends_with("replayed"))
    );
}

#[tokio::test]
async fn a_failed_run_starts_again_for_a_new_request_and_not_for_a_replay() {
    let setup = Setup::start("", "kill -s USR1 $$").await;
    setup.send(FIRST).await;
    assert_eq!(message(&setup.result(FIRST).await), "killed by signal 10");
    setup.settled().await;
    assert!(
        setup
            .send(Callback { task: "other", ..FIRST })
            .await
            .starts_with("409 ")
    );
    assert_eq!(setup.send(SECOND).await, "202 started");
    setup.result(SECOND).await;
    assert_eq!(setup.starts().await, 2);
}

#[tokio::test]
async fn heartbeats_carry_the_progress_and_a_cancel_ends_all_descendants() {
    let script = format!("echo '40% copying' > \"$XCRON_PROGRESS_FILE\"; {STUBBORN}");
    let setup = Setup::start("", &script).await;
    setup.send(FIRST).await;
    let heartbeat = setup.report(FIRST, |report| report["progress"].is_number()).await;
    assert_eq!(
        (heartbeat["progress"].as_f64(), message(&heartbeat)),
        (Some(0.4), "copying")
    );
    let child = written(&setup.place, "child").await;
    *setup.node.response.lock() = (200, CANCEL);
    let result = setup.result(FIRST).await;
    assert_eq!(message(&result), "terminated at xcron's request; killed by signal 15");
    assert!(has_ended(&child));
}

#[tokio::test]
async fn a_command_is_terminated_at_the_timeout_of_its_task_or_job() {
    for (settings, timeout_secs, limit) in [("", 1, "1s"), ("jobs.a.timeout = '200ms'", 60, "200ms")] {
        let setup = Setup::start(settings, "await never").await;
        setup.send(Callback { timeout_secs, ..FIRST }).await;
        let result = setup.result(FIRST).await;
        assert_eq!(
            message(&result),
            format!("timed out after {limit}; killed by signal 15")
        );
    }
}

#[tokio::test]
async fn the_end_of_long_output_is_reported_while_a_background_process_has_the_pipe() {
    let setup = Setup::start("", "(await go; echo late; echo alive > survivor) & seq 300000").await;
    setup.send(FIRST).await;
    let result = setup.result(FIRST).await;
    let output = result["output"].as_str().expect("text");
    assert!(
        output.len() == 16 << 10 && output.ends_with("299999\n300000\n"),
        "{output}"
    );
    setup.touch("go");
    written(&setup.place, "survivor").await;
}

#[tokio::test]
async fn a_command_that_cannot_start_fails_with_the_cause() {
    let settings = "jobs.a.directory = 'missing'\njobs.b.command = ['no-such-program']";
    let setup = Setup::start(settings, "").await;
    let other = Callback {
        run: 2,
        job: "b",
        ..FIRST
    };
    setup.send(FIRST).await;
    setup.send(other).await;
    let result = setup.result(FIRST).await;
    assert!(
        message(&result).contains("missing: No such file or directory"),
        "{result}"
    );
    let result = setup.result(other).await;
    assert_eq!(message(&result), "exit code 127");
    assert!(result["output"].to_string().contains("no-such-program"), "{result}");
}

#[tokio::test]
async fn after_a_crash_the_command_is_gone_before_its_failure_is_reported_and_it_does_not_run_again() {
    let mut setup = Setup::start("", STUBBORN).await;
    setup.send(FIRST).await;
    let child = written(&setup.place, "child").await;
    *setup.node.response.lock() = (503, "");
    setup.crash().await;
    assert_eq!(setup.send(SECOND).await, "202 already started");
    let message = setup.result(SECOND).await["message"].to_string();
    assert!(message.contains("crashed during this run"), "{message}");
    assert!(has_ended(&child));
    assert_eq!(setup.starts().await, 1);
}

#[tokio::test]
async fn a_result_is_reported_again_after_a_restart_until_a_node_accepts_it() {
    let mut setup = Setup::start("", "await go; echo done").await;
    setup.send(FIRST).await;
    *setup.node.response.lock() = (503, "");
    setup.touch("go");
    let result = setup.result(FIRST).await;
    setup.crash().await;
    setup.worker.logs("not reported yet").await;
    setup.node.requests.lock().clear();
    *setup.node.response.lock() = (200, CONTINUE);
    setup.settled().await;
    assert_eq!(setup.result(FIRST).await, result);
    assert_eq!(result["output"], "done\n");
}

#[tokio::test]
async fn a_result_that_the_nodes_refuse_for_good_is_given_up_with_an_error() {
    let setup = Setup::start("", "await go").await;
    setup.send(FIRST).await;
    *setup.node.response.lock() = (403, EXPIRED);
    setup.touch("go");
    setup.settled().await;
    setup.worker.logs("the result cannot be reported: too late").await;
}

#[tokio::test]
async fn a_stopping_worker_takes_no_new_run_and_lets_its_command_finish() {
    let mut setup = Setup::start("", "await go").await;
    setup.send(FIRST).await;
    setup.worker.signal(Signal::TERM);
    setup.worker.logs("stopping").await;
    assert_eq!(
        setup.send(Callback { run: 2, ..FIRST }).await,
        "503 the worker is stopping"
    );
    setup.touch("go");
    assert_eq!(setup.result(FIRST).await["status"], "succeeded");
    assert_eq!(setup.worker.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_command_that_outlasts_the_stop_timeout_fails_whatever_its_exit_code() {
    let mut setup = Setup::start("stop_timeout = '0s'", "trap 'exit 0' TERM; echo > ready; await never").await;
    setup.send(FIRST).await;
    written(&setup.place, "ready").await;
    setup.worker.signal(Signal::TERM);
    let result = setup.result(FIRST).await;
    assert_eq!(result["status"], "failed");
    assert_eq!(result["in_doubt"], true);
    assert!(
        result["message"].to_string().contains("because the worker stopped"),
        "{result}"
    );
    assert_eq!(setup.worker.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_hangup_loads_a_valid_file_and_no_other() {
    let setup = Setup::start("", "").await;
    let path = setup.place.path("jobs.toml");
    let text = fs::read_to_string(&path).expect("readable");
    for (added, logged) in [
        ("jobs.b.shel = 'true'", "not reloaded"),
        ("jobs.b.shell = 'true'", "configuration reloaded"),
    ] {
        assert!(setup.send(Callback { job: "b", ..FIRST }).await.starts_with("404 "));
        fs::write(&path, format!("{text}{added}")).expect("writable");
        setup.worker.signal(Signal::HUP);
        setup.worker.logs(logged).await;
    }
    assert_eq!(setup.send(Callback { job: "b", ..FIRST }).await, "202 started");
}

#[tokio::test]
async fn a_worker_does_not_start_on_the_state_of_another_or_as_the_wrong_user() {
    let setup = Setup::start("secret = 'whsec_c2VjcmV0'", "").await;
    let path = setup.place.path("jobs.toml");
    let line = format!("worker --config {}", path.display());
    ends(&line, 1, "another worker is using");
    let user = if rustix::process::geteuid().is_root() {
        "nobody"
    } else {
        "root"
    };
    let text = fs::read_to_string(&path).expect("readable");
    fs::write(&path, format!("user = '{user}'\n{text}")).expect("writable");
    ends(&line, 2, "start the worker as that user");
}
