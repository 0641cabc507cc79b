//! Randomised test of incidents: what a chat was last told must still be true. When work newly fails or becomes
//! overdue, and the last word on its cause was not "it is failing now", a message follows within 15 minutes.
//!
//! A seed draws a working day of one team (`chats/script.rs`). The teams of a node share the operator's chat and the
//! node's crashes. `chats/law.rs` compares the receivers' records (`chats/work.rs`) with the text of the messages.
//!
//! `judge::chats` compares the text of the messages with the receivers' records, every five minutes of the test clock:
//!
//! - The operator hears of a team without a working chat. No team hears of another.
//! - Each all-clear was true when it was written, and none is missing. A cause that keeps coming and going is not
//!   called over.
//! - A team gets at most three messages for each outage, plus reminders and one for each further job that fails.
//!   Flapping counts as three outages.
//!
//! Chats are rate-limited in real time, so even one seed takes about three minutes. Up to 1,024 seeds run
//! concurrently. For each kind of fault, the test prints the shortest history that has it.
//!
//! The test clock has one node, so a kill and a restart stand in for a failover. A preloaded library keeps the node's
//! data, which needs Linux. The 64 teams of a node share the operator's chat, so a message about one team can hide
//! silence about another, and that chat's messages are not counted.

mod law;
mod message;
pub(super) mod node;
pub(super) mod script;
mod work;

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use xcron_cli::receiver::{Receive, serve};

use crate::campaign::judge::api::{Api, header, items, text};
use crate::campaign::judge::stage::advance;
use crate::campaign::judge::trial::{Effort, Transcript, each, judge};
use crate::harness::client::Client;
use crate::harness::{POLL, eventually};
use law::{Chat, FAULTS, Team};
use message::Message;
use node::Node;
use script::{Alerting, LAST_TICK, Script, Target, draw, elapsed, time_of};

/// The ticks at which the node is killed, just after it has queued its notices.
const KILLS: [usize; 3] = [23, 52, 77];
const WORTH_REACHING: &str = "Outage, StuckRun, Repair, ChatOutage, calm day, Team hears Failing, Team hears Stuck, \
    Team hears Unstable, Team hears Over, Operator hears Failing, Operator hears Over";

/// All that the receivers and chats of one node have seen.
struct Records {
    now: usize,
    teams: Vec<Team>,
    /// The `host:port` of each target, and then that of the chats.
    hosts: Vec<String>,
    /// The path and text of each message of this tick. A killed node may repeat one.
    heard: Vec<(String, String)>,
    has_heard_marker: bool,
}

impl Records {
    /// Returns the status of the response, or `None` to close the connection.
    fn receive(&mut self, path: &str, headers: &HeaderMap, body: &Value) -> Option<u16> {
        let now = self.now;
        let (owner, what) = path[1..].split_once('/')?;
        match (owner, what) {
            ("marker", "chat") => {
                let id = format!("marker-{now}");
                self.has_heard_marker |= items(&body["events"]).iter().any(|event| event["task"] == id);
            }
            ("marker", _) => return Some(500),
            ("default", _) => {
                let message = Message::read(text(&body["text"]), owner, &self.hosts);
                for team in &mut self.teams {
                    team.hear(now, Chat::Operator, &message);
                }
            }
            _ => {
                let team = self.teams.iter_mut().find(|team| team.namespace == owner)?;
                if let Ok(target) = what.parse::<usize>() {
                    return Some(
                        team.work(Target::ALL[target])
                            .receive(now, header(headers, "webhook-id")),
                    );
                }
                if team.chat_response(now) != Some(200) {
                    return team.chat_response(now);
                }
                let message = (path.to_owned(), text(&body["text"]).to_owned());
                if !(KILLS.contains(&now) && self.heard.contains(&message)) {
                    team.hear(now, Chat::Team, &Message::read(&message.1, owner, &self.hosts));
                    self.heard.push(message);
                }
            }
        }
        Some(200)
    }
}

struct Outside(Mutex<Records>);

impl Receive for Outside {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut")?.to_bytes();
        let body = serde_json::from_slice(&body).unwrap_or_default();
        let status = self.0.lock().receive(head.uri.path(), &head.headers, &body);
        let status = status.ok_or("no response")?;
        let reply = Full::from(if status == 200 { "ok" } else { "broken" });
        Ok(Response::builder()
            .status(status)
            .body(reply)
            .expect("a valid response"))
    }
}

pub(super) async fn set_up_alerts(api: &mut Api, host: &str, kind: &str, when: Value) {
    let channel = json!({"kind": kind, "url": format!("http://{host}/{}/chat", api.namespace)});
    api.put("/v1/channels/chat", &channel).await;
    api.put("/v1/alerts/all", &json!({"channels": ["chat"], "when": when}))
        .await;
}

/// Waits until the namespace's chat has taken all messages, or has refused one and `may_fail`.
pub(super) async fn wait_for_chat(api: &mut Api, may_fail: bool) {
    eventually(&format!("the messages of {}", api.namespace), async || {
        let channel = api.get("/v1/channels/chat").await.ok()?;
        if channel["waiting"] == 0 || may_fail && !channel["failing"].is_null() {
            return Some(());
        }
        // A channel sends only one message a second.
        tokio::time::sleep(5 * POLL).await;
        None
    })
    .await;
}

/// One node with its teams.
struct Stage<'s> {
    node: Node,
    outside: Arc<Outside>,
    operator: Api,
    teams: Vec<(&'s Script, Api)>,
    _servers: JoinSet<()>,
}

impl<'s> Stage<'s> {
    async fn set_up(scripts: &'s [Script]) -> Self {
        let node = Node::start(time_of(0)).await;
        let namespace = |script: &Script| format!("team-{}", script.seed);
        let outside = Arc::new(Outside(Mutex::new(Records {
            now: 0,
            teams: scripts
                .iter()
                .map(|script| Team::new(namespace(script), script.settings))
                .collect(),
            hosts: Vec::new(),
            heard: Vec::new(),
            has_heard_marker: false,
        })));
        let mut servers = JoinSet::new();
        for _ in 0..=Target::ALL.len() {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            outside
                .0
                .lock()
                .hosts
                .push(listener.local_addr().expect("it listens").to_string());
            servers.spawn(serve(listener, outside.clone()));
        }
        let hosts = outside.0.lock().hosts.clone();
        let chats = &hosts[Target::ALL.len()];

        // A webhook has room for the incidents of many teams.
        let mut operator = Api::new(node.address, "default".to_owned());
        set_up_alerts(
            &mut operator,
            chats,
            "webhook",
            json!({"cluster": true, "incidents": true}),
        )
        .await;

        // Events travel in real time. So a marker fails at the end of each tick, and its event follows all the others.
        let mut marker = Api::new(node.address, "marker".to_owned());
        set_up_alerts(&mut marker, chats, "webhook", json!({"failed": {}})).await;
        for tick in 1..=LAST_TICK {
            let callback = json!({"url": format!("http://{chats}/marker/run"), "timeout": "10m"});
            let schedule = json!({"at": time_of(tick).to_string()});
            let task = json!({"schedule": schedule, "callback": callback, "retry": {"max_attempts": 1}});
            marker.put(&format!("/v1/tasks/marker-{tick}"), &task).await;
        }

        let mut teams: Vec<_> = scripts
            .iter()
            .map(|script| (script, Api::new(node.address, namespace(script))))
            .collect();
        each(&mut teams, async |(script, api)| {
            if script.settings.alerting != Alerting::NoRule {
                set_up_alerts(api, chats, "slack", json!({"failed": {}, "lost": true})).await;
            }
            let url = |target| {
                format!(
                    "http://{}/{}/{}",
                    hosts[target as usize], api.namespace, target as usize
                )
            };
            for (id, task) in script.settings.tasks(url) {
                api.put(&format!("/v1/tasks/{id}"), &task).await;
            }
        })
        .await;
        Self {
            node,
            outside,
            operator,
            teams,
            _servers: servers,
        }
    }

    async fn play_tick(&mut self, now: usize) {
        let records = &self.outside.0;
        {
            let mut records = records.lock();
            records.now = now;
            records.heard.clear();
            records.has_heard_marker = false;
        }
        for (seat, (script, api)) in self.teams.iter_mut().enumerate() {
            for step in script.steps_at(now) {
                let must_retry = records.lock().teams[seat].take(now, step);
                if must_retry {
                    let one_shots = json!({"label": "kind=once"});
                    api.post("/v1/fires:retry", &one_shots).await.expect("a valid filter");
                }
            }
        }

        let clock = &mut Client::new(self.node.address);
        advance(clock, time_of(now)).await;
        if KILLS.contains(&now) {
            self.node.kill_and_restart(time_of(now)).await;
            for team in &mut records.lock().teams {
                team.log.log(elapsed(now), "the node is killed and restarted");
            }
        }
        eventually("the marker's event", async || {
            records.lock().has_heard_marker.then_some(())
        })
        .await;

        // This advance only reviews the incidents again, now with all events.
        advance(clock, time_of(now)).await;
        wait_for_chat(&mut self.operator, false).await;
        for (seat, (script, api)) in self.teams.iter_mut().enumerate() {
            if script.settings.alerting != Alerting::NoRule {
                // A refused message is retried within five minutes, which is one tick.
                let may_fail = records.lock().teams[seat].chat_response(now) != Some(200);
                wait_for_chat(api, may_fail).await;
            }
        }

        for team in &mut records.lock().teams {
            team.end_tick(now);
        }
    }
}

async fn play(scripts: &[Script]) -> Vec<Option<Transcript>> {
    let mut stage = Stage::set_up(scripts).await;
    for now in 1..=LAST_TICK {
        stage.play_tick(now).await;
    }

    // Every write is safe to repeat, so every script can be judged.
    let mut transcripts = Vec::new();
    for team in &mut stage.outside.0.lock().teams {
        team.check_message_count(LAST_TICK);
        transcripts.push(Some(team.log.clone()));
    }
    transcripts
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_chat_was_last_told_is_still_true() {
    // A node mostly waits for its channels' rate limits. So many run at once, and shrinking would take too long.
    let effort = Effort {
        scripts_per_node: 64,
        nodes_at_once: 16,
        shrink_rounds: 0,
        ..Effort::default()
    };
    judge(draw, play, &FAULTS, WORTH_REACHING, &[1_267, 1_480], effort).await;
}
