//! Random load on the ends of runs: long jobs, responses that count by their bodies, deletes that race their due times, revivals,
//! restarts and batches. Each kind has one client with its own dice. It needs the set-up of `alerts.rs`.

use futures_util::future::join4;
use xcron_core::task::Overlap;

use crate::dice::Dice;
use crate::history::runs::{Completion, JOB_FLOW};
use crate::history::{Call, CallResult, Rules, Task, When, true_us};
use crate::stage::{Client, Stage, once};

/// Number of the first client.
const FIRST_CLIENT: usize = 62;
/// Due time of a task that never fires in a run, in seconds from now.
const FAR_SECS: u64 = 50_000;
/// Most tasks in the flow. With more, they would wait beyond the end of a run.
const IN_FLOW_MAX: usize = 8;
/// Most recurring jobs.
const RECURRING_MAX: usize = 3;

/// The size of a load.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunsLoad {
    /// Calls about long jobs, and about tasks with `success_if`.
    pub job_calls: usize,
    /// Tasks that are deleted close to their due time.
    pub races: usize,
    /// Tasks that are restarted again and again.
    pub debounces: usize,
    /// Sets of tasks that are due together, most of them in batches.
    pub bursts: usize,
}

/// Runs the load to its end.
pub async fn run(stage: &Stage, load: RunsLoad) {
    let user = |number: usize, what: &str| User {
        stage: stage.clone(),
        client: stage.client(FIRST_CLIENT + number, 0),
        dice: stage.dice(what),
    };
    join4(
        user(0, "long jobs").jobs(load.job_calls),
        user(1, "races").races(load.races),
        user(2, "debounces").debounces(load.debounces),
        // The numbers in between are those of other clients.
        user(10, "bursts").bursts(load.bursts),
    )
    .await;
}

struct User {
    stage: Stage,
    client: Client,
    dice: Dice,
}

impl User {
    /// Makes a call through any node.
    async fn call(&mut self, call: Call) -> CallResult {
        self.client.turn_to(self.dice.index(self.stage.options.nodes));
        self.client.call(call).await
    }

    async fn jobs(mut self, calls: usize) {
        let mut own: Vec<Task> = Vec::new();
        for call in 0..calls {
            self.stage.sleep_ms(self.dice.within(0..1_200)).await;
            // The latest ones are probably running.
            let recent = own.iter().rev().nth(self.dice.index(6)).cloned();
            match (self.dice.within(0..100), recent) {
                (0..10, _) => self.create_checked(call).await,
                (10..20, Some(task)) => drop(self.call(Call::CancelRun(task.id)).await),
                (20..26, Some(task)) => drop(self.call(Call::Delete(task.id)).await),
                (26..29, Some(old)) => {
                    let task = Task {
                        when: When::Once(self.stage.now_secs() + FAR_SECS + call as u64),
                        body: format!("{{\"n\":{call}}}"),
                        ..old
                    };
                    self.call(Call::Update { task, replaces: None }).await;
                }
                (29..39, _) => self.redrive().await,
                (39..52, Some(task)) => self.client.read_history(&task.id).await,
                _ => {
                    let task = self.job(call, &own);
                    own.push(task.clone());
                    self.call(Call::Create(task)).await;
                }
            }
        }
    }

    fn job(&mut self, call: usize, own: &[Task]) -> Task {
        let count = |is_such: fn(&Task) -> bool| own.iter().filter(|task| is_such(task)).count();
        let is_recurring = self.dice.chance(200) && count(|task| !matches!(task.when, When::Once(_))) < RECURRING_MAX;
        let is_in_flow = self.dice.chance(400) && count(|task| task.url.contains("/flows/")) < IN_FLOW_MAX;
        let completion = Completion {
            timeout_secs: self.dice.within(5..15),
            heartbeat_secs: self.dice.pick(&[None, Some(3), Some(4)]),
            may_rerun: self.dice.chance(300),
        };
        let mut task = self.task(format!("job-{call}"), "http://job.test/");
        task.rules = Rules {
            completion: Some(completion),
            is_watched: self.dice.chance(800),
            ..Rules::default()
        };
        if is_recurring {
            task.when = When::Every {
                secs: self.dice.within(8..30),
            };
            task.rules.overlap = Overlap::ALL[self.dice.index(3)].1;
        } else if is_in_flow {
            task.url = format!("http://job.test/flows/{JOB_FLOW}");
            // Several are due at once, so that the flow is full.
            task.when = When::Once((self.stage.now_secs() + 2).next_multiple_of(15));
        }
        task
    }

    /// A one-shot that is due soon.
    fn task(&mut self, id: String, url: &str) -> Task {
        once(id, self.stage.now_secs() + self.dice.within(1..4), url)
    }

    async fn create_checked(&mut self, call: usize) {
        let url = self
            .dice
            .pick(&["http://coded.test/", "http://coded.test/", "http://broken.test/"]);
        let mut task = self.task(format!("checked-{call}"), url);
        (task.rules.checks_body, task.rules.is_watched) = (true, true);
        self.call(Call::Create(task)).await;
    }

    async fn redrive(&mut self) {
        let mut failed = self.client.failed_fires().await;
        failed.retain(|(id, _)| id.starts_with("job-"));
        if !failed.is_empty() {
            let (id, fire_id) = failed.swap_remove(self.dice.index(failed.len()));
            self.call(Call::Redrive { id, fire_id }).await;
        }
    }

    async fn races(mut self, tasks: usize) {
        for number in 0..tasks {
            let url = self.dice.pick(&["ok", "ok", "ok", "late", "flaky", "accept"]);
            let mut task = self.task(format!("race-{number}"), &format!("http://{url}.test/"));
            // The first attempt of a revival would wait for a slow one from before.
            let revivals = if url == "ok" { self.dice.index(3) } else { 0 };
            self.call(Call::Create(task.clone())).await;
            self.delete_when_due(&task).await;
            for life in 0..revivals {
                let When::Once(second) = task.when else { break };
                // An instant is not past for a second, so the same one can be due again.
                task.when = When::Once(self.dice.pick(&[second, self.stage.now_secs() + 2]));
                task.body = format!("{{\"life\":{life}}}");
                self.revive(&task, life + 1 < revivals).await;
            }
        }
    }

    async fn delete_when_due(&mut self, task: &Task) -> CallResult {
        let When::Once(second) = task.when else {
            unreachable!("only one-shots race")
        };
        let shift_us = match self.dice.within(0..10) {
            0 => self.dice.within(0..700_000),
            _ => self.dice.within(0..100_000),
        };
        let at_us = true_us(second * 1_000) + shift_us - 60_000;
        self.stage
            .sleep_ms(at_us.saturating_sub(self.stage.now_us()) / 1_000)
            .await;
        let result = self.call(Call::Delete(task.id.clone())).await;
        if result == CallResult::Unknown || self.dice.chance(200) {
            return self.call(Call::Delete(task.id.clone())).await;
        }
        result
    }

    async fn revive(&mut self, task: &Task, must_delete: bool) {
        let revival = Call::Rearm {
            task: task.clone(),
            revives: true,
        };
        let key = format!("{}-{}", task.id, self.dice.bits());
        self.client.idempotency_key = Some(key.clone());
        let is_revived = self.call(revival.clone()).await == CallResult::Done;
        if !must_delete && self.dice.chance(500) {
            return;
        }
        if self.delete_when_due(task).await == CallResult::Done && is_revived {
            self.stage.reach("a revival was repeated after a delete");
            self.client.idempotency_key = Some(key);
            self.client.repeat(&revival).await;
        }
    }

    /// Some of the tasks are deleted or updated just when they are due.
    async fn bursts(mut self, bursts: usize) {
        for burst in 0..bursts {
            let target = self.dice.pick(&["ok", "ok", "late", "flaky", "accept", "coded"]);
            let max = self.dice.pick(&[3, 1_000]);
            let first = self.task(String::new(), "");
            let tasks = (0..self.dice.within(2..14)).map(|number| {
                let mut task = Task {
                    id: format!("burst-{burst}-{number}"),
                    url: format!("http://{target}.test/{}", self.dice.index(2)),
                    body: format!("{{\"n\":{number}}}"),
                    ..first.clone()
                };
                task.rules.batch_max = (target == "coded" || self.dice.chance(850)).then_some(max);
                if number == 0 && self.dice.chance(300) {
                    task.when = When::Every { secs: 30 };
                }
                task
            });
            let mut tasks: Vec<Task> = tasks.collect();
            self.client.turn_to(self.dice.index(self.stage.options.nodes));
            self.client.create_all(tasks.clone()).await;
            for task in tasks.drain(1..).take(4) {
                if self.dice.chance(600) {
                    self.delete_when_due(&task).await;
                    continue;
                }
                let body = "{\"updated\":true}".to_owned();
                let (task, replaces) = (Task { body, ..task }, None);
                self.call(Call::Update { task, replaces }).await;
            }
        }
    }

    async fn debounces(mut self, tasks: usize) {
        for number in 0..tasks {
            let secs = self.dice.within(1..4);
            let task = Task {
                when: When::After {
                    secs,
                    max_wait_secs: self.dice.pick(&[None, Some(secs + 2)]),
                },
                ..once(format!("debounce-{number}"), 0, "http://ok.test/")
            };
            let revives = self.dice.chance(500);
            // Only `max_wait` lets such a task run before the calls end.
            let is_steady = self.dice.chance(400);
            for _ in 0..self.dice.within(3..13) {
                let task = task.clone();
                let call = if !is_steady && self.dice.chance(150) {
                    Call::Delete(task.id)
                } else {
                    Call::Rearm { task, revives }
                };
                self.call(call).await;
                let pause_ms = match self.dice.within(0..4) {
                    _ if is_steady => secs * self.dice.within(600..850),
                    // The next call comes just when the task is due.
                    0 => secs * 1_000 - self.dice.within(0..40),
                    _ => self.dice.within(0..secs * 1_300),
                };
                self.stage.sleep_ms(pause_ms).await;
            }
        }
    }
}
