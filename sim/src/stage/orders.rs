//! Helpers with which a scenario checks that one-shot tasks ("orders") are delivered on time during a fault. The
//! simulator's general invariants excuse lateness until a fault has healed, which is too lenient while a healthy
//! majority of the nodes can reach the receiver.

use crate::history::{CallResult, true_us};
use crate::stage::{Stage, once};

impl Stage {
    /// Creates one-shot tasks that call `url`, by sending requests to the node `through`. Four tasks are due in each of
    /// `secs` consecutive seconds, starting three seconds from now. Returns their ids.
    pub async fn place_orders(&self, prefix: &str, through: usize, url: &str, secs: u64) -> Vec<String> {
        let (mut client, first_secs, mut ids) = (self.client(0, through), self.now_secs() + 3, Vec::new());
        for number in 0..4 * secs {
            let id = format!("{prefix}-{number}");
            let result = client
                .create_surely(once(id.clone(), first_secs + number / 4, url))
                .await;
            self.demand(result != CallResult::Unknown, "an order is created");
            ids.push(id);
        }
        ids
    }

    /// Checks that the callback of each task in `orders` (ids from `place_orders`) was sent to its receiver within
    /// `within_secs` of its due time.
    pub fn demand_delivered(&self, orders: &[String], within_secs: u64) {
        let is_late = |id: &&String| {
            let sent = self.attempts(id).into_iter().find(|attempt| attempt.is_sent);
            sent.is_none_or(|sent| sent.at_us > true_us(sent.due_ms + within_secs * 1_000))
        };
        let late: Vec<_> = orders.iter().filter(is_late).collect();
        self.demand(
            late.is_empty(),
            &format!("every order is delivered within {within_secs} s: {late:?}"),
        );
    }
}
