//! Long jobs with real processes: they outlive their leader, and their reports need no token.

mod long {
    mod fixed_delay;
    mod output;
}

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::{Launch, Place};
use crate::harness::sink::{Arrival, Sink};

fn job(url: &str) -> Value {
    json!({"schedule": {"after": "0s"}, "callback": {"url": url, "timeout": "5m", "completion": {"timeout": "2h"}}})
}

fn header<'a>(arrival: &'a Arrival, name: &str) -> &'a str {
    arrival.headers[name].to_str().expect("text")
}

fn report_path(arrival: &Arrival) -> &str {
    let url = header(arrival, "xcron-report-url");
    &url[url.find("/v1/").expect("a path")..]
}

/// Reports as a receiver does: again until there is an answer.
async fn report(client: &mut Client, arrival: &Arrival, status: &str) -> Value {
    eventually("the report is answered", async || {
        let body = json!({"status": status}).to_string();
        let reply = client.request(Method::POST, report_path(arrival), body).await.ok()?;
        assert!(!reply.status.is_client_error(), "{}", reply.text());
        (reply.status == StatusCode::OK).then(|| serde_json::from_slice(&reply.body).expect("JSON"))
    })
    .await
}

async fn task_with(client: &mut Client, id: &str, pointer: &str) -> Value {
    eventually(&format!("{id} has {pointer}"), async || {
        let reply = client.request(Method::GET, &format!("/v1/tasks/{id}"), "").await.ok()?;
        serde_json::from_slice::<Value>(&reply.body)
            .ok()?
            .pointer(pointer)
            .cloned()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_has_only_reported_is_not_sent_again_after_a_crash() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    call(&mut node.client(), Method::PUT, "/v1/tasks/t", job(&sink.url("/hang/"))).await;
    let arrival = sink.wait_for("t", 1).await.remove(0);
    report(&mut node.client(), &arrival, "running").await;
    node.kill();

    let node = place.node().set_text("require_token", "true").start().await;
    let refused = node.client().request(Method::GET, "/v1/tasks/t", "").await;
    assert_eq!(refused.expect("it answers").status, StatusCode::UNAUTHORIZED);
    assert_eq!(
        report(&mut node.client(), &arrival, "running").await,
        json!({"cancel": false})
    );
    let token = report_path(&arrival).rsplit('.').next().expect("a token");
    assert!(!node.stderr().contains(token));
    node.kill();

    let node = place.node().start().await;
    let cancel = format!("task cancel-run t --api http://{}", node.address());
    task_with(&mut node.client(), "t", "/running/0").await;
    ends(&cancel, 0, "cancelled the run of t");
    assert_eq!(
        report(&mut node.client(), &arrival, "running").await,
        json!({"cancel": true})
    );
    assert_eq!(sink.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_keep_their_places_in_a_flow_when_their_leader_dies() {
    const PLACES: usize = 6;
    let (mut cluster, sink) = (Cluster::start(3).await, Sink::start().await);
    cluster.at_rest().await;
    let mut client = cluster.client(0);
    call(
        &mut client,
        Method::PUT,
        "/v1/flows/night",
        json!({"concurrency": PLACES}),
    )
    .await;
    for index in 0..3 {
        eventually("every node knows the flow", async || {
            let page = cluster.client(index).request(Method::GET, "/metrics", "").await.ok()?;
            page.text().contains("xcron_flow_waiting{").then_some(())
        })
        .await;
    }
    let mut task = job(&sink.url("/accept/"));
    task["flow"] = json!("night");
    for number in 0..2 * PLACES {
        call(&mut client, Method::PUT, &format!("/v1/tasks/t{number}"), task.clone()).await;
    }
    sink.wait_for_count(PLACES).await;
    let first = sink.arrivals();
    for arrival in &first {
        task_with(&mut client, &arrival.task, "/running/0").await;
    }
    let origins: Vec<_> = header(&first[0], "xcron-report-origins").split(',').collect();
    let apis: Vec<_> = cluster.apis().iter().map(|api| format!("http://{api}")).collect();
    assert!(apis.iter().all(|api| origins.contains(&api.as_str())), "{origins:?}");

    // The node that has sent a request names itself first.
    let leader = apis.iter().position(|api| api == origins[0]).expect("a node");
    cluster.kill(leader);
    let mut client = cluster.client((leader + 1) % 3);
    for arrival in &first {
        assert_eq!(report(&mut client, arrival, "running").await, json!({"cancel": false}));
    }
    // By now the flow's ledger has forgotten the dead node.
    tokio::time::sleep(std::time::Duration::from_secs(7)).await;
    assert_eq!(sink.count(), PLACES);
    for arrival in &first {
        report(&mut client, arrival, "succeeded").await;
        assert_eq!(
            task_with(&mut client, &arrival.task, "/outcomes/0/reason").await,
            "job_succeeded"
        );
    }
    sink.wait_for_count(2 * PLACES).await;
    assert!(first.iter().all(|arrival| sink.of(&arrival.task).len() == 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_reports_to_the_restored_cluster() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    call(
        &mut node.client(),
        Method::PUT,
        "/v1/tasks/t",
        job(&sink.url("/accept/")),
    )
    .await;
    let arrival = sink.wait_for("t", 1).await.remove(0);
    task_with(&mut node.client(), "t", "/running/0").await;
    let (backup, data) = (place.path("backup"), place.path("restored"));
    ends(
        &format!("backup create {} --api {}", backup.display(), node.address()),
        0,
        "",
    );
    node.kill();

    ends(
        &format!("backup restore {} --data {}", backup.display(), data.display()),
        0,
        "",
    );
    std::fs::copy(place.data().join("secret"), data.join("secret")).expect("the secret is copied");
    let node = Launch::new(&data, &place.path("restored.log")).start().await;
    assert_eq!(
        report(&mut node.client(), &arrival, "succeeded").await,
        json!({"cancel": false})
    );
    assert_eq!(
        task_with(&mut node.client(), "t", "/outcomes/0/reason").await,
        "job_succeeded"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_warns_of_what_would_go_unnoticed() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let warnings = |line: &str| {
        let (code, _, warnings) = xcron(&format!("{line} --api {}", node.address()), &[]);
        assert_eq!(code, 0, "{warnings}");
        // tests/it/edits.rs checks the notes on side effects, which can contain the current time.
        let lines = warnings.split_inclusive('\n');
        lines
            .filter(|line| !line.starts_with("note: This write"))
            .collect::<String>()
    };
    call(
        &mut node.client(),
        Method::PUT,
        "/v1/tasks/t",
        job(&sink.url("/accept/")),
    )
    .await;
    task_with(&mut node.client(), "t", "/running/0").await;
    warnings(&format!("channel set chat --kind webhook --url {}", sink.url("/ok/")));
    for (line, warning) in [
        ("alert set a --channel chat --task t", ""),
        (
            "alert set a --channel chat --task t,typo",
            "warning: there is no task typo yet\n",
        ),
        (
            "alert set a --channel chat --label team=typo --reset task",
            "warning: no task has these labels yet\n",
        ),
        (
            "flow pause typo",
            "note: no task uses the flow \"typo\" yet; 'xcron flow list' shows those in use\n",
        ),
        ("task update t --timeout 1m", ""),
    ] {
        assert_eq!(warnings(line), warning, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_of_a_local_directory_is_not_taken_for_that_of_the_node() {
    let (place, other) = (Place::new(), Place::new());
    let node = place.node().start().await;
    let secret = || {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_xcron"));
        command.args(["secret", "worker"]).current_dir(other.path(""));
        let output = command.env("XCRON_API", node.address().to_string()).output();
        let output = output.expect("the program is built");
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("UTF-8"))
    };
    let own = ends(&format!("secret worker --api {}", node.address()), 0, "whsec_");
    assert_eq!(secret(), [own, String::new()]);
    std::fs::create_dir(other.path("xcron-data")).expect("writable");
    std::fs::write(other.path("xcron-data/secret"), "the secret of another cluster").expect("writable");
    assert!(secret()[1].starts_with("warning: this is the secret of ./xcron-data"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_of_the_node_in_the_environment_wins_over_a_stopped_node() {
    let place = Place::new();
    let stopped = Launch::new(&place.path("xcron-data"), &place.path("stopped.log"));
    stopped.start().await.kill();
    let node = place.node().start().await;

    let output = std::process::Command::new(env!("CARGO_BIN_EXE_xcron"))
        .args(["secret", "worker"])
        .current_dir(place.path(""))
        .env("XCRON_API", node.address().to_string())
        .output()
        .expect("the program is built");

    let expected = ends(&format!("secret worker --api {}", node.address()), 0, "whsec_");
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}

#[test]
fn checking_a_workers_file_warns_of_a_missing_directory() {
    let place = Place::new();
    let file = "origins = ['http://127.0.0.1:9']\nsecret = 'whsec_+jHJh811nPCoIg53i5Jv79LnWDI+hUQv7mmwpabPoCk='\n\
                [jobs.a]\ncommand = ['true']\ndirectory = 'gone'\n";
    std::fs::write(place.path("jobs.toml"), file).expect("writable");
    let check = format!("worker --check --config {}", place.path("jobs.toml").display());
    ends(&check, 0, "warning: the directory of job a does not exist");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_beyond_its_quota_loses_its_oldest_output_and_no_other_does() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place
        .node()
        .set("groups", 1)
        .set("fire.output_bytes_max", 1 << 20)
        .start()
        .await;
    let (client, output) = (&mut node.client(), "x".repeat(16_000));
    for n in 0..80 {
        let namespace = if n == 0 { "b" } else { "a" };
        call(
            client,
            Method::PUT,
            &format!("/v1/tasks/t{n}?namespace={namespace}"),
            job(&sink.url("/accept/")),
        )
        .await;
        let arrival = sink.wait_for(&format!("t{n}"), 1).await.remove(0);
        call(
            client,
            Method::POST,
            report_path(&arrival),
            json!({"status": "failed", "output": output}),
        )
        .await;
    }
    eventually("it is within its quota", async || {
        call(client, Method::GET, "/v1/namespaces/a", json!({})).await["output_bytes"]
            .as_u64()
            .filter(|bytes| (1_000_000..=1 << 20).contains(bytes))
    })
    .await;
    for (path, is_kept) in [
        ("t0/fires?namespace=b", true),
        ("t1/fires?namespace=a", false),
        ("t79/fires?namespace=a", true),
    ] {
        let history = call(client, Method::GET, &format!("/v1/tasks/{path}"), json!({}))
            .await
            .to_string();
        assert_eq!(
            (history.contains("job_failed"), history.contains(&output)),
            (true, is_kept),
            "{path}"
        );
    }
    call(client, Method::DELETE, "/v1/tasks/t0?namespace=b", json!({})).await;
    assert_eq!(
        call(client, Method::GET, "/v1/namespaces/b", json!({})).await["output_bytes"],
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slow_reports_of_one_namespace_leave_room_for_those_of_another() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place
        .node()
        .set("connections_max", 64)
        .set("request_timeout_ms", 600_000)
        .start()
        .await;
    let client = &mut node.client();
    for name in ["a", "b"] {
        call(
            client,
            Method::PUT,
            &format!("/v1/tasks/{name}?namespace={name}"),
            job(&sink.url("/accept/")),
        )
        .await;
    }
    let (a, b, mut uploads) = (
        sink.wait_for("a", 1).await.remove(0),
        sink.wait_for("b", 1).await.remove(0),
        Vec::new(),
    );
    let is_share_in_use = async || {
        let reply = node.client().request(Method::POST, report_path(&a), "{}").await.ok()?;
        reply.text().contains("the jobs of namespace a").then_some(())
    };
    for _ in 0..40 {
        let mut upload = std::net::TcpStream::connect(node.address()).expect("it listens");
        let head = format!(
            "POST {} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 99\r\n\r\n{{",
            report_path(&a)
        );
        std::io::Write::write_all(&mut upload, head.as_bytes()).expect("written");
        uploads.push(upload);

        // A probe takes a place too, so an upload that meets one may be refused. The next upload then takes that place.
        if is_share_in_use().await.is_some() {
            break;
        }
    }
    eventually("its share is in use", is_share_in_use).await;
    assert_eq!(report(client, &b, "running").await["cancel"], false);
}
