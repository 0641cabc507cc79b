//! Randomised test of what messages say while hundreds of recurring tasks fail, also across restarts and restores.
//!
//! A seed draws two hours of one team, in which tasks begin to fail in *waves* (`crowds/script.rs`). Every five
//! minutes of the test clock, `crowds/law.rs` compares the receivers' records with the chat and `check --details`.
//!
//! The teams of a node share its restart and its restore. A node has so few tasks that its health report reads them
//! all, because a background scan runs in real time.

mod law;
mod script;

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use xcron_cli::receiver::{Receive, serve};

use crate::campaign::judge::api::{Api, items, text};
use crate::campaign::judge::chats::node::Node;
use crate::campaign::judge::chats::script::{Target, elapsed, time_of};
use crate::campaign::judge::chats::{set_up_alerts, wait_for_chat};
use crate::campaign::judge::stage::advance;
use crate::campaign::judge::trial::{Effort, Transcript, each, judge};
use crate::harness::client::Client;
use law::{FAULTS, Team};
use script::{LAST_TICK, Script, Step, draw};

const RESTART_TICK: usize = 8;
const RESTORE_TICK: usize = 13;
const WORTH_REACHING: &str = "Fail, Repair, named beside hundreds, Worse, restore during an incident, all clear";
/// These restore a crowd of tasks with periods, of which one is new or the count is inexact.
const REGRESSION_SEEDS: [u64; 5] = [171, 188, 219, 440, 733];

/// The receivers and the chats of all teams.
struct Outside(Mutex<Vec<Team>>);

impl Receive for Outside {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut")?.to_bytes();
        let (namespace, what) = head.uri.path()[1..].split_once('/').ok_or("no such path")?;

        let mut teams = self.0.lock();
        let team = teams.iter_mut().find(|team| team.namespace == namespace);
        let team = team.ok_or("no such team")?;
        let status = if what == "chat" {
            let body: Value = serde_json::from_slice(&body).map_err(|_| "the body is no JSON")?;
            team.hear(text(&body["text"]));
            200
        } else {
            team.receive(what)
        };

        let response = Response::builder().status(status).body(Full::from("ok"));
        Ok(response.expect("a valid response"))
    }
}

/// One node with its teams.
struct Stage<'s> {
    node: Node,
    outside: Arc<Outside>,
    teams: Vec<(&'s Script, Api)>,
    _servers: JoinSet<()>,
}

impl<'s> Stage<'s> {
    async fn set_up(scripts: &'s [Script]) -> Self {
        let node = Node::start(time_of(0)).await;
        let outside = Arc::new(Outside(Mutex::default()));

        let mut servers = JoinSet::new();
        let mut hosts = Vec::new();
        for _ in Target::ALL {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            hosts.push(listener.local_addr().expect("it listens").to_string());
            servers.spawn(serve(listener, outside.clone()));
        }

        let mut teams = Vec::new();
        for script in scripts {
            let namespace = format!("team-{}", script.seed);
            outside.0.lock().push(Team::new(namespace.clone(), script, &hosts));
            teams.push((script, Api::new(node.address, namespace)));
        }
        each(&mut teams, async |(script, api)| {
            create_tasks(script, api, &hosts).await;
        })
        .await;

        Self {
            node,
            outside,
            teams,
            _servers: servers,
        }
    }

    async fn play_tick(&mut self, now: usize) {
        for (seat, (script, api)) in self.teams.iter_mut().enumerate() {
            self.outside.0.lock()[seat].begin_tick(now, &script.steps_at(now));
            for step in script.steps_at(now) {
                if let Step::Repair(wave) = step {
                    retry(api, wave).await;
                }
            }
        }

        advance(&mut Client::new(self.node.address), time_of(now)).await;
        for (_, api) in &mut self.teams {
            wait_for_chat(api, false).await;
        }

        // Only a new name needs the costly report.
        let awaits_name = self.outside.0.lock().iter().any(Team::awaits_name_in_check);
        let mut details = String::new();
        if awaits_name {
            details = self
                .node
                .command(&["check", "--details"], time_of(now))
                .await
                .unwrap_or_else(|text| text);
        }
        for team in self.outside.0.lock().iter_mut() {
            team.end_tick(&details);
        }
    }

    async fn interrupt(&mut self, now: usize) {
        let what = match now {
            RESTART_TICK => {
                self.node.kill_and_restart(time_of(now)).await;
                "restart"
            }
            RESTORE_TICK => {
                self.outside.0.lock().iter_mut().for_each(Team::begin_restore);
                self.node.restore(time_of(now)).await;
                "restore"
            }
            _ => return,
        };

        for team in self.outside.0.lock().iter_mut() {
            team.log.log(elapsed(now), what);
            if team.has_open_incident() {
                team.log.reach(&format!("{what} during an incident"));
            }
        }
    }
}

async fn create_tasks(script: &Script, api: &mut Api, hosts: &[String]) {
    set_up_alerts(api, &hosts[0], "slack", json!({"failed": {}})).await;

    for (tick, step) in &script.steps {
        let Step::Fail(wave) = step else { continue };
        let origin = format!("http://{}/{}", hosts[wave.target as usize], api.namespace);
        let tasks: Vec<Value> = wave.ids(*tick).map(|id| wave.task(*tick, &id, &origin)).collect();

        let response = api.post("/v1/tasks:batch", &json!(tasks)).await.expect("a valid batch");
        let is_refused = |result: &Value| result["status"].as_u64().is_some_and(|status| status >= 400);
        api.is_unsure |= items(&response["results"]).iter().any(is_refused);
    }
}

async fn retry(api: &mut Api, wave: usize) {
    let mut request = json!({"label": format!("wave={wave}")});
    loop {
        let response = api.post("/v1/fires:retry", &request).await.expect("a valid filter");
        if response["next_page_token"].is_null() {
            return;
        }
        request["page_token"] = response["next_page_token"].clone();
    }
}

async fn play(scripts: &[Script]) -> Vec<Option<Transcript>> {
    let mut stage = Stage::set_up(scripts).await;
    for now in 1..=LAST_TICK {
        stage.play_tick(now).await;
        stage.interrupt(now).await;
    }

    let teams = stage.outside.0.lock();
    let mut transcripts = Vec::new();
    for (team, (_, api)) in teams.iter().zip(&stage.teams) {
        transcripts.push((!api.is_unsure).then(|| team.log.clone()));
    }
    transcripts
}

#[tokio::test(flavor = "multi_thread")]
async fn each_message_names_what_is_new_and_counts_the_rest() {
    // An unoptimised program needs seconds for each report on so many tasks, so the test plays few seeds.
    // The report also has a deadline in real time. Few teams share a node, so that a busy machine still meets it.
    let effort = Effort {
        seeds: 12,
        scripts_per_node: 2,
        nodes_at_once: 2,
        shrink_rounds: 0,
    };
    judge(draw, play, &FAULTS, WORTH_REACHING, &REGRESSION_SEEDS, effort).await;
}
