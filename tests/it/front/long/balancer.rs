//! The dashboard of three nodes, behind an nginx that ends TLS and sends each request to the next node.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::process::Command;

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::flows::call;
use crate::front::nginx::{CERTIFICATES, Running, behind_proxy, find_nginx, server_block, start_nginx};
use crate::harness::client::Client;
use crate::harness::cluster::{Cluster, free_address};
use crate::harness::command::ends;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{PATIENCE, eventually};

const NODES: usize = 3;

struct Site {
    url: String,
    token: String,
    /// Two HTTPS hosts, which pass callbacks on to `sink` under the paths `/ok/old` and `/ok/new`.
    hosts: [SocketAddr; 2],
    sink: Sink,
    _nginx: Running,
    cluster: Cluster,
    place: Place,
}

/// Starts nodes that take part in a cluster behind a proxy, and returns the operator's token.
async fn start_cluster(public_url: &str) -> (Cluster, String) {
    let mut cluster = Cluster::start(NODES).await;
    let token = ends(
        &format!("token operator --secret-file {}", cluster.secret_file().display()),
        0,
        "xcron_",
    );

    // The harness initialises a cluster without a token, so the nodes get their settings in a rolling restart.
    for node in 0..NODES {
        cluster.stop(node).await;
        let launch = behind_proxy(cluster.launch_again(node))
            .set_text("public_url", public_url)
            .set_text("fire.allow_targets", "127.0.0.1")
            .set_text("fire.ca_file", &format!("{CERTIFICATES}/ca.pem"));
        cluster.spawn_as(node, &launch);
        cluster.ready(node).await;
    }
    (cluster, token.trim().to_owned())
}

/// The value of the first field with this name on a page, or an empty string.
fn value_of<'p>(page: &'p str, name: &str) -> &'p str {
    let (_, rest) = page
        .split_once(&format!("name=\"{name}\" value=\""))
        .unwrap_or_default();
    rest.split('"').next().unwrap_or_default()
}

impl Site {
    /// Starts everything, and logs in. `None` without nginx or curl.
    async fn start(test: &str) -> Option<Self> {
        let nginx = find_nginx(test)?;
        let (address, hosts) = (free_address(), [free_address(), free_address()]);
        let url = format!("https://{address}");
        let (cluster, token) = start_cluster(&url).await;
        let sink = Sink::start().await;

        let mut http = "upstream nodes {".to_owned();
        for api in cluster.apis() {
            write!(http, "server {api};").expect("a string takes any text");
        }
        http += "} add_header x-node $upstream_addr always;";
        // The manual says so for a nonstandard port.
        http += &server_block(address, "nodes").replace("Host $host", "Host $http_host");
        for (host, path) in hosts.into_iter().zip(["/ok/old/", "/ok/new/"]) {
            http += &server_block(host, sink.url(path).trim_start_matches("http://"));
        }

        let place = Place::new();
        let site = Self {
            _nginx: start_nginx(nginx, &place, &http, address).await,
            url,
            token,
            hosts,
            sink,
            cluster,
            place,
        };
        site.submit("/login", &[("token", &site.token)]);
        Some(site)
    }

    /// Sends a request as a browser does: with its cookies, and following redirects. Returns the headers and the page.
    fn browse(&self, path: &str, arguments: &[String]) -> String {
        let cookies = self.place.path("cookies").display().to_string();
        let output = Command::new("curl")
            .args(["-q", "-sSiL", "--noproxy", "*", "-m", &PATIENCE.as_secs().to_string()])
            .args([
                "--cacert",
                &format!("{CERTIFICATES}/ca.pem"),
                "-b",
                &cookies,
                "-c",
                &cookies,
            ])
            .args(["-H", "Accept: text/html", "-H", &format!("Origin: {}", self.url)])
            .args(arguments)
            .arg(format!("{}{path}", self.url))
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    fn submit(&self, path: &str, fields: &[(&str, &str)]) -> String {
        let argument = |(name, value): &(&str, &str)| ["--data-urlencode".to_owned(), format!("{name}={value}")];
        self.browse(path, &fields.iter().flat_map(argument).collect::<Vec<_>>())
    }

    /// Confirms the `review` of a form. Returns the path of the operation's page.
    fn confirm(&self, review: &str, path: &str, fields: &[(&str, &str)]) -> String {
        let confirmation = [("confirm", value_of(review, "confirm"))];
        let started = self.submit(path, &[fields, &confirmation].concat());

        let location = started.lines().find_map(|line| line.strip_prefix("location: "));
        assert!(!started.contains("HTTP/1.1 4"), "{started}");
        location.expect(&started).trim().to_owned()
    }

    async fn shows(&self, path: &str, text: &str) -> String {
        eventually(&format!("{path} shows {text:?}"), async || {
            let page = self.browse(path, &[]);
            page.contains(text).then_some(page)
        })
        .await
    }

    /// Loads the page until each node has served it with this text.
    async fn every_node_shows(&self, path: &str, text: &str) {
        for api in self.cluster.apis() {
            eventually(&format!("{api} shows {text:?} at {path}"), async || {
                let page = self.browse(path, &[]);
                (page.contains(&format!("x-node: {api}")) && page.contains(text)).then_some(())
            })
            .await;
        }
    }

    fn client(&self, node: usize) -> Client {
        self.cluster.client(node).with_token(&self.token)
    }

    /// Creates a task, once the cluster has recovered from its restart.
    async fn put(&self, id: &str, task: &Value) {
        let path = format!("/v1/tasks/{id}");
        eventually(&format!("{id} is created"), async || {
            let reply = self
                .client(0)
                .request(Method::PUT, &path, task.to_string())
                .await
                .ok()?;
            reply.status.is_success().then_some(())
        })
        .await;
    }

    /// Sends a job's output through the balancer, as a worker does, until a node has taken it.
    async fn print(&self, report_url: &str, output: &str) {
        let path = report_url.strip_prefix(&self.url).expect("jobs report to `public_url`");
        let arguments = ["--json".to_owned(), json!({"output": output}).to_string()];
        eventually("the output is taken", async || {
            let response = self.browse(&format!("{path}/output"), &arguments);
            response.starts_with("HTTP/1.1 2").then_some(())
        })
        .await;
    }

    /// The index of the node that has the live output of the task: the leader of its group.
    async fn leader_of(&self, task: &str) -> usize {
        eventually("the task's group has a leader", async || {
            let status = call(&mut self.client(0), Method::GET, "/v1/cluster", json!({})).await;
            let groups = status["groups"].as_array()?;
            let count = xcron_types::id::GroupCount::new(u16::try_from(groups.len()).ok()?)?;
            let group = count.group_of(xcron_types::id::TaskId::parse(task).ok()?.key().shard());

            let leader = &groups[usize::from(group.0)]["leader"];
            let node = status["nodes"].as_array()?.iter().find(|node| node["id"] == *leader)?;
            self.cluster
                .apis()
                .iter()
                .position(|api| node["api"] == api.to_string())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_shows_a_bulk_operation() {
    let Some(site) = Site::start("the dashboard behind a load balancer").await else {
        return;
    };
    for id in ["a", "b", "c"] {
        let task =
            json!({"labels": {"sale": "1"}, "schedule": {"after": "1h"}, "callback": {"url": site.sink.url("/ok/")}});
        site.put(id, &task).await;
    }

    let review = site.browse("/selection?scope=matching&label=sale%3D1&action=pause", &[]);
    let fields = [("scope", "matching"), ("label", "sale=1"), ("action", "pause")];
    let operation = site.confirm(&review, "/selection", &fields);
    site.every_node_shows(&operation, "class=\"done\"").await;
    for id in ["a", "b", "c"] {
        site.every_node_shows(&format!("/tasks/{id}"), "Paused since").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_move_between_https_hosts() {
    let Some(site) = Site::start("a move between HTTPS hosts").await else {
        return;
    };
    let [old, new] = site.hosts.map(|host| format!("https://{host}"));
    let callback = json!({"url": format!("{old}/release"), "headers": {"authorization": "Bearer shop"}});
    site.put("t", &json!({"schedule": {"every": "100d"}, "callback": callback}))
        .await;
    site.submit("/tasks/t", &[("do", "run")]);
    site.shows("/tasks/t", "</svg>Succeeded").await;

    let fields = [("from", old.as_str()), ("to", new.as_str()), ("send_secrets", "true")];
    let operation = site.confirm(&site.submit("/flows/move", &fields), "/flows/move", &fields);
    site.shows(&operation, "class=\"done\"").await;
    site.submit("/tasks/t", &[("do", "run")]);

    let arrivals = site.sink.wait_for("t", 2).await;
    let last = arrivals.last().expect("there are two");
    assert_eq!([&arrivals[0].path, &last.path], ["/ok/old/release", "/ok/new/release"]);
    assert_eq!(last.headers["authorization"], "Bearer shop");
}

#[tokio::test(flavor = "multi_thread")]
async fn live_output_continues_after_a_failover() {
    let Some(mut site) = Site::start("a failover during live output").await else {
        return;
    };
    let callback = json!({"url": site.sink.url("/accept/"), "completion": {"timeout": "1h"}});
    site.put("t", &json!({"schedule": {"after": "0s"}, "callback": callback}))
        .await;
    let job = site.sink.wait_for("t", 1).await.remove(0);
    let report_url = job.headers["xcron-report-url"].to_str().expect("text");
    let run_page = format!("/tasks/t/runs/{}", job.fire);

    let mut output = String::new();
    for line in ["before the failover\n", "after the failover\n"] {
        if !output.is_empty() {
            let leader = site.leader_of("t").await;
            site.cluster.kill(leader);
        }

        // A worker repeats its output, because a new leader does not have it.
        output += line;
        eventually(&format!("the page has {line:?}"), async || {
            site.print(report_url, &output).await;
            let page = site.browse(&run_page, &[]);
            (page.contains(&output) && page.contains("</svg>Running")).then_some(())
        })
        .await;
    }

    let path = report_url.strip_prefix(&site.url).expect("checked before");
    let report = json!({"status": "succeeded", "output": output}).to_string();
    eventually("the job's report is taken", async || {
        let response = site.browse(path, &["--json".to_owned(), report.clone()]);
        response
            .starts_with(&format!("HTTP/1.1 {}", StatusCode::OK))
            .then_some(())
    })
    .await;
    let finished = site.shows(&run_page, "</svg>Succeeded").await;
    assert!(finished.contains(&output), "{finished}");
}
