//! Steps for scenarios in which nodes become unfit to lead.

use hyper::Method;

use crate::disk::Faults;
use crate::history::CallResult;
use crate::stage::{Act, Stage, once};

impl Stage {
    /// Draws a sync time at which every disk probe is slow. Unlike a real one, a simulated probe joins the running sync,
    /// which may have begun a second earlier.
    pub(crate) fn slow_sync_ms(&self) -> u64 {
        self.dice("sync").within(1_300..1_400)
    }

    /// Makes each sync on `nodes` take `ms` milliseconds, plus up to a tenth.
    pub(crate) async fn set_sync_ms(&self, nodes: &[usize], ms: u64) {
        let faults = Faults {
            sync_us_min: ms * 1_000,
            sync_us_max: ms * 1_100,
            ..self.options.disk
        };
        self.act_at_once(nodes.iter().map(|node| Act::Disk(*node, faults)))
            .await;
    }

    /// Returns the groups that any of `nodes` leads.
    pub(crate) fn groups_led_by(&self, nodes: &[usize]) -> Vec<u16> {
        let groups = 0..self.options.groups;
        groups
            .filter(|group| self.leader(*group).is_some_and(|leader| nodes.contains(&leader)))
            .collect()
    }

    /// Returns each group's generation, which changes with every new leader.
    pub(crate) fn generations(&self) -> Vec<Option<u64>> {
        (0..self.options.groups).map(|group| self.generation(group)).collect()
    }

    /// Returns node 0's health report as JSON.
    pub(crate) async fn health_report(&self) -> String {
        let report = self.client(0, 0).send(Method::GET, "/v1/health", String::new()).await;
        self.demand(report.is_some(), "the health report arrives");
        report.unwrap_or_default().to_string()
    }

    /// Creates tasks through node 0 for `secs` seconds, without retries. Returns how many creates had no result.
    pub(crate) async fn keep_creating(&self, secs: u64) -> usize {
        let mut client = self.client(0, 0);
        let end_secs = self.now_secs() + secs;
        let mut failed = 0;

        while self.now_secs() < end_secs {
            let task = once(
                format!("order-{}", self.now_us()),
                self.now_secs() + 5,
                "http://ok.test/",
            );
            failed += usize::from(client.create(task).await == CallResult::Unknown);
            self.sleep_ms(500).await;
        }
        failed
    }

    /// Checks for `secs` seconds that none of `nodes` becomes the leader of a further group.
    pub(crate) async fn demand_no_gain(&self, nodes: &[usize], secs: u64) {
        let mut led: Vec<_> = nodes.iter().map(|node| self.groups_led_by(&[*node])).collect();

        for _ in 0..2 * secs {
            self.sleep_ms(500).await;
            for (node, before) in nodes.iter().zip(&mut led) {
                let now = self.groups_led_by(&[*node]);
                let what = format!("the faulty node {node} gains no group: {before:?}, then {now:?}");
                self.demand(now.iter().all(|group| before.contains(group)), &what);
                *before = now;
            }
        }
    }
}
