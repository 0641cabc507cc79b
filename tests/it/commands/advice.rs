//! What commands say where new users have stumbled.

use crate::commands::TARGET;
use crate::commands::fixture::Fixture;
use crate::harness::eventually;
use crate::harness::sink::Sink;

/// Checks a command's exit code, and that it has printed `part` on either stream.
#[track_caller]
fn says(fixture: &Fixture, line: &str, wanted: i32, part: &str) {
    let (code, output, errors) = fixture.user.types(line);
    let said = output + &errors;
    assert!(code == wanted && said.contains(part), "{line}: {code} {said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_updating_a_delivered_timer_works() {
    let fixture = Fixture::start().await;
    let sink = Sink::start().await;
    fixture.ok(&format!("task create --id t --after 1s --to {}", sink.url("/remark")));
    eventually("it is delivered", async || {
        fixture.json("t").contains(r#""status":"finished""#).then_some(())
    })
    .await;

    let update = format!("task update t --to {TARGET}");
    says(
        &fixture,
        &update,
        4,
        "repeat the command with a new schedule, such as --at",
    );
    says(
        &fixture,
        &format!("{update} --at 2200-01-01T00:00:00Z --restart"),
        0,
        "updated t",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_that_moves_asks_for_its_secret_by_the_flag() {
    let fixture = Fixture::start().await;
    fixture.ok(&format!("channel set c --kind dingtalk --url {TARGET} --secret s"));

    says(
        &fixture,
        "channel update c --url http://127.0.0.2:9/",
        2,
        "--secret needs its value",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_names_the_channel_that_it_loses() {
    let fixture = Fixture::start().await;
    for name in ["old", "new"] {
        fixture.ok(&format!("channel set {name} --kind webhook --url {TARGET}"));
    }
    fixture.ok("alert set all --channel old");

    says(&fixture, "alert update all --channel new", 0, "`channels` (old)");
}

#[tokio::test(flavor = "multi_thread")]
async fn touch_prints_the_new_time() {
    let fixture = Fixture::start().await;
    fixture.create("t", "");

    says(
        &fixture,
        "task touch t --at 2201-02-03T04:05:06Z",
        0,
        "next run: 2201-02-03",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flow_that_is_named_like_a_host_is_refused_until_a_task_has_it() {
    let fixture = Fixture::start().await;

    says(&fixture, "flow set api:8443 --rate 1/s", 2, "http://api:8443");
    says(&fixture, "flow pause billing.api", 2, "https://billing.api");

    fixture.create("t", "--flow billing.api");
    says(&fixture, "flow pause billing.api", 0, "paused");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_of_a_namespace_keeps_the_figures_that_monitors_read() {
    let fixture = Fixture::start().await;
    fixture.create("t", "");

    says(&fixture, "check --namespace empty", 0, "| nodes=1 pending=");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_run_refuses_to_wait() {
    let fixture = Fixture::start().await;

    says(
        &fixture,
        "task run --health failing --wait --yes",
        2,
        "--wait follows only one task",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_for_a_directory_in_which_a_second_node_could_not_start() {
    let fixture = Fixture::start().await;
    let address = &fixture.user.variables[0].1;

    let doctor = format!("doctor --data {} --listen {address}", fixture.place.data().display());
    says(&fixture, &doctor, 1, "PROBLEM");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_benchmark_says_whether_its_build_is_unoptimised() {
    let fixture = Fixture::start().await;
    let address = &fixture.user.variables[0].1;

    let bench = format!("bench --api http://{address} -n 1 --pending --no-probes --json");
    says(
        &fixture,
        &bench,
        0,
        &format!(r#""unoptimised":{}"#, cfg!(debug_assertions)),
    );
}
