//! A command's output while it runs, and its copy in the worker's log.

use rustix::process::Signal;
use serde_json::Value;

use crate::worker::fixture::{CANCEL, Callback, FIRST, Setup, message, written};

/// Waits for the live update with this text.
async fn live(setup: &Setup, output: &str) -> Value {
    let route = Callback {
        report: Some("1/output"),
        ..FIRST
    };
    setup.report(route, |update| update["output"] == output).await
}

#[tokio::test]
async fn coloured_gbk_is_readable_while_a_character_is_half_written() {
    let script = r"printf '\033[31m\264\355\316\363\033[0m\n\312\247\260'; await go; printf '\334\n'";
    let setup = Setup::start("", script).await;
    setup.send(FIRST).await;
    let update = live(&setup, "错误\n失").await;
    assert_eq!(update["lines"], 1);

    setup.touch("go");
    let result = setup.result(FIRST).await;
    assert_eq!(result["output"], "错误\n失败\n");
    assert_eq!(result["claimant"], update["claimant"]);
}

#[tokio::test]
async fn a_secret_variable_reaches_neither_the_node_nor_the_log_of_the_worker() {
    let settings = "pass_environment = ['WEBHOOK_SECRET']\ncopy_output = true";
    let script = r#"echo "using $WEBHOOK_SECRET" | tee "$XCRON_PROGRESS_FILE"; await go"#;
    let setup = Setup::start(settings, script).await;
    setup.send(FIRST).await;

    live(&setup, "using ***\n").await;
    setup.worker.logs("output: using *** job=\"a\"").await;
    setup
        .report(FIRST, |report| {
            report["message"].is_string() && message(report) == "using ***"
        })
        .await;
    setup.touch("go");
    assert_eq!(setup.result(FIRST).await["output"], "using ***\n");
}

#[tokio::test]
async fn output_is_sent_while_a_cancelled_command_stops() {
    let script = "exec 2> /dev/null; trap 'echo rolling back' TERM; echo > ready; await go";
    let setup = Setup::start("", script).await;
    setup.send(FIRST).await;
    written(&setup.place, "ready").await;

    *setup.node.response.lock() = (200, CANCEL);
    live(&setup, "rolling back\n").await;
}

#[tokio::test]
async fn output_is_copied_to_its_last_byte_and_only_on_request() {
    for is_copied in [true, false] {
        let setup = Setup::start(&format!("copy_output = {is_copied}"), "printf unfinished").await;
        setup.send(FIRST).await;
        setup.worker.logs("job succeeded").await;
        assert_eq!(setup.worker.log().contains("output: unfinished"), is_copied);
    }
}

#[tokio::test]
async fn a_log_that_nobody_reads_blocks_neither_a_job_nor_the_shutdown() {
    let mut setup = Setup::start("copy_output = true", "seq 100000").await;
    setup.restart_with("mkfifo stalled; exec 2<> stalled").await;
    setup.send(FIRST).await;
    assert_eq!(setup.result(FIRST).await["status"], "succeeded");

    setup.worker.signal(Signal::TERM);
    assert_eq!(setup.worker.exit_code().await, Some(0));
}

#[tokio::test]
async fn what_a_command_appends_to_its_log_file_is_its_output() {
    let script = "{ echo waiting; await go; echo locked >&2; exit 1; } >> job.log 2>&1";
    let setup = Setup::start("jobs.a.log_file = 'job.log'", script).await;
    std::fs::write(setup.place.path("job.log"), "yesterday\n").expect("writable");
    setup.send(FIRST).await;
    live(&setup, "waiting\n").await;

    setup.touch("go");
    assert_eq!(setup.result(FIRST).await["output"], "waiting\nlocked\n");
}
