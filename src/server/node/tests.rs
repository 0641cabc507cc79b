//! A node without its API: the whole path from a create to its callback, on a real disk and with simulated targets.

mod bounds;
mod clock;
mod disk;
mod jobs;
mod names;
mod once;
mod overload;
mod replays;
mod results;
mod runs;
mod searches;
mod stoppable_clock;
mod update;

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::*;
use stoppable_clock::StoppableClock;
use xcron_cluster::router::{CallResult, Consistency, Failed, Tasks};
use xcron_core::intent::{Condition, Intent, Rejection, Request};
use xcron_core::reason::NoAnswer;
use xcron_core::retry::{RetryPolicy, TargetAnswer, Wish};
use xcron_core::task::testing::once;
use xcron_core::task::{Definition, Life, Schedule, TaskView};
use xcron_outbound::deliver::{Attempt, Deliver, Delivered, Delivering, MaySend, Ready};
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_types::id::{GroupCount, TaskId};

impl Node {
    /// Completes once every group has a leader.
    async fn all_led(&self) {
        for group in self.groups.count().iter() {
            wait_until("the group has a leader", || self.router.is_led(group)).await;
        }
    }
}

/// Records every attempt with its start time. The path of the URL selects the answer.
#[derive(Debug)]
struct Targets {
    clock: Arc<dyn Clock>,
    attempts: Mutex<Vec<(Attempt, u64)>>,
    /// Each attempt that hangs has a copy.
    hanging: Arc<()>,
    /// Whether the name `nameless` can be resolved.
    is_named: AtomicBool,
    progress: Notify,
}

impl Targets {
    /// How many attempts hang at present.
    fn hanging(&self) -> usize {
        Arc::strong_count(&self.hanging) - 1
    }
}

#[derive(Debug)]
struct ToTargets(Arc<Targets>);

impl Deliver for ToTargets {
    fn is_ready(&self, url: &Arc<str>) -> Ready {
        let is_ready = !url.ends_with("/nameless") || self.0.is_named.load(Ordering::SeqCst);
        Box::pin(std::future::ready(is_ready))
    }

    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        let targets = self.0.clone();
        Box::pin(async move {
            if !may_send() {
                return Delivered::Withdrawn;
            }
            let now_ms = targets.clock.wall_ms();
            let path = attempt.url.rsplit('/').next().unwrap_or_default().to_owned();
            let number = attempt.attempt;
            targets.attempts.lock().push((attempt, now_ms));
            targets.progress.notify_waiters();
            let status = |code| TargetAnswer::Status {
                code,
                retry_after_ms: None,
                wish: Wish::Nothing,
            };
            let answer = match path.as_str() {
                "hang" => {
                    let _hanging = targets.hanging.clone();
                    std::future::pending().await
                }
                "gone" => status(410),
                "second" if number == 1 => TargetAnswer::None { kind: NoAnswer::Reset },
                "never" => status(500),
                _ => status(200),
            };
            Delivered::Ended { answer, is_sent: true }
        })
    }
}

/// The world of a single node.
async fn open(config: &Config) -> Result<World<tokio::net::TcpListener>, NodeError> {
    World::open(config, &Basics::of_this_machine(), waiting().0, config.listen).await
}

struct Fixture {
    clock: Arc<StoppableClock>,
    directory: tempfile::TempDir,
    targets: Arc<Targets>,
}

impl Fixture {
    fn new() -> Self {
        let clock = Arc::<StoppableClock>::default();
        let targets = Targets {
            clock: clock.clone(),
            attempts: Mutex::default(),
            hanging: Arc::default(),
            is_named: AtomicBool::new(false),
            progress: Notify::new(),
        };
        Self {
            clock,
            directory: tempfile::tempdir().expect("a temporary directory"),
            targets: Arc::new(targets),
        }
    }

    async fn start(&self) -> (Node, Arc<Router>) {
        self.start_at(self.clock.clone()).await
    }

    async fn start_at(&self, clock: Arc<dyn Clock>) -> (Node, Arc<Router>) {
        let config = Config {
            data: self.directory.path().to_owned(),
            ..Config::default()
        };
        let mut world = loop {
            match open(&config).await {
                Ok(world) => break world,
                // The directory stays locked until the last task of the old node has ended.
                Err(error) if error.to_string().contains("in use") => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => panic!("{error}"),
            }
        };
        world.clock = clock;
        world.deliver = Arc::new(ToTargets(self.targets.clone()));
        let mut node = Node::start(config, world).await.expect("starts");
        node.config.retention_secs = 3_600;
        node.all_led().await;
        let router = node.router.clone();
        (node, router)
    }

    fn now_ms(&self) -> u64 {
        self.targets.clock.wall_ms()
    }

    /// A one-shot that is due after this delay.
    fn task(&self, id: &str, delay_ms: u64, path: &str) -> Definition {
        let mut definition = once(self.now_ms() + delay_ms, &format!("http://{path}.test/{path}"));
        definition.callback.body = format!("{{\"id\":\"{id}\"}}").into_bytes();
        definition
    }

    async fn wait_for_attempts(&self, count: usize) {
        let waiting = async {
            while self.targets.attempts.lock().len() < count {
                let progress = self.targets.progress.notified();
                drop(tokio::time::timeout(Duration::from_millis(100), progress).await);
            }
        };
        in_time("the attempts are made", waiting).await;
    }
}

fn id_of(id: &str) -> TaskId {
    TaskId::parse(id).expect("valid")
}

/// Does a client's write. Returns the revision of the task after it.
async fn write(router: &Router, id: &str, intent: Intent) -> CallResult<u32> {
    let request = Request {
        id: id_of(id),
        key: u128::from(SystemEntropy::default().next_u64()),
        received_ms: SystemClock::default().wall_ms(),
        intent,
    };
    let written = Tasks::write(router, request).await;
    written.map(|written| written.revision)
}

/// Creates a task. If its instant has passed meanwhile, it is due now: the machine may have paused.
async fn create(router: &Router, id: &str, mut definition: Definition) {
    let mut result = write(router, id, Intent::Create(definition.clone())).await;
    while let Err(Failed::Rejected(Rejection::Past { now_ms })) = result {
        definition.schedule = Schedule::Once { at_ms: now_ms };
        result = write(router, id, Intent::Create(definition.clone())).await;
    }
    result.expect("stored");
}

async fn read(router: &Router, id: &str) -> CallResult<TaskView> {
    Tasks::read(router, id_of(id), Consistency::default()).await
}

async fn settled(router: &Router, id: &str) -> xcron_core::task::TaskState {
    let waiting = async {
        loop {
            let view = read(router, id).await.expect("there");
            if view.state.life == Life::Finished {
                return view.state;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    in_time("the task finishes", Box::pin(waiting)).await
}

/// Fails the test if `waiting` hangs. The limit is far above what a busy machine needs.
async fn in_time<T>(expectation: &str, waiting: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(Duration::from_mins(2), waiting).await;
    result.expect(expectation)
}

async fn wait_until(expectation: &str, is_met: impl Fn() -> bool) {
    let waiting = async {
        while !is_met() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    in_time(expectation, waiting).await;
}

async fn stop(node: Node) {
    node.groups.shutdown().await;
    drop(node);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_task_is_fired_once_and_never_early() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    for n in 0..200 {
        let id = format!("t{n}");
        create(&router, &id, fixture.task(&id, n * 5, "ok")).await;
    }
    fixture.wait_for_attempts(200).await;
    for n in 0..200 {
        assert_eq!(settled(&router, &format!("t{n}")).await.counts.delivered, 1);
    }
    let attempts = std::mem::take(&mut *fixture.targets.attempts.lock());
    assert_eq!(attempts.len(), 200, "one attempt each");
    for (attempt, at_ms) in &attempts {
        assert!(*at_ms >= attempt.due_ms, "early: {attempt:?}");
        assert_eq!(attempt.body, format!("{{\"id\":\"{}\"}}", attempt.task_id));
    }
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_task_is_not_fired_and_its_id_stays_taken() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    let delete = || Intent::Delete(Condition::None);
    fixture.clock.stop();
    create(&router, "t", fixture.task("t", 300, "ok")).await;
    write(&router, "t", delete()).await.expect("deleted");
    assert_eq!(read(&router, "t").await, Err(Failed::Rejected(Rejection::NotFound)));
    assert!(
        write(&router, "t", delete()).await.is_ok(),
        "a repeated delete is a success"
    );
    let again = write(&router, "t", Intent::Create(fixture.task("t", 300, "ok"))).await;
    let Err(Failed::Rejected(Rejection::Reserved { is_create: true, .. })) = again else {
        panic!("{again:?}");
    };
    create(&router, "later", fixture.task("later", 400, "ok")).await;
    fixture.clock.resume();
    fixture.wait_for_attempts(1).await;
    assert_eq!(fixture.targets.attempts.lock()[0].0.task_id.as_str(), "later");
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_target_does_not_delay_another() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    for n in 0..400 {
        create(&router, &format!("h{n}"), fixture.task(&format!("h{n}"), 0, "hang")).await;
    }
    for n in 0..50 {
        create(&router, &format!("t{n}"), fixture.task(&format!("t{n}"), 0, "ok")).await;
    }
    for n in 0..50 {
        assert_eq!(settled(&router, &format!("t{n}")).await.counts.delivered, 1);
    }
    let (hanging, all) = (
        fixture.targets.hanging(),
        node.config.fire.in_flight_per_target_max as usize,
    );
    assert!((1..=all).contains(&hanging), "{hanging} of {all}");
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_retried_with_the_same_fire_id_except_after_410() {
    let fixture = Fixture::new();
    let policy = RetryPolicy::PERSISTENT;
    let (node, router) = fixture.start().await;
    create(&router, "second", fixture.task("second", 0, "second")).await;
    create(&router, "gone", fixture.task("gone", 0, "gone")).await;
    let gone = settled(&router, "gone").await;
    assert_eq!((gone.counts.failed, gone.outcomes[0].http_status()), (1, Some(410)));
    let view = read(&router, "second").await.expect("there");
    if let Some(live) = view.state.live.first() {
        assert_eq!(live.attempts, 1);
        assert!(live.at_ms() >= live.fire.due_ms + policy.first_delay_ms / 2);
    }
    let second = settled(&router, "second").await;
    assert_eq!((second.counts.delivered, second.outcomes[0].attempts), (1, 2));
    let attempts = std::mem::take(&mut *fixture.targets.attempts.lock());
    let of_second: Vec<_> = attempts
        .iter()
        .filter(|(attempt, _)| attempt.task_id.as_str() == "second")
        .collect();
    assert_eq!(of_second.len(), 2);
    assert_eq!(of_second[0].0.fire_id, of_second[1].0.fire_id);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_tasks_are_fired_after_a_restart() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    fixture.clock.stop();
    for n in 0..100 {
        create(&router, &format!("t{n}"), fixture.task(&format!("t{n}"), 2_500, "ok")).await;
    }
    fixture.clock.resume();
    drop(router);
    stop(node).await;
    let (node, router) = fixture.start().await;
    for n in 0..100 {
        assert_eq!(settled(&router, &format!("t{n}")).await.counts.delivered, 1);
    }
    assert!(
        fixture
            .targets
            .attempts
            .lock()
            .iter()
            .all(|(attempt, at_ms)| *at_ms >= attempt.due_ms)
    );
    stop(node).await;
}

#[tokio::test]
async fn the_number_of_groups_is_fixed_when_the_cluster_is_founded() {
    let fixture = Fixture::new();
    let groups = |count| GroupCount::new(count).expect("a divisor");
    let config = |count| Config {
        data: fixture.directory.path().to_owned(),
        groups: groups(count),
        ..Config::default()
    };
    let open = async |groups| open(&config(groups)).await.expect("opens");
    drop(open(8).await);
    assert_eq!(open(16).await.identity.groups, groups(8));
}
