//! Links that work in one direction only, rings, and nodes that receive everything and send nothing. If a majority of nodes
//! can talk to each other, it serves within seconds.

use futures_util::future::join;

use crate::history::CallResult;
use crate::net::Link;
use crate::stage::{Stage, cron, once};
use crate::workload::{self, Load};
use crate::options::Options;

/// Duration of a partition in milliseconds. The majority must serve in its second half.
const LASTS_MS: u64 = 16_000;
/// The round in which the leader receives nothing.
const DEAF: usize = 1;
/// The round in which the leader loses one follower only.
const BRIDGED: usize = 3;

/// Three or five nodes, by the seed.
pub(super) fn options(seed: u64) -> Options {
    Options::without_faults(seed, if seed.is_multiple_of(3) { 5 } else { 3 })
}

pub(super) async fn play(stage: Stage) {
    let nodes = stage.options.nodes;
    stage.found(nodes).await;
    stage.until_planned(0, 3, 3).await;
    let load = Load {
        clients: 3,
        calls: 120,
        pause_ms_max: 1_500,
        delay_secs_max: 20,
        bad_targets_permille: 0,
        ..Load::default()
    };
    let mut client = stage.client(40, 0);
    client.create_surely(cron("every-minute", "* * * * *", "http://ok.test/")).await;
    join(workload::run(&stage, load, "w", 0), async {
        for round in 0..6 {
            let id = format!("p-{round}");
            let leader = stage.leader_of(&id).await;
            stage.breaks(None, "Asymmetric");
            let served_by = partition(&stage, round, leader);
            stage.sleep_ms(LASTS_MS / 2).await;
            if round == BRIDGED {
                // A vote of the node between them would break the lease that it has just confirmed.
                stage.demand(stage.leader_of(&id).await == leader, "a leader that has its majority stays");
            }
            client.turn_to(served_by);
            let result = client.create(once(&*id, stage.now_secs() + 2, "http://ok.test/")).await;
            let what = format!("node {served_by} serves in partition {round} of leader {leader}: {result:?}");
            stage.demand(result == CallResult::Done, &what);
            let steps_down = async {
                if round == DEAF {
                    demand_no_leadership(&stage, leader).await;
                }
            };
            join(stage.sleep_ms(LASTS_MS / 2), steps_down).await;
            let has_fired = !stage.attempts(&id).is_empty();
            stage.demand(has_fired, &format!("{id} fires within {LASTS_MS} ms"));
            stage.net.heal();
            stage.fixed(5_000);
            stage.sleep_ms(8_000).await;
        }
    })
    .await;
    stage.recover(25_000).await;
}

/// No newer term reaches this node, so it must have given up its groups by itself.
async fn demand_no_leadership(stage: &Stage, node: usize) {
    let id = stage.nodes()[node].node_id.map(|id| format!("{id:016x}"));
    let groups = stage.picture(node).await.and_then(|picture| picture["groups"].as_array().cloned());
    let is_own = |group: &serde_json::Value| group["leader"].as_str() == id.as_deref();
    let leads_none = groups.as_ref().is_some_and(|groups| !groups.iter().any(is_own));
    stage.demand(leads_none, &format!("a node without a majority leads nothing: {groups:?}"));
}

/// Breaks links. Returns a node that must still serve.
fn partition(stage: &Stage, round: usize, leader: usize) -> usize {
    let others = stage.others(leader);
    match round {
        // The leader receives, but cannot send.
        0 => stage.cut(&[leader], &others),
        // The leader sends, but cannot receive.
        DEAF => stage.cut(&others, &[leader]),
        // The leader does not receive from one follower, and does not reach another.
        2 => {
            stage.cut(&others[..1], &[leader]);
            stage.cut(&[leader], &others[1..2]);
        }
        // Two nodes that do not reach each other, with a third between them.
        BRIDGED => {
            stage.cut(&[leader], &others[..1]);
            stage.cut(&others[..1], &[leader]);
        }
        // A follower that receives, but cannot send: its requests for votes are lost.
        4 => stage.cut(&others[..1], &[&others[1..], &[leader]].concat()),
        // One follower does not receive from the other, and the link to the leader is slow.
        _ => {
            stage.cut(&others[..1], &others[1..2]);
            let late = Link {
                extra_us: 300_000,
                ..Link::default()
            };
            stage.net.set_link(others[0], leader, late);
        }
    }
    others[others.len() - 1]
}
