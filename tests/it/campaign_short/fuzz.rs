//! Every target of the fuzzer, with a bounded number of small changes to its first inputs.

#[path = "../../fuzz/api.rs"]
mod api;
#[path = "../../fuzz/targets.rs"]
mod targets;

use rand::RngExt;

use crate::harness::node::Place;
use crate::harness::{random, setting};

fn try_changes(target: &targets::Target) {
    let (mut random, mut accepted) = (random(16), 0);
    let cases = setting("XCRON_TEST_FUZZ_CASES", 600);
    for (_, seed) in (0..cases).zip(target.seeds.iter().cycle()) {
        let mut bytes = seed.clone();
        for _ in 0..random.random_range(1..=3) {
            let at = random.random_range(0..=bytes.len());
            let end = bytes.len().min(at + random.random_range(0..3));
            let byte =
                [random.random(), b'9', 0xff, seed[random.random_range(0..seed.len())]][random.random_range(0..4)];
            bytes.splice(at..end, vec![byte; [0, 1, 1, 12][random.random_range(0..4)]]);
        }
        println!("{}: {}", target.name, bytes.escape_ascii());
        accepted += u64::from((target.run)(&bytes).is_some());
    }
    assert!(
        (1..cases).contains(&accepted),
        "{} has accepted {accepted} inputs",
        target.name
    );
}

#[test]
fn no_input_breaks_a_parser() {
    targets::all().iter().for_each(try_changes);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_body_and_no_page_token_breaks_a_node() {
    let place = Place::new();
    let node = place
        .node()
        .set("groups", 2)
        .set_text("fire.deny_targets", "0.0.0.0/0,::/0")
        .start()
        .await;
    api::all(node.address()).iter().for_each(try_changes);
    assert!(!node.stderr().contains("panic"), "{}", node.stderr());
}
