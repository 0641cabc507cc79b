//! Makes one node lose a fifth of its packets for 150 s, which costs it the leadership of some Raft groups. Checks that
//! leadership does not keep bouncing back: the node may regain at most twice as many leaderships as it had at the
//! start. The test's one-shot tasks ("orders") must still be delivered.

use crate::net::Link;
use crate::stage::Stage;

const LOSSY: usize = 2;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let led = || -> Vec<u16> {
        (0..stage.options.groups)
            .filter(|group| stage.leader(*group) == Some(LOSSY))
            .collect()
    };
    let orders = stage.place_orders("order", 0, "http://ok.test/", 100).await;
    stage.breaks(None, "LossyNode");
    let (share, mut before, mut regained, mut has_lost) = (led().len(), led(), 0, false);
    for second in 0..150 {
        // Cut the link for one second in ten, to imitate the stalls of real TCP, which doubles its timeout when a
        // retransmission is lost too. The simulated TCP does not do that.
        let link = Link {
            is_cut: second % 10 == 0,
            extra_us: 0,
            loss_permille: 200,
        };
        for other in stage.others(LOSSY) {
            stage.net.set_link(LOSSY, other, link);
            stage.net.set_link(other, LOSSY, link);
        }
        stage.sleep_ms(1_000).await;
        let now = led();
        regained += now.iter().filter(|group| !before.contains(group)).count();
        has_lost |= now.len() < share;
        before = now;
    }
    stage.demand(has_lost, "the packet loss costs leaderships");
    stage.demand(
        regained <= 2 * share,
        &format!("the node regains at most twice {share} groups, not {regained}"),
    );
    stage.demand_delivered(&orders, 10);
    stage.recover(10_000).await;
}
