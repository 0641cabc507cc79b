//! A fire whose schedule takes a long search.

use super::*;
use xcron_core::intent::When;
use xcron_core::task::{Exclusion, Schedule};

const DAY_MS: u64 = 86_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_fire_with_a_long_search_waits_for_its_turn_and_others_do_not() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    let midnight = |days| Schedule::Once {
        at_ms: (fixture.now_ms() / DAY_MS + days) * DAY_MS,
    };
    let (expression, timezone) = ("0 9 * * *".to_owned(), "UTC".to_owned());
    let never = Schedule::Cron {
        expression: expression.clone(),
        timezone: timezone.clone(),
    };
    // Only the search after its second due time is long.
    let mut costly = fixture.task("costly", 0, "ok");
    costly.schedule = Schedule::Any(vec![midnight(2), midnight(3), never]);
    costly.bounds.exclude = vec![Exclusion::Cron { expression, timezone }];
    let turn = node.dispatcher.searches().turn("other").await;
    for intent in [Intent::Create(costly), Intent::SkipNext, Intent::Touch(When::After(0))] {
        write(&router, "costly", intent).await.expect("it takes few steps");
    }
    create(&router, "plain", fixture.task("plain", 500, "ok")).await;
    assert_eq!(settled(&router, "plain").await.counts.delivered, 1);
    assert_eq!(fixture.targets.attempts.lock().len(), 1);
    drop(turn);
    assert_eq!(settled(&router, "costly").await.counts.delivered, 1);
    stop(node).await;
}
