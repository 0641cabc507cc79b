//! Changes of tasks that wait, that are being fired, and that have ended.

use super::*;
use xcron_core::intent::When;
use xcron_core::task::Trigger;

fn put(definition: Definition, revision: Option<u32>) -> Intent {
    Intent::Put(definition, revision.map_or(Condition::None, Condition::Revision))
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_put_only_the_new_due_fires() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    fixture.clock.stop();
    create(&router, "t", fixture.task("t", 300, "old")).await;
    let new = fixture.task("t", 700, "new");
    assert_eq!(write(&router, "t", put(new.clone(), Some(1))).await, Ok(2));
    assert_eq!(
        write(&router, "t", put(new.clone(), Some(1))).await,
        Ok(2),
        "a repeated put changes nothing"
    );
    fixture.clock.resume();
    let state = settled(&router, "t").await;
    assert_eq!(
        (
            state.revision,
            state.counts.delivered,
            state.counts.cancelled,
            state.dues_past
        ),
        (2, 1, 1, 2)
    );
    let attempts = std::mem::take(&mut *fixture.targets.attempts.lock());
    let seen: Vec<_> = attempts
        .iter()
        .map(|(attempt, _)| (&*attempt.url, Some(attempt.due_ms), attempt.run))
        .collect();
    assert_eq!(
        seen,
        [(
            "http://new.test/new",
            Some(match new.schedule {
                xcron_core::task::Schedule::Once { at_ms } => at_ms,
                _ => 0,
            }),
            2
        )]
    );
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_revision_waits_for_the_running_attempt_which_does_not_count() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    create(&router, "t", fixture.task("t", 0, "hang")).await;
    fixture.wait_for_attempts(1).await;
    let new = fixture.task("t", 3_600_000, "new");
    assert_eq!(write(&router, "t", put(new, None)).await, Ok(2));
    let view = read(&router, "t").await.expect("there");
    assert_eq!(
        (view.task.revision, view.state.revision, view.state.counts.cancelled),
        (2, 2, 1)
    );
    assert_eq!(view.state.live, []);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_task_starts_again_after_a_put() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    create(&router, "t", fixture.task("t", 0, "ok")).await;
    settled(&router, "t").await;
    let created_ms = read(&router, "t").await.expect("there").task.created_ms;
    fixture.clock.stop();
    let again = fixture.task("t", 200, "ok");
    assert_eq!(write(&router, "t", put(again.clone(), None)).await, Ok(2));
    fixture.clock.resume();
    fixture.wait_for_attempts(2).await;
    assert_eq!(settled(&router, "t").await.counts.delivered, 2);
    assert_eq!(
        write(&router, "t", put(again, None)).await,
        Ok(2),
        "the same instant after its fire counts as a repetition"
    );
    assert_eq!(read(&router, "t").await.expect("there").task.created_ms, created_ms);
    let attempts = std::mem::take(&mut *fixture.targets.attempts.lock());
    assert_ne!(attempts[0].0.fire_id, attempts[1].0.fire_id);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_task_fires_only_manual_fires() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    fixture.clock.stop();
    create(&router, "t", fixture.task("t", 400, "ok")).await;
    let pause = Intent::Pause {
        until_ms: None,
        note: String::new(),
    };
    write(&router, "t", pause).await.expect("paused");
    fixture.clock.resume();
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert_eq!(fixture.targets.attempts.lock().len(), 0, "it is held");
    write(&router, "t", Intent::Run).await.expect("run");
    fixture.wait_for_attempts(1).await;
    write(&router, "t", Intent::Resume).await.expect("resumed");
    fixture.wait_for_attempts(2).await;
    let state = settled(&router, "t").await;
    assert_eq!((state.counts.delivered, state.outcomes.len()), (1, 2));
    let triggers: Vec<_> = fixture.targets.attempts.lock().iter().map(|(a, _)| a.trigger).collect();
    assert_eq!(triggers, [Trigger::Manual, Trigger::Schedule]);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_ends_by_itself() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    fixture.clock.stop();
    create(&router, "t", fixture.task("t", 200, "ok")).await;
    let until_ms = fixture.now_ms() + 1_500;
    let pause = Intent::Pause {
        until_ms: Some(until_ms),
        note: String::new(),
    };
    write(&router, "t", pause).await.expect("paused");
    fixture.clock.resume();
    let state = settled(&router, "t").await;
    assert_eq!((state.counts.delivered, state.pause), (1, None));
    assert!(
        fixture.targets.attempts.lock()[0].1 >= until_ms,
        "it fires only after the pause"
    );
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_touched_task_fires_only_at_its_new_due() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    fixture.clock.stop();
    create(&router, "t", fixture.task("t", 400, "ok")).await;
    for after_ms in [3_000_000, 900] {
        let touch = Intent::Touch(When::After(after_ms));
        write(&router, "t", touch).await.expect("touched");
    }
    let touched_ms = fixture.now_ms();
    fixture.clock.resume();
    let state = settled(&router, "t").await;
    assert_eq!((state.counts.delivered, state.dues_past), (1, 1));
    assert!(fixture.targets.attempts.lock()[0].1 >= touched_ms + 400);
    stop(node).await;
}
