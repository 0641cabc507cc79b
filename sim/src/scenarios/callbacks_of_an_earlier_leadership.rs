//! A leader is cut off while its callbacks are in flight. Another node leads, and crashes. Then the first node may lead again
//! before its old callbacks have ended. Until such a callback has ended, this node begins no other attempt of its task. When
//! it ends, it must not release anything that belongs to the new leadership.

use xcron_server::config::Config;

use crate::stage::{Act, Stage, once};
use crate::options::Options;

/// Most rounds. Chance decides which node leads next.
const ROUNDS_MAX: usize = 12;
/// Rounds in which the first leader must have become leader again.
const BACK: usize = 2;
/// Tasks that are in flight when their leader is cut off, and tasks that are due after it may lead again.
const FIRST: usize = 3;
const LATER: usize = 3;
/// Seconds between the due times of both. Callbacks of the first tasks hang for ten seconds.
const LATER_SECS: u64 = 6;
/// Time until two nodes have elected a leader, in milliseconds.
const ELECTED_MS: u64 = 2_500;

/// The limit of requests in flight leaves room for some of the later tasks, but not for all.
pub(super) fn options(seed: u64) -> Options {
    let calm = Options::without_faults(seed, 3);
    let mut config = Config::default();
    config.retry.is_stated = true;
    config.fire.in_flight_per_target_max = u32::try_from(FIRST + LATER - 1).expect("small");
    Options { config, ..calm }
}

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut back = 0;
    for round in 0..ROUNDS_MAX {
        back += usize::from(play_round(&stage, round).await);
        if back == BACK {
            break;
        }
    }
    stage.demand(back > 0, "a node led again while its old callbacks were in flight");
    stage.recover(60_000).await;
}

/// Whether the first leader led again while its old callbacks were in flight.
async fn play_round(stage: &Stage, round: usize) -> bool {
    let ids = stage.ids_of_one_group(&format!("round-{round}"), FIRST + LATER);
    let (first, later) = ids.split_at(FIRST);
    // A new target for each round, so that no earlier failure counts.
    let url = format!("http://hang-{round}.test/");
    let mut client = stage.client(round, 0);
    let second = stage.now_secs() + 3;
    for id in first {
        client.create_surely(once(id.as_str(), second, &url)).await;
    }
    for id in later {
        client.create_surely(once(id.as_str(), second + LATER_SECS, &url)).await;
    }
    let leader = stage.leader_of(&ids[0]).await;
    let attempts = || first.iter().flat_map(|id| stage.attempts(id));
    let has_begun = stage.until_or("callbacks in flight", 8_000, |_| attempts().count() == FIRST);
    stage.demand(has_begun.await, "the leader has begun its callbacks");
    stage.breaks(Some(leader), "Isolated");
    stage.isolate(&[leader]);
    let is_moved = stage.until_or("another leader's callbacks", 5_000, |_| attempts().count() == 2 * FIRST);
    stage.demand(is_moved.await, "another node leads and repeats them");
    let next = stage.leader_of(&ids[0]).await;
    stage.net.heal();
    // The node must receive the missed entries first, or it gets no votes.
    stage.sleep_ms(600).await;
    stage.act(Act::Kill(next)).await;
    stage.sleep_ms(ELECTED_MS).await;
    let leads_again = stage.leader(stage.group_of(&ids[0])) == Some(leader);
    let is_in_flight = attempts().any(|attempt| attempt.node == leader && attempt.ended_us.is_none());
    stage.restart(next).await;
    stage.ready(next).await;
    stage.fixed(5_000);
    // Three attempts of ten seconds for each task, partly one after the other, with the delays between them.
    stage.sleep_ms(110_000).await;
    leads_again && is_in_flight
}
