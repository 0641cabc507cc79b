//! A seeded test: an operator retries, resolves and cancels runs at random, while their receiver fails and recovers.
//! Every page, and the command line, must agree with what the receiver has recorded and the operator has done.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};
use xcron_client::TestNode;

use super::*;
use crate::harness::command::ends;
use crate::harness::{random, setting};
use crate::test_clock::{client_of, start};

const STEPS: u64 = 48;
const STEPS_PER_COMPARISON: u64 = 8;
const MINUTE: Duration = Duration::from_mins(1);

/// What the receiver and the operator know of one run. The first word of a task's id is its kind: `timer`, `job`,
/// `patient` (its next attempt is far away) or `schedule`.
#[derive(Clone, Debug, Default)]
struct Record {
    task: String,
    requests: usize,
    /// Whether the work succeeded at the last request. `None` while a job is running.
    has_succeeded: Option<bool>,
    report_url: String,
    is_cancelled: bool,
    is_resolved: bool,
}

impl Record {
    fn state(&self) -> &'static str {
        match self.has_succeeded {
            Some(true) if self.requests > 1 && !self.is_cancelled => "Repaired",
            Some(true) => "Succeeded",
            _ if self.is_resolved => "Resolved",
            None if self.is_cancelled => "Stopping",
            None => "Running",
            Some(false) if self.is_cancelled => "Cancelled",
            Some(false) if self.task.starts_with("patient") => "Retrying",
            Some(false) => "Failed",
        }
    }

    /// The word under which totals count the run. They leave out runs that have never ended.
    fn counted_as(&self) -> Option<String> {
        match self.state() {
            "Running" | "Retrying" if self.requests == 1 => None,
            "Repaired" => Some("succeeded".to_owned()),
            state => Some(state.to_lowercase()),
        }
    }
}

#[derive(Default)]
struct Shop {
    is_up: Mutex<bool>,
    /// By `webhook-id`.
    runs: Mutex<BTreeMap<String, Record>>,
}

impl Receive for Shop {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let header = |name| {
            let value = request.headers().get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_owned()
        };

        let mut runs = self.runs.lock();
        let run = runs.entry(header("webhook-id")).or_default();
        run.task = header("xcron-task-id");
        run.report_url = header("xcron-report-url");
        run.requests += 1;
        run.has_succeeded = (!run.task.starts_with("job")).then(|| *self.is_up.lock());

        let status = match run.has_succeeded {
            None => 202,
            Some(true) => 200,
            Some(false) => 503,
        };
        Ok(Response::builder().status(status).body(Full::default()).expect("valid"))
    }
}

/// The text between the first `start` and the next `end`.
fn between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

fn first_badge(html: &str) -> &str {
    let badge = between(html, "class=\"badge ", "</span>").unwrap_or_default();
    badge.rsplit('>').next().unwrap_or_default()
}

/// The badges of the table rows that link to the run.
fn badges_in_rows<'p>(page: &'p str, run: &str) -> Vec<&'p str> {
    let link = format!("/runs/{run}\"");
    let rows = page.split("<tr").skip(1).filter_map(|row| row.split("</tr>").next());
    rows.filter(|row| row.contains(&link)).map(first_badge).collect()
}

/// The numbers of the page's first legend that are not zero, by their word.
fn legend(page: &str) -> BTreeMap<String, usize> {
    let keys = between(page, "class=\"legend\"", "</p>")
        .expect(page)
        .split("<b>")
        .skip(1);
    let numbers = keys.map(|key| {
        let (count, _) = key.split_once('<').expect(key);
        let word = between(key, "</b> ", "<").expect(key);
        (word.to_owned(), count.parse().expect(key))
    });
    numbers.filter(|(_, count)| *count > 0).collect()
}

struct Play {
    node: TestNode,
    browser: Client,
    shop: Arc<Shop>,
    target: String,
    created: usize,
}

impl Play {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let target = format!("http://{}", listener.local_addr().expect("it listens"));
        let shop = Arc::new(Shop::default());
        tokio::spawn(serve(listener, Arc::clone(&shop)));

        let node = start();
        Self {
            browser: client_of(&node).with_cookies(""),
            node,
            shop,
            target,
            created: 0,
        }
    }

    async fn create(&mut self, kind: &str) {
        self.created += 1;
        let id = format!("{kind}-{}", self.created);
        let mut task =
            json!({"id": id, "schedule": {"after": "1m"}, "retry": "none", "callback": {"url": self.target}});
        match kind {
            "schedule" => task["schedule"] = json!({"every": "6m"}),
            "job" => task["callback"]["completion"] = json!({"timeout": "12h"}),
            "patient" => task["retry"] = json!({"max_attempts": 2, "initial_delay": "12h", "max_delay": "12h"}),
            _ => {}
        }
        call(&mut self.browser, Method::POST, "/v1/tasks", task).await;
        self.advance(MINUTE).await;
    }

    async fn advance(&self, by: Duration) {
        self.node.advance(by).await.expect("it advances");
    }

    fn runs(&self) -> BTreeMap<String, Record> {
        self.shop.runs.lock().clone()
    }

    fn record(&self, run: &str, edit: impl FnOnce(&mut Record)) {
        edit(self.shop.runs.lock().get_mut(run).expect("it has arrived"));
    }

    /// Presses a button of the task's page for one of its runs.
    async fn press(&mut self, action: &str, run: &str) {
        let path = format!("/tasks/{}", self.runs()[run].task);
        let fields = [("do", action), ("fire_id", run), ("note", "done by hand")];
        let (reply, next) = submit(&mut self.browser, &path, &fields).await;
        assert!(next.contains("done="), "{action}: {}", reply.text());
    }

    async fn retry(&mut self, run: &str) {
        self.press("retry-run", run).await;
        self.advance(MINUTE).await;
    }

    async fn resolve(&mut self, run: &str) {
        self.press("resolve", run).await;
        self.record(run, |record| record.is_resolved = true);
    }

    async fn cancel(&mut self, run: &str) {
        self.press("cancel-run", run).await;
        self.record(run, |record| record.is_cancelled = true);
    }

    async fn finish_job(&mut self, run: &str, has_succeeded: bool) {
        let url = self.runs()[run].report_url.clone();
        let status = if has_succeeded { "succeeded" } else { "failed" };
        let path = &url[url.find("/v1/").expect("a path")..];
        call(&mut self.browser, Method::POST, path, json!({"status": status})).await;
        self.record(run, |record| record.has_succeeded = Some(has_succeeded));
    }

    async fn step(&mut self, dice: &mut StdRng) {
        *self.shop.is_up.lock() = dice.random_bool(0.4);

        let mut unfinished = Vec::from_iter(self.runs());
        unfinished.retain(|(_, record)| matches!(record.state(), "Failed" | "Running" | "Retrying"));
        let Some((run, record)) = unfinished.choose(dice).filter(|_| dice.random_bool(0.7)) else {
            let kind = ["timer", "timer", "job", "patient"].choose(dice).expect("not empty");
            return self.create(kind).await;
        };

        let is_usual = dice.random_bool(0.7);
        match record.state() {
            "Failed" if is_usual => self.retry(run).await,
            "Retrying" if is_usual => self.cancel(run).await,
            "Failed" | "Retrying" => self.resolve(run).await,
            _ => {
                if !is_usual && record.requests == 1 {
                    self.cancel(run).await;
                    self.compare().await;
                }
                self.finish_job(run, dice.random_bool(0.4)).await;
            }
        }
    }

    async fn text(&mut self, path: &str) -> String {
        page(&mut self.browser, path).await.text()
    }

    async fn compare(&mut self) {
        for (run, record) in self.runs() {
            self.compare_run(&run, &record).await;
        }
        self.compare_totals().await;
    }

    async fn compare_run(&mut self, run: &str, record: &Record) {
        let (task, state) = (&record.task, record.state());

        let own_page = self.text(&format!("/tasks/{task}/runs/{run}")).await;
        let heading = between(&own_page, "<h1", "</h1>").expect(&own_page);
        assert_eq!(first_badge(heading), state, "the run's page: {record:?}");

        let is_only_counted = state == "Succeeded" && (task.starts_with("timer") || task.starts_with("patient"));
        let rows = if is_only_counted { vec![] } else { vec![state] };
        let list = self.text(&format!("/runs?task={task}")).await;
        assert_eq!(badges_in_rows(&list, run), rows, "the list of runs: {record:?}");

        let failed = self.text(&format!("/runs?task={task}&verdict=failed")).await;
        let is_listed_as_failed = badges_in_rows(&failed, run) == ["Failed"];
        assert_eq!(is_listed_as_failed, state == "Failed", "the failed runs: {record:?}");

        // The history has a row for each finished try. Those of a schedule's older runs are on further pages.
        let task_page = self.text(&format!("/tasks/{task}")).await;
        let mut badges = badges_in_rows(&task_page, run);
        badges.extend(between(&task_page, &format!("card\" id=\"run-{run}"), "</h2>").map(first_badge));
        assert!(
            badges.iter().all(|badge| *badge == state) && (!badges.is_empty() || task.starts_with("schedule")),
            "the task's page: {badges:?}, {record:?}"
        );
    }

    async fn compare_totals(&mut self) {
        let runs = self.runs();
        let count = |state| runs.values().filter(|run| run.state() == state).count();
        let mut totals = BTreeMap::<String, usize>::new();
        for word in runs.values().filter_map(Record::counted_as) {
            *totals.entry(word).or_default() += 1;
        }

        assert_eq!(legend(&self.text("/runs").await), totals, "{runs:#?}");

        let target = legend(&self.text(&format!("/flows/target?target={}", self.target)).await);
        let retried_jobs = runs
            .values()
            .filter(|run| run.state() == "Running" && run.requests > 1)
            .count();
        let shown = ["failed", "retrying"].map(|word| target.get(word).copied().unwrap_or(0));
        assert_eq!(shown, [count("Failed"), count("Retrying") + retried_jobs], "{runs:#?}");

        let failures = self.text("/failed").await;
        let open = between(&failures, "Open failures <span class=\"tag\">", "<").unwrap_or("0");
        assert_eq!(open, (count("Failed") + retried_jobs).to_string(), "{runs:#?}");

        let succeeded = count("Succeeded") + count("Repaired");
        let line = format!("{succeeded} delivered, {} failed", count("Failed"));
        ends(&format!("stats --api {}", self.node.url()), 0, &line);
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_page_agrees_with_the_receivers_record() {
        let mut dice = random(1);
        let mut play = Play::start().await;
        play.create("schedule").await;

        for step in 1..=setting("XCRON_TEST_STEPS", STEPS) {
            play.step(&mut dice).await;
            if step % STEPS_PER_COMPARISON == 0 {
                play.compare().await;
            }
        }

        // Viewers share the overview's figures for two seconds.
        let totals = legend(&play.text("/runs").await);
        eventually("the overview has the same totals", async || {
            (legend(&play.text("/").await) == totals).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_stays_repaired_after_it_has_expired() {
    let mut play = Play::start().await;
    play.create("timer").await;
    let run = play.runs().into_keys().next().expect("it has arrived");
    play.retry(&run).await;
    *play.shop.is_up.lock() = true;
    play.retry(&run).await;

    play.advance(Duration::from_hours(48)).await;
    shows(&mut play.browser, "/v1/tasks/timer-1", "task_not_found").await;

    let list = play.text("/runs?last=7d").await;
    assert_eq!(badges_in_rows(&list, &run), ["Repaired"]);
    assert_eq!(legend(&list), [("succeeded".to_owned(), 1)].into());
    ends(&format!("runs --api {}", play.node.url()), 0, "failed (repaired)");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resolution_keeps_its_note_when_the_run_has_left_the_history() {
    let mut play = Play::start().await;
    let callback = json!({"url": play.target});
    let mut task = json!({"id": "schedule", "schedule": {"every": "1d"}, "history": {"max_fires": 4}, "retry": "none", "callback": callback});
    task["misfire"] = json!({"policy": "all"});
    call(&mut play.browser, Method::POST, "/v1/tasks", task).await;
    play.advance(Duration::from_hours(24)).await;
    let run = play.runs().into_keys().next().expect("it has arrived");
    *play.shop.is_up.lock() = true;
    play.advance(Duration::from_hours(10 * 24)).await;

    play.resolve(&run).await;
    shows(
        &mut play.browser,
        &format!("/tasks/schedule/runs/{run}"),
        "done by hand",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_notification_is_not_a_failed_run() {
    let (node, sink) = (start(), Sink::start().await);
    let browser = &mut client_of(&node);
    let callback = json!({"url": sink.url("/ok/"), "on_result": {"url": sink.url("/stop-gone/")}});
    let task = json!({"id": "export", "schedule": {"cron": "0 1 * * *"}, "callback": callback});
    call(browser, Method::POST, "/v1/tasks", task).await;
    node.advance(Duration::from_hours(2)).await.expect("it advances");

    let shown = shows(browser, "/tasks/export", "Not notified").await;
    assert!(!shown.contains("</svg>Failed"), "{shown}");
    let history = ends(&format!("task history export --responses --api {}", node.url()), 0, "");
    let failed = history.lines().find(|line| line.contains(": failed")).expect(&history);
    assert!(failed.starts_with("result notification"), "{history}");
}
