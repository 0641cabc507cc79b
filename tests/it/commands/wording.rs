//! Messages name what has happened in the user's terms.

use crate::failures::Setup;
use crate::harness::command::ends;
use crate::harness::node::Place;

#[tokio::test(flavor = "multi_thread")]
async fn a_touch_of_a_sent_timer_says_so() {
    let setup = Setup::new().await;
    setup.types(
        &format!("task create --id t --after 1m --to {}", setup.sink.url("/")),
        0,
        "",
    );
    setup.advance("2m");

    setup.types("task touch t --after 1h", 4, "already sent");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_target_is_not_called_a_flow() {
    let setup = Setup::new().await;
    setup.types("task create --id t --after 1m --to http://127.0.0.1:9/", 0, "");
    setup.types("flow pause http://127.0.0.1:9", 0, "");
    setup.advance("1h");

    setup.types("task explain t", 0, "Its target http://127.0.0.1:9 has been paused");
    setup.types("check --details", 1, "the task's target is paused");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_group_is_not_plural() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;

    ends(
        &format!("cluster verify --api {}", node.address()),
        0,
        "(1 group and the directory)",
    );
}
