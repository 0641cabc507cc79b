//! Claims, test calls and parameters: what decides whether a command starts.

use std::fs;

use crate::harness::command::ends;
use crate::harness::eventually;
use crate::worker::fixture::{CANCEL, CONTINUE, Callback, EXPIRED, FIRST, SECOND, Setup, message, written};

const TEST: Callback = Callback {
    run: 0x7e57_7e57_7e57_7e57 << 64,
    ..FIRST
};
const PARAMETERS: &str = r"jobs.a.parameters = { day = '\d{2}|\d{2}-\d{2}', note = '.*' }";

#[tokio::test]
async fn the_worker_declares_a_heartbeat_that_outlasts_the_killing_of_a_command() {
    // The job's `kill_after` is a minute.
    let setup = Setup::start("", "").await;
    setup.send(FIRST).await;
    assert_eq!(setup.node.heartbeat.lock().as_ref().expect("declared"), "90");
}

#[tokio::test]
async fn a_command_waits_for_its_claim_and_gets_the_fence() {
    let setup = Setup::start("", "echo $XCRON_FENCE").await;
    *setup.node.response.lock() = (504, "");
    for callback in [FIRST, SECOND] {
        assert!(setup.send(callback).await.starts_with("503 no node has confirmed"));
    }
    assert!(!setup.place.path("starts").exists());
    *setup.node.response.lock() = (200, r#"{"cancel":false,"fence":7}"#);
    let result = setup.result(SECOND).await;
    assert!(result["output"] == "7\n" && result["claimant"].is_string(), "{result}");
    let requests = setup.node.requests.lock();
    assert!(
        requests
            .iter()
            .all(|(_, report)| report["claimant"] == result["claimant"])
    );
}

#[tokio::test]
async fn a_lost_or_refused_claim_starts_nothing_and_is_forgotten() {
    let setup = Setup::start("", "").await;
    for (response, wanted) in [
        ((200, CANCEL), "202 not started"),
        ((403, EXPIRED), "503 "),
        ((200, CONTINUE), "202 started"),
    ] {
        *setup.node.response.lock() = response;
        assert!(setup.send(FIRST).await.starts_with(wanted), "{wanted}");
    }
    let claimant = &setup.result(FIRST).await["claimant"];
    assert_eq!(setup.starts().await, 1);
    let requests = setup.node.requests.lock();
    assert_eq!(
        requests
            .iter()
            .filter(|(_, report)| report["claimant"] != *claimant)
            .count(),
        2
    );
}

#[tokio::test]
async fn a_worker_that_cannot_save_a_won_claim_does_not_say_that_it_has_started() {
    let setup = Setup::start("", "").await;
    *setup.node.response.lock() = (504, "");
    let (response, ()) = tokio::join!(setup.send(FIRST), async {
        setup.report(FIRST, |_| true).await;
        // Every record is written to this path first.
        fs::create_dir(setup.place.path("jobs.state/runs/draft")).expect("writable");
        *setup.node.response.lock() = (200, CONTINUE);
    });
    let cause = "the worker cannot save its state";
    assert!(response.starts_with(&format!("202 not started: {cause}")), "{response}");
    let result = setup.result(FIRST).await;
    assert_eq!(result["status"], "failed");
    assert!(result["message"].to_string().contains(cause), "{result}");
    assert!(!setup.place.path("starts").exists());
}

#[tokio::test]
async fn a_claim_that_may_have_won_is_given_up_after_a_crash() {
    let mut setup = Setup::start("", "").await;
    *setup.node.response.lock() = (504, "");
    let claim = tokio::select! {
        _ = setup.send(FIRST) => setup.report(FIRST, |_| true).await,
        claim = setup.report(FIRST, |_| true) => claim,
    };
    setup.crash().await;
    let result = setup.result(FIRST).await;
    assert_eq!(
        result["message"],
        "the worker or its machine crashed before the command started"
    );
    assert_eq!(
        (&result["claimant"], result.get("in_doubt")),
        (&claim["claimant"], None)
    );
}

#[tokio::test]
async fn heartbeats_go_on_until_a_cancelled_command_has_ended() {
    let script =
        "trap 'echo > stopping' TERM; echo > ready; until [ -e go ] || [ ! -e jobs.toml ]; do sleep 0.05; done; exit 1";
    let setup = Setup::start(&format!("jobs.b = {{ kill_after = '1h', shell = {script:?} }}"), "").await;
    setup.send(Callback { job: "b", ..FIRST }).await;
    written(&setup.place, "ready").await;
    *setup.node.response.lock() = (200, CANCEL);
    written(&setup.place, "stopping").await;
    setup.node.requests.lock().clear();
    eventually("heartbeats", async || {
        (setup.node.requests.lock().len() > 1).then_some(())
    })
    .await;
    setup.touch("go");
    assert_eq!(
        message(&setup.result(FIRST).await),
        "terminated at xcron's request; exit code 1"
    );
}

#[tokio::test]
async fn a_test_call_is_checked_and_runs_nothing() {
    let setup = Setup::start("", "").await;
    for (callback, wanted) in [
        (TEST, "200 the test call is valid"),
        (Callback { job: "b", ..TEST }, "404 "),
        (
            Callback {
                secret: "whsec_b3RoZXI=",
                ..TEST
            },
            "401 ",
        ),
        (
            Callback {
                headers: "xcron-test: true\r\n",
                ..FIRST
            },
            "400 nothing was run",
        ),
    ] {
        assert!(setup.send(callback).await.starts_with(wanted), "{wanted}");
    }
    assert!(!setup.place.path("starts").exists() && setup.node.requests.lock().is_empty());
}

#[tokio::test]
async fn a_job_that_takes_test_calls_responds_with_its_result_and_reports_nothing() {
    let setup = Setup::start("jobs.a.test_calls = true", "echo $XCRON_TEST; [ ! -e broken ]").await;
    assert_eq!(setup.send(TEST).await, "200 exit code 0\ntrue\n");
    setup.touch("broken");
    assert_eq!(setup.send(TEST).await, "500 exit code 1\ntrue\n");
    assert!(setup.node.requests.lock().is_empty());
}

#[tokio::test]
async fn only_declared_members_become_variables_and_they_stay_text() {
    let setup = Setup::start(PARAMETERS, r#"echo "$day $note ${other-unset}""#).await;
    for (run, members, output) in [
        (
            1,
            r#","day":"03-02","note":"$(echo x) 清\u7b97","other":1"#,
            "03-02 $(echo x) 清算 unset\n",
        ),
        (2, r#","day":12,"note": 1.10"#, "12 1.10 unset\n"),
    ] {
        let callback = Callback { run, members, ..FIRST };
        setup.send(callback).await;
        assert_eq!(setup.result(callback).await["output"], output);
    }
}

#[tokio::test]
async fn a_bad_parameter_is_named_and_nothing_is_claimed() {
    let setup = Setup::start(PARAMETERS, "").await;
    for (members, wanted) in [
        ("", "`day` is missing"),
        (r#","day":null"#, "`day` must be a string"),
        (r#","day":"03\n""#, "`day` must match"),
        (r#","day":"x03-02""#, "`day` must match"),
        (r#","day":"０３""#, "`day` must match"),
        (r#","day":12,"note":"\u0000""#, "`note` must have"),
        (
            format!(r#","day":12,"note":"{}""#, "a".repeat(4_097)).leak(),
            "`note` must have",
        ),
    ] {
        let response = setup.send(Callback { members, ..FIRST }).await;
        assert!(
            response.starts_with(&format!("400 the parameter {wanted}")),
            "{response}"
        );
    }
    assert!(setup.node.requests.lock().is_empty());
}

#[test]
fn a_bad_declaration_of_a_parameter_is_named() {
    let file = tempfile::NamedTempFile::new().expect("writable");
    for (line, wanted) in [
        (
            "day = '(a'",
            "line 4: `jobs.a.parameters.day` is not a usable regular expression: unclosed group",
        ),
        ("day = '.*a.{30}'", "limit"),
        ("day = '[äö]'", "start it with (?u)"),
        ("day =\u{a0}'a'", "no-break space"),
        ("due-day = 'a'", "must be a name"),
        ("PATH = '.*'", "would replace"),
        ("XCRON_FENCE = '.*'", "would replace"),
    ] {
        fs::write(&file, format!("[jobs.a]\nshell = 'x'\n[jobs.a.parameters]\n{line}")).expect("writable");
        ends(&format!("worker --check --config {}", file.path().display()), 2, wanted);
    }
}
