//! When a group begins to write what release 0.1.0 cannot read.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_of_an_unknown_release_prevents_only_the_first_new_operation() {
    let (_cluster, _, router, hints) = three().await;
    let mut has_verdict = Vec::new();
    for (name, unknown) in [("a", Some(3)), ("b", None), ("c", Some(3))] {
        *hints.2.lock() = unknown;
        let request = |key, intent| Request {
            id: id(name),
            key,
            received_ms: SystemClock::default().wall_ms(),
            intent,
        };
        let created = Tasks::write(&router, request(1, Intent::Create(to("http://y/")))).await;
        created.expect("the group has a leader");
        let deleted = Tasks::write(&router, request(2, Intent::Delete(Condition::None))).await;
        has_verdict.push(deleted.expect("the task exists").fired.is_some());
    }
    assert_eq!(has_verdict, [false, true, true]);
}
