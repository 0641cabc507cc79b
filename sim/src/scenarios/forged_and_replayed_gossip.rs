//! An attacker sends to the gossip port: garbage, messages sealed with another secret or for another cluster, replayed
//! datagrams, and old news of a dead node. The nodes ignore all of it.

use std::sync::Arc;
use std::time::Duration;

use xcron_runtime::clock::Clock;
use xcron_cluster::gossip::{DATAGRAM_BYTES_MAX, Sealer};
use xcron_runtime::secret::ClusterSecret;

use crate::dice::{Dice, SeededEntropy};
use crate::history::START_WALL_MS;
use crate::host::PEER_PORT;
use crate::net::{Captured, address};
use crate::stage::{Act, Stage, once};

/// The id of another cluster.
const ANOTHER_CLUSTER: u128 = 7;

/// A clock that always shows this instant of the run, in milliseconds.
#[derive(Debug)]
struct At(u64);

impl Clock for At {
    fn wall_ms(&self) -> u64 {
        START_WALL_MS + self.0
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0)
    }
}

pub(super) async fn play(stage: Stage) {
    let first = stage.net.capture();
    stage.demand(first.is_empty(), "no datagram was captured before");
    stage.found_at_rest(3).await;
    let old = stage.net.capture();
    stage.sleep_ms(5_000).await;
    let fresh = stage.net.capture();
    stage.demand(old.len() > 50 && fresh.len() > 20, "datagrams were captured");
    let before = leaders(&stage);
    let mut client = stage.client(0, 1);
    for number in 0..20 {
        let second = stage.now_secs() + 3 + number;
        client.create(once(format!("calm-{number}"), second, "http://ok.test/")).await;
    }
    let mut dice = stage.dice("lies");
    let words = words(&stage, &fresh);
    stage.demand(words.len() == fresh.len(), "the captured datagrams can be opened with the secret");
    for round in 0..150 {
        lie(&stage, &mut dice, &old, &fresh);
        strangers(&stage, round, &words[round % words.len()]);
        if round % 10 == 0 {
            // Fresh datagrams of real nodes, sent again from another address.
            stage.net.capture().iter().for_each(|(_, to, bytes)| stage.net.forge(address(9, PEER_PORT), *to, bytes));
        }
        stage.sleep_ms(200).await;
    }
    stage.demand(leaders(&stage) == before, "forged datagrams change no leader");
    the_dead(&stage, &mut dice).await;
    stage.recover(15_000).await;
}

fn leaders(stage: &Stage) -> Vec<Option<usize>> {
    (0..stage.options.groups).map(|group| stage.leader(group)).collect()
}

fn lie(stage: &Stage, dice: &mut Dice, old: &[Captured], fresh: &[Captured]) {
    for node in 0..3 {
        let (from, to) = (address(dice.index(3), PEER_PORT), address(node, PEER_PORT));
        let length = dice.index(2 * DATAGRAM_BYTES_MAX);
        let garbage: Vec<u8> = (0..length).map(|_| dice.bits().to_le_bytes()[0]).collect();
        stage.net.forge(from, to, &garbage);
    }
    for captured in [old, fresh] {
        let (from, to, bytes) = &captured[dice.index(captured.len())];
        stage.net.forge(*from, *to, bytes);
        stage.net.forge(*from, address(dice.index(3), PEER_PORT), bytes);
        let mut bent = bytes.clone();
        let place = dice.index(bent.len());
        bent[place] ^= 1 << dice.index(8);
        stage.net.forge(*from, *to, &bent);
        bent.truncate(place);
        stage.net.forge(*from, *to, &bent);
    }
}

fn sealer(stage: &Stage, secret: &str, cluster: Option<u128>, what: &str) -> Sealer {
    let entropy = |of: &str| SeededEntropy::new(Dice::new(stage.options.seed, of));
    let keys = ClusterSecret::generate(&entropy(secret)).1;
    let clock = Arc::new(At(stage.now_us() / 1_000));
    Sealer::new(&keys.gossip_keys(), cluster, clock, Arc::new(entropy(what))).expect("a secret has keys")
}

/// The content of captured datagrams, opened with the secret of the nodes.
fn words(stage: &Stage, said: &[Captured]) -> Vec<Captured> {
    let opener = sealer(stage, "secret", None, "opener");
    let words = said.iter().filter_map(|(from, to, bytes)| {
        let mut datagram = bytes.clone();
        let message = opener.open(&mut datagram).ok()?.to_vec();
        Some((*from, *to, message))
    });
    words.collect()
}

/// The same content, sealed again: with another secret, and for another cluster.
fn strangers(stage: &Stage, round: usize, (from, to, message): &Captured) {
    let cluster = stage.disks[0].identity().map(|identity| identity.cluster);
    let mut datagram = Vec::new();
    for (secret, cluster) in [("another secret", cluster), ("secret", Some(ANOTHER_CLUSTER))] {
        sealer(stage, secret, cluster, &format!("{secret} {round}")).seal(message, &mut datagram);
        stage.net.forge(*from, *to, &datagram);
    }
}

/// A node is dead, and its old datagrams are replayed.
async fn the_dead(stage: &Stage, dice: &mut Dice) {
    stage.net.capture();
    stage.sleep_ms(3_000).await;
    let dead = dice.index(3);
    let said: Vec<_> = stage.net.capture();
    let own = said.iter().filter(|(from, ..)| *from == address(dead, PEER_PORT));
    let own: Vec<Captured> = own.cloned().collect();
    stage.breaks(Some(dead), "Kill");
    stage.act(Act::Kill(dead)).await;
    for _ in 0..60 {
        let (from, to, bytes) = &own[dice.index(own.len())];
        stage.net.forge(*from, *to, bytes);
        stage.sleep_ms(200).await;
    }
    let asks = stage.others(dead)[0];
    let picture = stage.picture(asks).await.unwrap_or_default();
    let nodes = picture["nodes"].as_array().cloned().unwrap_or_default();
    let alive = nodes.iter().filter(|node| node["alive"] == true).count();
    stage.demand(alive == 2, &format!("the dead node is shown as dead: {nodes:?}"));
}
