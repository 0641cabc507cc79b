//! Failed fires that are sent again, due times of the past that are fired once more, and one that is left out.

use super::*;
use xcron_cluster::router::DueCursor;
use xcron_core::task::Trigger;
use xcron_core::task::testing::cron;
use xcron_types::limits::FAILED_MS_MAX;

const HOUR: u64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_fire_is_sent_again_with_its_id_and_the_present_content() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    let mut task = fixture.task("t", 0, "never");
    task.retry = Some(RetryPolicy {
        attempts_max: 1,
        ..RetryPolicy::default()
    });
    create(&router, "t", task).await;
    let failed = settled(&router, "t").await;
    assert!(failed.expire_ms.expect("it has ended") >= fixture.now_ms() + FAILED_MS_MAX - HOUR);
    let listed = Tasks::failures(router.as_ref(), DueCursor::at(0), u64::MAX, 9).await;
    assert_eq!((listed.fires.len(), listed.next, listed.missing), (1, None, vec![]));
    assert_eq!(
        (&listed.fires[0].task, listed.fires[0].outcome),
        (&id_of("t"), failed.outcomes[0])
    );
    let corrected = fixture.task("t", HOUR, "ok");
    write(&router, "t", Intent::Put(corrected, Condition::None))
        .await
        .expect("updated");
    let fire = failed.outcomes[0].fire.id(id_of("t").key(), 1);
    write(&router, "t", Intent::Redrive(fire)).await.expect("sent again");
    fixture.wait_for_attempts(2).await;
    let again = write(&router, "t", Intent::Redrive(fire)).await;
    assert_eq!(again, Err(Failed::Rejected(Rejection::NotFailed)));
    let attempts = std::mem::take(&mut *fixture.targets.attempts.lock());
    let (first, second) = (&attempts[0].0, &attempts[1].0);
    assert_eq!((first.fire_id, first.due_ms), (second.fire_id, second.due_ms));
    assert_eq!((second.trigger.name(), &*second.url), ("redrive", "http://ok.test/ok"));
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn due_times_of_the_past_are_fired_once_more_and_the_next_one_is_left_out() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    create(&router, "t", cron("0 * * * *", "http://ok.test/ok")).await;
    let due_ms = read(&router, "t")
        .await
        .expect("there")
        .state
        .next_due_ms
        .expect("hourly");
    let (from_ms, to_ms) = (due_ms - 4 * HOUR, due_ms - HOUR);
    write(&router, "t", Intent::Backfill { from_ms, to_ms })
        .await
        .expect("accepted");
    fixture.wait_for_attempts(3).await;
    let attempts = std::mem::take(&mut *fixture.targets.attempts.lock());
    let dues: Vec<_> = attempts
        .iter()
        .map(|(attempt, _)| (attempt.due_ms, attempt.trigger))
        .collect();
    let backfilled = [4, 3, 2].map(|hours| (due_ms - hours * HOUR, Trigger::Backfill));
    assert_eq!(dues, backfilled);
    write(&router, "t", Intent::SkipNext).await.expect("accepted");
    let state = read(&router, "t").await.expect("there").state;
    assert_eq!((state.next_due_ms, state.counts.skipped), (Some(due_ms + HOUR), 1));
    stop(node).await;
}
