//! While a cluster is upgraded, no leader of the first release gets a secret that it would misread.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_parameter_waits_for_the_second_release() {
    let (_cluster, _, router, hints) = three().await;
    let request = Request {
        id: id("new"),
        key: 1,
        received_ms: SystemClock::default().wall_ms(),
        intent: Intent::Create(to("http://y/?token=***")),
    };
    for release in [FIRST, RELEASE] {
        *hints.1.lock() = release;
        let mut results = Tasks::write_all(&router, std::slice::from_ref(&request)).await;
        results.push(Tasks::write(&router, request.clone()).await);
        for result in results {
            match result {
                Err(Failed::NotDone(NotDone::Unavailable(why))) if release == FIRST => {
                    assert!(why.contains("older release"), "{why}");
                }
                Err(Failed::Rejected(Rejection::Invalid(_))) if release == RELEASE => {}
                other => panic!("release {release}: {other:?}"),
            }
        }
    }
}
