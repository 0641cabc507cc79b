//! Random load: clients create, update, query and delete tasks of every kind on all nodes. Used by the swarm and by
//! scenarios.
//!
//! Most tasks belong to one client. A few ids are shared by all clients, so that their calls compete.

pub mod alerts;
pub mod calendars;
pub mod chains;
pub mod ledger;
pub mod runs;

use futures_util::future::join_all;
use xcron_core::task::{MisfirePolicy, Overlap};

use crate::dice::Dice;
use crate::history::{Call, CallResult, Rules, Task, When};
use crate::stage::{Client, Stage};
use crate::targets::Behaviour;

/// Number of shared ids, and the most calls for each. The check of linearizability needs short histories.
const SHARED_IDS: usize = 6;
/// Due time of a task that never fires in a run, in seconds from its creation.
const FAR_SECS: u64 = 50_000;

/// The size of a load.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Number of clients.
    pub clients: usize,
    /// Calls of each client.
    pub calls: usize,
    /// Longest pause between two calls, in milliseconds.
    pub pause_ms_max: u64,
    /// Latest due time of a task, in seconds from its creation.
    pub delay_secs_max: u64,
    /// Tasks with a faulty target, in thousandths.
    pub bad_targets_permille: u64,
    /// Calls that are updates, in thousandths.
    pub updates_permille: u64,
    /// At-most-once tasks, in thousandths.
    pub once_permille: u64,
    /// Calls that repeat due times, send failed fires again, or skip the next due time, in thousandths.
    pub replays_permille: u64,
    /// Calls that create tasks with rules of their own, some of them in a batch, in thousandths.
    pub ruled_permille: u64,
}

/// Runs the load to its end. `prefix` makes its task ids unique among several loads.
pub async fn run(stage: &Stage, load: Load, prefix: &str, first_client: usize) {
    let clients = (0..load.clients).map(|number| {
        let stage = stage.clone();
        let dice = stage.dice(&format!("client {prefix} {number}"));
        let changes = stage.dice(&format!("changes {prefix} {number}"));
        let replays = stage.dice(&format!("replays {prefix} {number}"));
        let rules = stage.dice(&format!("rules {prefix} {number}"));
        let prefix = format!("{prefix}-{number}");
        async move {
            let client = stage.client(first_client + number, 0);
            let mut worker = Worker {
                client,
                dice,
                changes,
                replays,
                rules,
                stage,
                load,
                prefix,
                own: Vec::new(),
            };
            worker.work().await;
        }
    });
    join_all(clients).await;
}

struct Worker {
    client: Client,
    dice: Dice,
    /// A separate generator, so that updates do not change the other choices.
    changes: Dice,
    /// Likewise for replays.
    replays: Dice,
    /// Likewise for tasks with rules of their own.
    rules: Dice,
    stage: Stage,
    load: Load,
    prefix: String,
    own: Vec<Task>,
}

impl Worker {
    async fn work(&mut self) {
        for call in 0..self.load.calls {
            let pause_ms = self.dice.within(0..self.load.pause_ms_max + 1);
            self.stage.sleep_ms(pause_ms).await;
            let node = self.dice.index(self.stage.options.nodes);
            self.client.turn_to(node);
            if self.replays.chance(self.load.replays_permille) {
                self.replay().await;
            }
            if self.rules.chance(self.load.ruled_permille) {
                self.create_ruled(call).await;
            }
            if self.changes.chance(self.load.updates_permille) {
                self.update(call).await;
                continue;
            }
            match self.dice.within(0..100) {
                0..55 => self.create(call).await,
                55..70 => self.shared(call).await,
                70..85 => self.query().await,
                _ => self.delete().await,
            }
        }
    }

    async fn create(&mut self, call: usize) {
        let task = Task {
            id: format!("{}-{call}", self.prefix),
            when: self.when(),
            url: self.url(),
            body: format!("{{\"n\":{call}}}"),
            at_most_once: self.changes.chance(self.load.once_permille),
            rules: Rules::default(),
        };
        self.own.push(task.clone());
        if self.client.create(task.clone()).await == CallResult::Unknown && self.dice.chance(700) {
            self.stage.reach("a create of unknown outcome was repeated");
            let node = self.dice.index(self.stage.options.nodes);
            self.client.turn_to(node);
            self.client.create(task).await;
        }
    }

    /// Creates tasks that only `/v1` knows: one, or a few in a batch.
    async fn create_ruled(&mut self, call: usize) {
        let count = if self.rules.chance(300) {
            self.rules.within(2..6)
        } else {
            1
        };
        let tasks: Vec<Task> = (0..count).map(|number| self.ruled(call, number)).collect();
        if count > 1 {
            self.stage.reach("tasks were created in a batch");
            return self.client.create_all(tasks).await;
        }
        for task in tasks {
            self.client.create(task).await;
        }
    }

    fn ruled(&mut self, call: usize, number: u64) -> Task {
        let now = self.stage.now_secs();
        let (is_bad, host) = (
            self.rules.chance(self.load.bad_targets_permille),
            self.rules.within(0..3),
        );
        let target = if is_bad {
            self.rules.index(Behaviour::ALL.len())
        } else {
            0
        };
        let from = now + self.rules.within(0..120);
        let rules = Rules {
            overlap: Overlap::ALL[self.rules.index(3)].1,
            misfire: MisfirePolicy::ALL[self.rules.index(3)].1,
            jitter_secs: if self.rules.chance(300) {
                self.rules.within(1..20)
            } else {
                0
            },
            ..Rules::default()
        };
        let mut task = Task {
            id: format!("{}-ruled-{call}-{number}", self.prefix),
            when: match self.rules.within(0..10) {
                0..3 => When::Once(now + 2 + self.rules.within(0..self.load.delay_secs_max + 1)),
                3..6 => When::Every {
                    secs: self.rules.within(5..60),
                },
                _ => When::Mixed {
                    line: "* * * * *".into(),
                    secs: self.rules.within(20..50),
                    from,
                    to: from + self.rules.within(1..120),
                },
            },
            url: format!("http://{}{host}.test/", Behaviour::ALL[target].0),
            body: format!("{{\"n\":{call}}}"),
            at_most_once: self.rules.chance(self.load.once_permille),
            rules,
        };
        if matches!(task.when, When::Once(_)) {
            // It knows no policy.
            task.rules.misfire = MisfirePolicy::default();
        }
        task
    }

    fn when(&mut self) -> When {
        let now = self.stage.now_secs();
        match self.dice.within(0..100) {
            0..70 => When::Once(now + self.dice.within(0..self.load.delay_secs_max + 1)),
            70..80 => When::Once(now + FAR_SECS),
            80..83 => When::Once(now - 10),
            _ => When::Cron {
                line: self
                    .dice
                    .pick(&["* * * * *", "*/2 * * * *", "@hourly", "1-59/2 * * * *"])
                    .into(),
                zone: self.dice.pick(&["UTC", "Asia/Shanghai", "America/New_York"]).into(),
            },
        }
    }

    fn url(&mut self) -> String {
        let is_bad = self.dice.chance(self.load.bad_targets_permille);
        let place = if is_bad {
            self.dice.index(Behaviour::ALL.len())
        } else {
            0
        };
        format!("http://{}{}.test/", Behaviour::ALL[place].0, self.dice.within(0..3))
    }

    /// Calls with an id that all clients use.
    async fn shared(&mut self, call: usize) {
        let id = format!("shared-{}", self.dice.index(SHARED_IDS));
        match self.dice.within(0..10) {
            0..4 => {
                let task = Task {
                    id,
                    when: When::Once(crate::history::START_WALL_MS / 1_000 + FAR_SECS),
                    url: "http://ok.test/".into(),
                    body: format!("{{\"client\":\"any\",\"call\":{}}}", self.dice.within(0..3)),
                    at_most_once: false,
                    rules: Rules::default(),
                };
                self.client.create(task).await;
            }
            // Rare, because a deleted id stays reserved.
            4 if call > self.load.calls / 2 => drop(self.client.delete(&id).await),
            _ => drop(self.client.query(&id).await),
        }
    }

    /// Updates a shared task or an own one, often close to its due time.
    async fn update(&mut self, call: usize) {
        if self.changes.chance(400) {
            return self.update_shared(call).await;
        }
        if self.own.is_empty() {
            return;
        }
        let place = self.changes.index(self.own.len());
        let old = self.own[place].clone();
        // In many updates only the content changes.
        let stays = self.changes.chance(400);
        if self.changes.chance(500)
            && let Some(until_ms) = self.until_due(&old.when)
        {
            self.stage.reach("an update that races a fire");
            let shift_ms = self.changes.within(0..60);
            self.stage.sleep_ms((until_ms + shift_ms).saturating_sub(30)).await;
        }
        let when = if stays {
            old.when.clone()
        } else if self.changes.chance(150) {
            When::Every {
                secs: self.changes.within(60..200),
            }
        } else {
            self.when()
        };
        let task = Task {
            when,
            url: self.url(),
            // Each content of a task is different, so that a callback shows which one it has.
            body: format!("{{\"n\":{call},\"updated\":true}}"),
            at_most_once: self.changes.chance(self.load.once_permille),
            rules: if stays { old.rules } else { Rules::default() },
            ..old
        };
        let result = self.client.update(task.clone(), None).await;
        if result != CallResult::Unknown {
            self.own[place] = task;
        } else if self.changes.chance(500) {
            self.stage.reach("an update of unknown outcome was repeated");
            self.client.update(task, None).await;
        }
    }

    /// Replaces or patches a shared task, pauses it, resumes it, or moves its due time. Half of the replacements name the
    /// revision that the client has read last.
    async fn update_shared(&mut self, call: usize) {
        let id = format!("shared-{}", self.changes.index(SHARED_IDS));
        let mut replaces = None;
        if self.changes.chance(500) {
            let CallResult::Shown(shown) = self.client.show(&id).await else {
                return;
            };
            replaces = shown.revision;
        }
        let second = crate::history::START_WALL_MS / 1_000 + FAR_SECS;
        let task = Task {
            id: id.clone(),
            when: When::Once(second),
            url: "http://ok.test/".into(),
            // All bodies have the same members, so that a patch leaves nothing of the old one.
            body: format!("{{\"client\":\"{}\",\"call\":{call}}}", self.prefix),
            at_most_once: false,
            rules: Rules::default(),
        };
        let change = match self.changes.within(0..10) {
            0..5 => Call::Update { task, replaces },
            5..7 => Call::Patch { task, replaces },
            7 => Call::Pause(id),
            8 => Call::Resume(id),
            _ => Call::Touch {
                id,
                second,
                later: self.changes.within(1..5),
            },
        };
        self.client.call(change).await;
    }

    /// Fires due times of an own task once more, runs it, skips its next one, sends a failed fire of any task again, or changes tasks in
    /// bulk.
    async fn replay(&mut self) {
        if self.replays.chance(250) {
            return self.bulk().await;
        }
        if self.replays.chance(400) {
            let mut failed = self.client.failed_fires().await;
            failed.retain(|(id, _)| !id.starts_with(crate::history::ledger::PREFIX));
            if failed.is_empty() {
                return;
            }
            let (id, fire_id) = failed[self.replays.index(failed.len())].clone();
            if self.client.call(Call::Redrive { id, fire_id }).await == CallResult::Done {
                self.stage.reach("a failed fire was sent again");
            }
            return;
        }
        let periodic = self.own.iter().filter(|task| !matches!(task.when, When::Once(_)));
        let periodic: Vec<String> = periodic.map(|task| task.id.clone()).collect();
        if periodic.is_empty() {
            return;
        }
        let id = periodic[self.replays.index(periodic.len())].clone();
        let to = self.stage.now_secs();
        let call = if self.replays.chance(300) {
            Call::Run(id)
        } else if self.replays.chance(500) {
            let from = to - self.replays.within(60..400);
            Call::Backfill { id, from, to }
        } else {
            Call::SkipNext(id)
        };
        self.client.call(call).await;
    }

    /// Pauses, resumes or runs one shared task or all of them, by a filter, and looks at one afterwards.
    async fn bulk(&mut self) {
        let one = format!("shared-{}", self.replays.index(SHARED_IDS));
        let prefix = if self.replays.chance(200) { "shared-" } else { &one };
        let (action, call): (_, fn(String) -> Call) = match self.replays.within(0..3) {
            0 => ("pause", Call::Pause),
            1 => ("resume", Call::Resume),
            _ => ("run", Call::Run),
        };
        let ids = (0..SHARED_IDS).map(|number| format!("shared-{number}"));
        let calls = ids.filter(|id| id.starts_with(prefix)).map(call).collect();
        self.client.bulk(action, prefix, calls).await;
        self.client.show(&one).await;
    }

    async fn query(&mut self) {
        let Some(task) = self.any() else { return };
        self.client.query(&task.id).await;
    }

    /// Deletes a task, often close to its due time.
    async fn delete(&mut self) {
        let Some(task) = self.any() else { return };
        if self.dice.chance(500)
            && let Some(until_ms) = self.until_due(&task.when)
        {
            self.stage.reach("a delete that races a fire");
            let shift_ms = self.dice.within(0..60);
            self.stage.sleep_ms((until_ms + shift_ms).saturating_sub(30)).await;
        }
        self.client.delete(&task.id).await;
    }

    /// Milliseconds until the next due time of this schedule, if that is soon.
    fn until_due(&self, when: &When) -> Option<u64> {
        let now_ms = self.stage.now_us() / 1_000 + crate::history::START_WALL_MS;
        let dues = when.schedule()?.dues(now_ms, now_ms + 10_000);
        dues.into_iter()
            .find(|due_ms| *due_ms > now_ms)
            .map(|due_ms| due_ms - now_ms)
    }

    fn any(&mut self) -> Option<Task> {
        if self.own.is_empty() {
            return None;
        }
        let place = self.dice.index(self.own.len());
        Some(self.own[place].clone())
    }
}
