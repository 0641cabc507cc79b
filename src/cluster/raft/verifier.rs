//! Schedules the verification of the groups that this node leads: round-robin in the background, and immediately on
//! demand. Also requests the repair of this node's damaged replicas. Run by `node/assemble.rs`.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::sleep;

use crate::raft::group::Group;
use crate::raft::groups::Groups;
use crate::raft::wire::{CheckPace, RaftRequest};
use xcron_core::verify::{Integrity, Verified};
use xcron_types::id::GroupId;

/// Longest delay before the first verification after startup, so that a node that restarts often still verifies some
/// groups.
const FIRST_PAUSE_MAX: Duration = Duration::from_mins(5);
/// How often a damaged replica asks its leader for a snapshot.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);

impl Groups {
    /// Starts or polls the verification with the id `run`, which checks each group that this node leads once. Returns
    /// the results so far, and the number of groups still pending.
    pub(crate) fn verify_on_demand(&self, run: u64) -> (Vec<Verified>, usize) {
        self.0
            .shared
            .demand
            .poll(run, self.led().map(|group| group.id()).collect())
    }

    /// The replicas on this node that are not intact.
    pub fn faults(&self) -> Vec<(GroupId, Integrity)> {
        let verdicts = self.iter().map(|group| (group.id(), group.integrity()));
        verdicts
            .filter(|(_, integrity)| *integrity != Integrity::Intact)
            .collect()
    }

    /// Keeps verifying the Raft groups that this node leads, each about once per `interval`. Also keeps requesting the
    /// repair of this node's damaged replicas. Runs until the future is dropped.
    pub async fn keep_verified(self, interval: Duration) {
        join(self.verify_round_robin(interval), self.ask_for_repairs()).await;
    }

    /// Verifies the groups that this node leads one after the other, forever. Pauses before each group, so that the
    /// pauses of one round through all of them add up to `interval`. A request for an on-demand verification interrupts
    /// the round.
    async fn verify_round_robin(&self, interval: Duration) {
        // A node that restarts often should still get to verify all groups. So start at a random group, and soon.
        let mut last_verified = self.random_group();
        let mut is_first_pause = true;

        loop {
            let mut pause = self.pause_between_groups(interval);
            if is_first_pause {
                pause = pause.min(FIRST_PAUSE_MAX);
            }

            let on_demand_queue = &self.0.shared.demand;
            let on_demand_request = on_demand_queue.wake.notified();
            // A request cancels the pause or verification in progress. The next iteration starts that step again.
            tokio::select! {
                biased;
                () = on_demand_request => self.verify_queued_groups().await,
                () = self.sleep_then_verify_next(pause, &mut last_verified) => is_first_pause = false,
            }
        }
    }

    fn led(&self) -> impl Iterator<Item = Group> + '_ {
        self.iter().filter(|group| group.leads().is_some())
    }

    fn random_group(&self) -> GroupId {
        let number = self.parts().entropy.next_u64() % u64::from(self.count().get());
        GroupId(u16::try_from(number).expect("below a u16"))
    }

    /// Returns the pause between two groups' verifications: `interval` divided by the number of groups that this node
    /// leads. A node that leads none divides by all groups, because it may soon lead them.
    fn pause_between_groups(&self, interval: Duration) -> Duration {
        let led = u32::try_from(self.led().count()).ok().filter(|led| *led > 0);
        interval / led.unwrap_or(u32::from(self.count().get()) + 1)
    }

    async fn sleep_then_verify_next(&self, pause: Duration, last: &mut GroupId) {
        sleep(pause).await;
        let next = self.led().find(|group| group.id() > *last);
        if let Some(group) = next.or_else(|| self.led().next()) {
            self.verify(&group, CheckPace::Background).await;
            *last = group.id();
        }
    }

    async fn verify_queued_groups(&self) {
        let queue = &self.0.shared.demand;
        while let Some((id, runs)) = queue.next() {
            let verified = match self.get(id) {
                Some(group) => self.verify(&group, CheckPace::OnDemand).await,
                None => None,
            };
            queue.finish(id, &runs, verified.as_ref());
        }
    }

    /// Keeps asking the leader of each damaged replica on this node for a snapshot. Runs until the future is dropped.
    async fn ask_for_repairs(&self) {
        loop {
            sleep(REPAIR_INTERVAL).await;
            let faults = self.faults();
            self.metrics().replicas_damaged.set(faults.len());

            let ask = async |id| {
                let group = self.get(id)?;
                let leader = group.with(|replica| replica.repairer())?;
                self.ask(&group, leader, RaftRequest::Repair).await
            };
            join_all(faults.into_iter().map(|(id, _)| ask(id))).await;
        }
    }
}
