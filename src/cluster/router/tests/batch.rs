//! Many writes at once, over replicas in one process.

use super::*;
use crate::raft::testing::applied_entries;
use xcron_core::task::Exclusion;
use xcron_core::task::testing::cron;
use xcron_types::limits::{BATCH_STEPS_MAX, ENTRY_OPS_MAX, SCHEDULE_STEPS_MAX};

fn requests(intents: Vec<(String, Intent)>) -> Vec<Request> {
    let request = |(name, intent): (String, Intent)| Request {
        id: id(&name),
        key: 0,
        received_ms: SystemClock::default().wall_ms(),
        intent,
    };
    intents.into_iter().map(request).collect()
}

fn created(name: &str, url: &str) -> (String, Intent) {
    (name.to_owned(), Intent::Create(to(url)))
}

fn deleted(name: &str) -> (String, Intent) {
    (name.to_owned(), Intent::Delete(Condition::None))
}

async fn write_all(router: &Router, intents: Vec<(String, Intent)>) -> Vec<CallResult<Written>> {
    Tasks::write_all(router, &requests(intents)).await
}

const NEW: CallResult<Written> = Ok(Written {
    revision: 1,
    is_new: true,
    fired: None,
});
/// A success that creates nothing.
const OLD: CallResult<Written> = Ok(Written {
    revision: 1,
    is_new: false,
    fired: None,
});

/// These replicas fire nothing, so they cannot rule out that somebody else does.
fn gone(revision: u32) -> Written {
    Written {
        revision,
        is_new: false,
        fired: Some(xcron_types::tasks::Fired::Maybe),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_needs_few_log_entries_and_is_read_back() {
    let (cluster, leader, router, _) = three().await;
    let group = cluster.copy(leader);
    let before = applied_entries(&group);
    let count = 2 * ENTRY_OPS_MAX;
    let all = || (0..count).map(|n| created(&format!("b-{n}"), "http://y/")).collect();
    assert_eq!(write_all(&router, all()).await, vec![NEW; count]);
    assert!(applied_entries(&group) - before <= 2, "all of them are in two entries");
    assert_eq!(group.pending(), 1 + count as u64);
    // The same again is the same success. Nothing is written.
    assert_eq!(write_all(&router, all()).await, vec![OLD; count]);
    assert!(applied_entries(&group) - before <= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_write_of_a_batch_has_its_own_result_and_those_of_one_task_keep_their_order() {
    let (_cluster, _, router, _) = three().await;
    let refused = |rejection| Err(Failed::Rejected(rejection));
    let intents = vec![
        created("a", "http://y/"),
        created("t", "http://other/"),
        deleted("unknown"),
        created("a", "http://y/"),
        created("a", "http://z/"),
        deleted("a"),
        deleted("a"),
        created("a", "http://y/"),
        created("b", "http://y/"),
    ];
    let expected = vec![
        NEW,
        refused(Rejection::Taken),
        refused(Rejection::NotFound),
        OLD,
        refused(Rejection::Taken),
        Ok(gone(1)),
        Ok(gone(0)),
        NEW,
    ];
    let mut results = write_all(&router, intents).await;
    let reserved = results.remove(7);
    assert!(matches!(
        reserved,
        Err(Failed::Rejected(Rejection::Reserved { is_create: true, .. }))
    ));
    assert_eq!(results, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_finds_the_new_leader_and_says_what_it_does_not_know() {
    let (mut cluster, leader, router, hints) = three().await;
    cluster.net.lose(leader);
    cluster.groups.remove(&leader).expect("it was running").shutdown().await;
    let next = cluster.leader().await;
    *hints.0.lock() = Some(next);
    let both = || vec![created("a", "http://y/"), deleted("t")];
    assert_eq!(write_all(&router, both()).await, [NEW, Ok(gone(1))]);
    // Without a majority nothing can be committed: the writes may be done later.
    cluster.net.only(|_, _, request| request.is_none());
    let impatient = router_with(&cluster, next, &hints, IMPATIENT);
    let lost = write_all(&impatient, vec![created("c", "http://y/")]).await;
    let is_honest = |result: &CallResult<Written>| {
        matches!(result, Err(Failed::Unknown | Failed::NotDone(NotDone::Unavailable(_))))
    };
    assert!(lost.iter().all(is_honest), "{lost:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_long_searches_of_a_batch_have_one_budget() {
    let cluster = Cluster::start(1, 1).await;
    let (router, _) = router(&cluster, cluster.leader().await);
    let mut never = cron("0 9 * * *", "http://y/");
    let (expression, timezone) = ("* 9 * * *".to_owned(), "UTC".to_owned());
    never.bounds.exclude = vec![Exclusion::Cron { expression, timezone }];
    let mut intents: Vec<_> = (0..200)
        .map(|n| (format!("n-{n}"), Intent::Create(never.clone())))
        .collect();
    intents.push(("plain".to_owned(), Intent::Create(cron("0 9 * * *", "http://y/"))));
    let mut results = write_all(&router, intents).await;
    assert_eq!(results.pop(), Some(NEW));
    let is_searched =
        |result: &&CallResult<Written>| matches!(result, Err(Failed::Rejected(Rejection::BadSchedule(_))));
    let searched = results.iter().take_while(is_searched).count();
    assert!(
        (1..=BATCH_STEPS_MAX / SCHEDULE_STEPS_MAX).contains(&(searched as u64)),
        "{searched}"
    );
    for result in &results[searched..] {
        let is_named =
            matches!(result, Err(Failed::NotDone(NotDone::TooMany { limit, .. })) if *limit == "schedule_searches");
        assert!(is_named, "{result:?}");
    }
}
