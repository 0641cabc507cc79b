//! Plays cases side by side on one cluster, through its API.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};

use crate::case::{Case, END, FIRST_DUE, GRACE, Meanwhile, TaskKind, Trouble};
use crate::cluster::Cluster;
use crate::outside::{Outside, Seen};
use xcron_sim::history::START_WALL_MS;
use xcron_types::instant::rfc3339_ms;

/// The observable result of a case at the end of the simulation.
#[derive(Debug)]
pub struct Observed {
    pub seen: Seen,
    pub open_failures: u64,
}

/// One event of the simulation. The number in a variant identifies the case.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Kill,
    Start,
    Pause(usize),
    Resume(usize),
    Edit(usize),
}

pub fn play(seed: u64, cases: &[Case]) -> Vec<Observed> {
    let outside = Outside::new(cases);
    let has_failover = cases.iter().any(|case| case.meanwhile == Meanwhile::Failover);
    let mut cluster = Cluster::initialise(seed, if has_failover { 3 } else { 1 }, &outside);
    let named: Vec<Named> = cases
        .iter()
        .enumerate()
        .map(|(number, case)| Named::new(number, *case))
        .collect();

    // A namespace's first channel gets the rule `fallback`. Without it, each case hears only through its own rule.
    let channel = json!({"kind": "slack", "url": "http://chat.test/operator"});
    cluster.write(&Method::PUT, "/v1/channels/operator", &channel);
    cluster.write(&Method::DELETE, "/v1/alerts/fallback", &Value::Null);
    for case in &named {
        case.create(&mut cluster);
    }
    assert!(
        cases.iter().all(|case| cluster.now() < case.times.from),
        "the setup takes too long"
    );

    for (time, event) in events(cases) {
        run_until(&mut cluster, &outside, time);
        match event {
            Event::Kill => cluster.kill_leader(),
            Event::Start => cluster.start_killed(),
            Event::Pause(number) => named[number].pause(&mut cluster),
            Event::Resume(number) => named[number].act_on_paused(&mut cluster, "resume", &Value::Null),
            Event::Edit(number) => named[number].edit(&mut cluster),
        }
    }
    run_until(&mut cluster, &outside, END);

    let seen = outside.seen.lock().clone();
    let observe = |(case, seen): (&Named, Seen)| Observed {
        seen,
        open_failures: case.open_failures(&mut cluster),
    };
    named.iter().zip(seen).map(observe).collect()
}

fn events(cases: &[Case]) -> BTreeSet<(u64, Event)> {
    let mut events = BTreeSet::new();
    for (number, case) in cases.iter().enumerate() {
        let times = case.times;
        match case.trouble {
            Trouble::DeadNode => events.extend([(times.from, Event::Kill), (times.until, Event::Start)]),
            Trouble::TaskPause { has_end } | Trouble::FlowPause { has_end } => {
                // The calls take a few seconds, and a pause must hold from the start of the trouble.
                events.insert((times.from - 15, Event::Pause(number)));
                events.extend((!has_end).then_some((times.until, Event::Resume(number))));
            }
            Trouble::NoConnection | Trouble::Status(_) | Trouble::Hang => {}
        }

        match case.meanwhile {
            Meanwhile::Restart => events.extend([(times.meanwhile, Event::Kill), (times.meanwhile, Event::Start)]),
            Meanwhile::Failover => {
                events.extend([(times.meanwhile, Event::Kill), (times.meanwhile + 10, Event::Start)]);
            }
            Meanwhile::Edit | Meanwhile::Rollback => events.extend([(times.meanwhile, Event::Edit(number))]),
            Meanwhile::Nothing | Meanwhile::OthersFail | Meanwhile::OthersSucceed => {}
        }
    }
    events
}

/// Lets time pass, and reports the success of each job a second after its start.
fn run_until(cluster: &mut Cluster, outside: &Outside, time: u64) {
    while cluster.now() < time {
        let accepted = std::mem::take(&mut *outside.accepted_jobs.lock());
        cluster.idle();

        for url in accepted {
            let path = &url[url.find("/v1/").expect("a URL of the API")..];
            cluster.write(&Method::POST, path, &json!({"status": "succeeded"}));
        }
    }
}

/// A case with the names of its resources.
struct Named {
    case: Case,
    /// The name of its task, its channel and its alert rule.
    name: String,
    namespace: String,
    origin: String,
}

impl Named {
    fn new(number: usize, case: Case) -> Self {
        let name = format!("c{number}");
        Self {
            case,
            namespace: if case.task == TaskKind::Original {
                "default".to_owned()
            } else {
                name.clone()
            },
            origin: format!("http://{name}.test"),
            name,
        }
    }

    fn path(&self, collection: &str, action: &str) -> String {
        format!("/v1/{collection}/{}{action}?namespace={}", self.name, self.namespace)
    }

    fn create_chat(&self, cluster: &mut Cluster) {
        let name = &self.name;
        cluster.write(
            &Method::PUT,
            &self.path("channels", ""),
            &json!({"kind": "slack", "url": format!("http://chat.test/{name}")}),
        );
        cluster.write(
            &Method::PUT,
            &self.path("alerts", ""),
            &json!({"match": {"tasks": [name]}, "channels": [name]}),
        );
        if self.namespace == *name {
            let fallback = format!("/v1/alerts/fallback?namespace={name}");
            cluster.write(&Method::DELETE, &fallback, &Value::Null);
        }
    }

    fn create(&self, cluster: &mut Cluster) {
        let name = &self.name;
        let url = format!("{}/work", self.origin);
        if self.case.has_chat() {
            self.create_chat(cluster);
        }

        if self.case.task == TaskKind::Original {
            let due = (START_WALL_MS / 1_000 + FIRST_DUE).to_string();
            let task = json!({"task_id": name, "type": 2, "format": due, "callback": {"url": url}});
            cluster.write(&Method::POST, "/xcron/createTask", &task);
        } else {
            cluster.write(&Method::PUT, &self.path("tasks", ""), &definition(self.case.task, &url));
        }

        if matches!(self.case.meanwhile, Meanwhile::OthersFail | Meanwhile::OthersSucceed) {
            // After the trouble, the other task has nothing more to show.
            let schedule = json!({"cron": "* * * * *", "end_at": instant(self.case.times.until + 900)});
            let path = format!("/v1/tasks/other-{name}?namespace={}", self.namespace);
            cluster.write(
                &Method::PUT,
                &path,
                &json!({"schedule": schedule, "callback": {"url": url}, "retry": "none"}),
            );
        }
    }

    fn pause(&self, cluster: &mut Cluster) {
        let has_end = matches!(
            self.case.trouble,
            Trouble::TaskPause { has_end: true } | Trouble::FlowPause { has_end: true }
        );
        let body = if has_end {
            json!({"until": instant(self.case.times.until)})
        } else {
            json!({})
        };
        self.act_on_paused(cluster, "pause", &body);
    }

    fn act_on_paused(&self, cluster: &mut Cluster, action: &str, body: &Value) {
        if matches!(self.case.trouble, Trouble::TaskPause { .. }) {
            return write_unless_finished(cluster, &Method::POST, &self.path("tasks", &format!("/{action}")), body);
        }

        let flow = self.origin.replace(':', "%3A").replace('/', "%2F");
        cluster.write(
            &Method::POST,
            &format!("/v1/flows/{flow}/{action}?namespace={}", self.namespace),
            body,
        );
    }

    fn edit(&self, cluster: &mut Cluster) {
        let patch = json!({"callback": {"headers": {"x-edited": "yes"}}});
        write_unless_finished(cluster, &Method::PATCH, &self.path("tasks", ""), &patch);

        if self.case.meanwhile != Meanwhile::Rollback {
            return;
        }
        if self.case.due_times().len() > 1 {
            cluster.write(&Method::POST, &self.path("tasks", "/rollback"), &json!({"revision": 1}));
        } else {
            // A timer remembers no edit, so it is written back.
            let patch = json!({"callback": {"headers": null}});
            write_unless_finished(cluster, &Method::PATCH, &self.path("tasks", ""), &patch);
        }
    }

    fn open_failures(&self, cluster: &mut Cluster) -> u64 {
        let (_, task) = cluster.call(&Method::GET, &self.path("tasks", ""), &Value::Null);
        task["open_failures"].as_u64().unwrap_or(0)
    }
}

/// A timer may have finished before the write.
fn write_unless_finished(cluster: &mut Cluster, method: &Method, path: &str, body: &Value) {
    let (status, response) = cluster.call(method, path, body);
    let task_path = path.replace("/pause", "").replace("/resume", "");
    if !status.is_success() {
        let (_, task) = cluster.call(&Method::GET, &task_path, &Value::Null);
        assert_ne!(task["status"], "pending", "{path}: {status} {response}");
    }
}

fn instant(time: u64) -> String {
    rfc3339_ms(START_WALL_MS + time * 1_000)
}

fn definition(task: TaskKind, url: &str) -> Value {
    let timer = json!({"at": instant(FIRST_DUE)});
    let hourly = json!({"cron": "10 * * * *"});
    let callback = json!({"url": url});

    match task {
        TaskKind::Timer | TaskKind::Original => json!({"schedule": timer, "callback": callback}),
        TaskKind::Latest => json!({"schedule": hourly, "callback": callback}),
        // A callback that names its date gets `all` by default.
        TaskKind::All => json!({"schedule": hourly, "callback": {"url": url, "body": {"hour": "{{due}}"}}}),
        TaskKind::Skip => json!({"schedule": hourly, "callback": callback, "misfire": {"policy": "skip"}}),
        TaskKind::Grace => json!({"schedule": timer, "callback": callback, "misfire": {"grace": format!("{GRACE}s")}}),
        TaskKind::Exclude => {
            json!({"schedule": {"cron": "10 0 * * *", "exclude": [{"cron": "* 1 * * *"}]}, "callback": callback})
        }
        TaskKind::Period => {
            let callback = json!({"url": url, "body": {"end": "{{period_end:%s}}"}});
            json!({"schedule": hourly, "callback": callback, "period": {"unit": "hour"}})
        }
        TaskKind::AtMostOnce => json!({"schedule": timer, "callback": callback, "delivery": "at_most_once"}),
        TaskKind::LongJob => json!({"schedule": timer, "callback": {"url": url, "completion": {"timeout": "1h"}}}),
    }
}
