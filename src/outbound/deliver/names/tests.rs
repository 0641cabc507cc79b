//! The cache of names, its times, and its limits, in tokio's paused time.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::*;
use xcron_types::limits::NAMES_MAX;

/// Shows the time of tokio.
#[derive(Debug)]
pub(super) struct PausedClock(Instant);

impl PausedClock {
    #[expect(clippy::disallowed_methods, reason = "tokio's paused time is what this clock shows")]
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Instant::now()))
    }
}

impl Clock for PausedClock {
    fn wall_ms(&self) -> u64 {
        self.monotonic_ms()
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// The answer of the name servers to one question; with [`LookupError::NoAnswer`] they are silent.
type Answer = Result<Found, LookupError>;

/// Name servers that are silent for `dead` names. For other names they give the set answers, one after the other; for `late`
/// names after [`LATE`], and for `slow` ones after [`SLOW`]. Counts the questions.
#[derive(Debug, Default)]
struct Servers {
    answers: Mutex<VecDeque<Answer>>,
    asked: Mutex<Vec<String>>,
    version: AtomicU64,
}

/// Longer than any caller waits for a lookup, and shorter than the longest lookup.
const LATE: Duration = Duration::from_millis(LOOKUP_PATIENCE_MS.midpoint(LOOKUP_MS_MAX));

/// Just in time to keep an expired address from being used.
const SLOW: Duration = Duration::from_millis(NAME_STALE_AFTER_MS - 10);

impl Servers {
    fn answering(answers: impl IntoIterator<Item = Answer>) -> Arc<Self> {
        let answers = Mutex::new(answers.into_iter().collect());
        Arc::new(Self {
            answers,
            ..Self::default()
        })
    }

    fn asked(&self) -> usize {
        self.asked.lock().len()
    }
}

impl Lookup for Servers {
    fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    fn lookup(&self, name: &str) -> LookupFuture {
        self.asked.lock().push(name.to_owned());
        let set = || self.answers.lock().pop_front();
        let answer = if name.starts_with("dead") { None } else { set() };
        // A name server needs some time to answer.
        let way = Duration::from_millis(20);
        let way = if name.starts_with("late") { LATE } else { way };
        let way = if name.starts_with("slow") { SLOW } else { way };
        Box::pin(async move {
            sleep(way).await;
            match answer {
                None | Some(Err(LookupError::NoAnswer)) => std::future::pending().await,
                Some(answer) => answer,
            }
        })
    }
}

const CONNECT_TIME: Duration = Duration::from_secs(5);

fn at(last: u8, ttl_secs: u64) -> Found {
    Found {
        addresses: addresses(last),
        ttl: Duration::from_secs(ttl_secs),
    }
}

fn addresses(last: u8) -> Arc<[IpAddr]> {
    [IpAddr::from([192, 0, 2, last])].into()
}

fn names(servers: &Arc<Servers>, lookups_max: usize) -> Names {
    Names::new(servers.clone(), PausedClock::new(), lookups_max, CONNECT_TIME)
}

#[tokio::test(start_paused = true)]
async fn many_attempts_share_one_lookup_and_its_answer_is_kept() {
    let servers = Servers::answering([at(1, 30), at(2, 86_400), at(3, 0)].map(Ok));
    let names = names(&servers, 8);
    let all = join_all((0..500).map(|_| names.addresses("a.example"))).await;
    assert!(all.iter().all(|outcome| *outcome == Ok(addresses(1))));
    assert_eq!(servers.asked(), 1);
    tokio::time::sleep(Duration::from_secs(29)).await;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    assert_eq!(servers.asked(), 1);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(2)));
    // A time to live of one day is too long to notice a change.
    tokio::time::sleep(Duration::from_millis(NAME_FRESH_MS_MAX + 1)).await;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(3)));
    // An answer with a time to live of 0 is still used for one second.
    assert_eq!(names.addresses("a.example").await, Ok(addresses(3)));
    assert_eq!(servers.asked(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_old_address_is_used_while_no_server_answers_but_not_for_a_deleted_name() {
    let silence = Err(LookupError::NoAnswer);
    let failure = Err(LookupError::Failed("SERVFAIL".into()));
    let servers = Servers::answering([Ok(at(1, 1)), silence, failure, Err(LookupError::NoAddress)]);
    let names = names(&servers, 8);
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    for lookups in 2..=3 {
        tokio::time::sleep(Duration::from_secs(10)).await;
        let began = names.0.clock.monotonic_ms();
        assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
        assert!(names.0.clock.monotonic_ms() - began <= NAME_STALE_AFTER_MS + 1);
        assert_eq!(servers.asked(), lookups);
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(names.addresses("a.example").await, Err(LookupError::NoAddress));
    assert_eq!(
        names.addresses("a.example").await,
        Err(LookupError::NoAddress),
        "the error is kept for a moment"
    );
    assert_eq!(servers.asked(), 4);
}

/// The result of an attempt that is postponed until its name is settled, and how long that took in milliseconds.
async fn attempt(names: &Names, name: &str, namespace: &str) -> (Outcome, u64) {
    let began = names.0.clock.monotonic_ms();
    while !names.is_settled(name, namespace).await {
        assert!(names.0.clock.monotonic_ms() - began < NAME_AWAITED_MS, "{name}");
        sleep(Duration::from_millis(10)).await;
    }
    (names.addresses(name).await, names.0.clock.monotonic_ms() - began)
}

#[tokio::test(start_paused = true)]
async fn an_expired_address_is_not_used_while_a_slow_server_may_still_answer() {
    let servers = Servers::answering([at(1, 1), at(2, 1), at(3, 1)].map(Ok));
    let names = names(&servers, 8);
    assert_eq!(names.addresses("slow.example").await, Ok(addresses(1)));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(names.addresses("slow.example").await, Ok(addresses(2)));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(attempt(&names, "slow.example", "team").await.0, Ok(addresses(3)));
}

#[tokio::test(start_paused = true)]
async fn an_expired_address_waits_its_full_time_unless_the_servers_have_just_failed() {
    let servers = Servers::answering([Ok(at(1, 1))]);
    let names = names(&servers, 8);
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    for (pause_ms, wait_ms) in [
        (5_000, NAME_STALE_AFTER_MS),
        (LOOKUP_MS_MAX + NAME_FAILED_MS, LOOKUP_PROMPT_MS),
        (LOOKUP_MS_MAX + NAME_RECHECK_MS, NAME_STALE_AFTER_MS),
    ] {
        sleep(Duration::from_millis(pause_ms)).await;
        let (outcome, took_ms) = attempt(&names, "a.example", "team").await;
        assert_eq!(outcome, Ok(addresses(1)));
        assert!((wait_ms..wait_ms + 20).contains(&took_ms), "{took_ms} for {wait_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_that_gives_way_does_not_free_an_expired_address_early() {
    let servers = Servers::answering([Ok(at(1, 1))]);
    let names = names(&servers, 1);
    assert_eq!(attempt(&names, "a.example", "team").await.0, Ok(addresses(1)));
    sleep(Duration::from_secs(5)).await;
    let other = names.is_settled("dead.example", "team");
    let ((outcome, took_ms), _) = tokio::join!(biased; attempt(&names, "a.example", "team"), other);
    assert_eq!(outcome, Ok(addresses(1)));
    assert!(took_ms >= NAME_STALE_AFTER_MS, "{took_ms}");
}

#[tokio::test(start_paused = true)]
async fn an_answer_expires_when_the_settings_change() {
    let servers = Servers::answering([at(1, 60), at(2, 60)].map(Ok));
    let names = names(&servers, 8);
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    servers.version.store(1, Ordering::SeqCst);
    for _ in 0..2 {
        assert_eq!(names.addresses("a.example").await, Ok(addresses(2)));
    }
    assert_eq!(servers.asked(), 2);
}

/// Begins the lookups of so many names without an answer.
async fn flood(names: &Names, count: usize) {
    for number in 0..count {
        names.next(&format!("dead{number}.example"), Some("noisy"));
    }
    sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn the_dead_names_of_one_namespace_neither_hold_up_nor_end_the_lookups_of_another() {
    for dead in [16, 17, 160, 5_000] {
        let servers = Servers::answering((0..8).map(|_| Ok(at(1, 30))));
        let names = names(&servers, 16);
        flood(&names, dead).await;
        // Half of the permits.
        let own: Vec<_> = (0..8).map(|number| format!("slow{number}.example")).collect();
        for (outcome, took_ms) in join_all(own.iter().map(|name| attempt(&names, name, "quiet"))).await {
            assert_eq!(outcome, Ok(addresses(1)), "beside {dead}");
            assert!(
                took_ms <= NAME_STALE_AFTER_MS + LOOKUP_PROMPT_MS + 10,
                "{took_ms} beside {dead}"
            );
        }
        sleep(Duration::from_millis(LOOKUP_MS_MAX)).await;
        assert_eq!(names.0.permits.count(), (16, 0), "no lookup is left");
    }
}

#[tokio::test(start_paused = true)]
async fn no_more_lookups_run_than_there_are_permits() {
    for dead in [16, 17, 160] {
        let servers = Servers::answering([]);
        flood(&names(&servers, 16), dead).await;
        assert_eq!(servers.asked(), 16);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_does_not_wait_in_the_queue_of_another_namespace_that_asked_first() {
    let servers = Servers::answering([Ok(at(1, 30))]);
    let names = names(&servers, 16);
    flood(&names, 5_000).await;
    assert!(!names.is_settled("shared.example", "noisy").await);
    let (outcome, took_ms) = attempt(&names, "shared.example", "quiet").await;
    assert_eq!(outcome, Ok(addresses(1)));
    assert!(took_ms <= LOOKUP_PROMPT_MS + 40, "{took_ms}");
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_names_of_one_namespace_do_not_push_those_of_another_out_of_the_cache() {
        let servers = Servers::answering((0..=10 * NAMES_MAX).map(|_| Ok(at(1, 60))));
        let names = names(&servers, usize::MAX);
        assert!(names.is_settled("own.example", "quiet").await);
        for number in 0..10 * NAMES_MAX {
            names.next(&format!("n{number}.example"), Some("noisy"));
            if number % 512 == 511 {
                sleep(Duration::from_millis(30)).await;
            }
        }
        assert_eq!(names.0.names.lock().len(), NAMES_MAX);
        let asked = servers.asked();
        assert_eq!(names.addresses("own.example").await, Ok(addresses(1)));
        assert_eq!(servers.asked(), asked);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_address_is_not_used_forever() {
    let servers = Servers::answering([Ok(at(1, 1))]);
    let names = names(&servers, 8);
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    tokio::time::sleep(Duration::from_millis(NAME_STALE_MS + 2_000)).await;
    assert_eq!(names.addresses("a.example").await, Err(LookupError::NoAnswer));
}

#[tokio::test(start_paused = true)]
async fn names_without_an_answer_do_not_delay_others() {
    let servers = Servers::answering([Ok(at(1, 30))]);
    let names = names(&servers, 9);
    let dead: Vec<_> = (0..8)
        .map(|number| {
            let names = names.clone();
            tokio::spawn(async move { names.addresses(&format!("dead{number}.example")).await })
        })
        .collect();
    tokio::task::yield_now().await;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    assert!(dead.iter().all(|dead| !dead.is_finished()));
    for dead in dead {
        assert_eq!(dead.await.expect("no panic"), Err(LookupError::NoAnswer));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_without_an_answer_gives_its_permit_to_the_next_name() {
    let servers = Servers::answering([Ok(at(1, 30))]);
    let names = names(&servers, 8);
    // Six rounds of 0.3 s, not six times the eight seconds that a lookup may take.
    let dead: Vec<_> = (0..48)
        .map(|number| {
            let names = names.clone();
            tokio::spawn(async move { names.addresses(&format!("dead{number}.example")).await })
        })
        .collect();
    tokio::task::yield_now().await;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    for dead in dead {
        assert_eq!(dead.await.expect("no panic"), Err(LookupError::NoAnswer));
    }
    sleep(Duration::from_millis(LOOKUP_MS_MAX)).await;
    assert_eq!(names.0.permits.count(), (8, 0), "no lookup is left");
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_serves_the_next_attempt() {
    let servers = Servers::answering([Ok(at(1, 30))]);
    let names = names(&servers, 8);
    assert_eq!(names.addresses("late.example").await, Err(LookupError::NoAnswer));
    assert_eq!(names.addresses("late.example").await, Ok(addresses(1)));
    assert_eq!(servers.asked(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_is_postponed_while_its_name_is_looked_up() {
    let servers = Servers::answering([Ok(at(1, 30)), Ok(at(2, 30))]);
    let names = names(&servers, 8);
    assert!(names.is_settled("a.example", "team").await);
    for name in ["dead.example", "late.example"] {
        let began = names.0.clock.monotonic_ms();
        assert!(!names.is_settled(name, "team").await);
        let first_ms = names.0.clock.monotonic_ms() - began;
        assert!(!names.is_settled(name, "team").await);
        let both_ms = names.0.clock.monotonic_ms() - began;
        assert!(
            first_ms <= LOOKUP_PROMPT_MS + 1 && both_ms <= first_ms + 1,
            "{first_ms} {both_ms}"
        );
    }
    sleep(LATE).await;
    assert!(names.is_settled("late.example", "team").await);
    // The error "no answer" is known in the end too, even if the attempt returns late.
    sleep(Duration::from_millis(LOOKUP_MS_MAX + 10 * NAME_FAILED_MS)).await;
    assert!(names.is_settled("dead.example", "team").await);
    assert_eq!(names.addresses("dead.example").await, Err(LookupError::NoAnswer));
    assert_eq!(servers.asked(), 3);
    assert!(!names.is_settled("dead.example", "team").await);
    assert_eq!(servers.asked(), 4, "the next attempt asks again");
    assert!(
        !names.is_settled("dead.example", "team").await,
        "and does not get the old error"
    );
}

#[tokio::test(start_paused = true)]
async fn a_name_with_an_unreachable_address_is_looked_up_again_once_a_second() {
    let silence = Err(LookupError::NoAnswer);
    let servers = Servers::answering([Ok(at(1, 60)), Ok(at(2, 60)), silence]);
    let names = names(&servers, 8);
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    names.look_up_again_soon("a.example");
    names.look_up_again_soon("unknown.example");
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
    assert_eq!(servers.asked(), 1, "the answer is less than a second old");
    sleep(Duration::from_millis(NAME_FRESH_MS_MIN)).await;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(2)));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(2)));
    assert_eq!(servers.asked(), 2, "the new answer is not suspected");
    names.look_up_again_soon("a.example");
    assert_eq!(
        names.addresses("a.example").await,
        Ok(addresses(2)),
        "no name server answers"
    );
    assert_eq!(servers.asked(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_panicked_lookup_is_started_again() {
    let servers = Servers::answering([Ok(at(1, 30))]);
    let names = names(&servers, 8);
    let died = Known {
        running: Some(Running {
            outcome: watch::channel(None).1,
            began: Duration::ZERO,
            adopted: Arc::default(),
        }),
        ..Known::default()
    };
    *names.0.names.lock().entry("a.example", NOBODY) = died;
    assert_eq!(names.addresses("a.example").await, Ok(addresses(1)));
}

#[tokio::test(start_paused = true)]
async fn a_lookup_ends_before_the_time_for_a_connection() {
    let servers = Servers::answering([]);
    let names = names(&servers, 1);
    let outcome = timeout(CONNECT_TIME, names.addresses("dead.example")).await;
    assert_eq!(outcome.expect("in time"), Err(LookupError::NoAnswer));
}

#[tokio::test(start_paused = true)]
async fn the_number_of_kept_names_is_limited() {
    let servers = Servers::answering((0..2 * NAMES_MAX).map(|_| Ok(at(1, 60))));
    let names = names(&servers, usize::MAX);
    let all: Vec<_> = (0..NAMES_MAX + 50).map(|number| format!("n{number}.example")).collect();
    for some in all.chunks(64) {
        let found = join_all(some.iter().map(|name| names.addresses(name))).await;
        assert!(found.iter().all(Result::is_ok));
    }
    let kept = names.0.names.lock().len();
    assert_eq!(kept, NAMES_MAX);
    let asked = servers.asked();
    let newest = format!("n{}.example", NAMES_MAX + 49);
    names.addresses(&newest).await.expect("an address");
    assert_eq!(servers.asked(), asked, "the newest is kept");
}

#[tokio::test(start_paused = true)]
async fn a_name_leads_only_to_addresses_that_are_allowed() {
    let both = Found {
        addresses: [IpAddr::from([10, 0, 0, 1]), IpAddr::from([8, 8, 8, 8])].into(),
        ttl: Duration::from_secs(1),
    };
    let private = Found {
        addresses: [IpAddr::from([127, 0, 0, 1])].into(),
        ..both.clone()
    };
    let servers = Servers::answering([Ok(both), Ok(private)]);
    let targets = TargetNames {
        names: names(&servers, 8),
        rules: Arc::default(),
    };
    let resolve = async || {
        let found = targets.resolve("rebinding.example".parse().expect("a name")).await;
        found.map(|addresses| addresses.map(|address| address.ip()).collect::<Vec<_>>())
    };
    assert_eq!(resolve().await.expect("one is public"), [IpAddr::from([8, 8, 8, 8])]);
    sleep(Duration::from_millis(NAME_FRESH_MS_MAX)).await;
    let refused = resolve().await.expect_err("now it leads to this machine");
    assert!(refused.is::<NotAllowed>(), "{refused}");
}
