//! The answer to an update is lost between the leader and the node that has received the call. So that node sends the update
//! again. In between, another client has read the task and replaced it. The repetition must not undo that.

use futures_util::future::join;

use crate::history::{CallResult, Task};
use crate::net::Link;
use crate::stage::{Stage, once};

/// A node reads a task before it sends an update, and the lost answer must be the update's. So each round slows the link
/// down [`STEP_MS`] later than the one before.
const ROUNDS: usize = 12;
const STEP_MS: u64 = 6;
/// Due time of a task that never fires in this run, in seconds from now.
const FAR_SECS: u64 = 50_000;
/// Delay of the answers in microseconds: longer than a node waits for another one.
const LATE_US: u64 = 1_600_000;
/// Time until the first update is applied, and until it was surely repeated, in milliseconds.
const APPLIED_MS: u64 = 300;
const REPEATED_MS: u64 = 3_000;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut raced = 0;
    for round in 0..ROUNDS {
        let id = format!("round-{round}");
        let leader = stage.leader_of(&id).await;
        let front = stage.others(leader)[0];
        let with = |body: &str| Task {
            body: format!("{{\"by\":\"{body}\"}}"),
            ..once(&*id, stage.now_secs() + FAR_SECS, "http://ok.test/")
        };
        let (first, slow, fast) = (with("create"), with("slow"), with("fast"));
        let mut other = stage.client(2 * round + 1, leader);
        other.create_surely(first).await;
        stage.breaks(None, "SlowAnswers");
        let late = Link {
            extra_us: LATE_US,
            ..Link::default()
        };
        let slow = async {
            let mut client = stage.client(2 * round, front);
            // This saves one more read.
            client.knows_later_fields = true;
            let began_secs = stage.now_secs();
            client.update(slow, None).await;
            stage.now_secs() > began_secs + 1
        };
        let fast = async {
            stage.sleep_ms(STEP_MS * (round as u64 + 1)).await;
            stage.net.set_link(leader, front, late);
            stage.sleep_ms(APPLIED_MS).await;
            let seen = other.show(&id).await;
            let done = other.update(fast, None).await;
            other.show(&id).await;
            stage.sleep_ms(REPEATED_MS).await;
            let is_applied = matches!(seen, CallResult::Shown(shown) if shown.revision == Some(2));
            is_applied && done == CallResult::Done
        };
        let (has_waited, has_raced) = join(slow, fast).await;
        raced += usize::from(has_waited && has_raced);
        stage.net.heal();
        stage.fixed(3_000);
        stage.sleep_ms(3_000).await;
        for node in 0..3 {
            other.turn_to(node);
            other.show(&id).await;
        }
    }
    stage.demand(raced > 0, "an update was applied, and replaced before its answer arrived");
}
