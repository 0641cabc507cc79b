//! Public functions that xcron itself no longer calls. They remain so that code written for earlier releases still
//! compiles.

use std::hash::Hash;
use std::time::Duration;

use crate::features::jobs::ReportUrls;
use crate::queues::{FlowOwner, Queues};
use crate::throttle::CreatePace;
use xcron_core::op::job::JobTicket;
use xcron_outbound::deliver::ReportTo;
use xcron_types::id::DEFAULT;

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Adds an item of the namespace `default`, without a named flow.
    pub fn push(&mut self, target: K, item: T) {
        let owner = FlowOwner {
            namespace: DEFAULT.into(),
            host: target,
        };
        self.push_for(target, &owner, item);
    }

    /// Like [`Self::pop_at`], but without the current time, so it suits only queues that have no rate limits.
    pub fn pop(&mut self) -> Option<(K, T)> {
        self.pop_at(Duration::ZERO)
    }
}

impl CreatePace {
    /// Calls [`Self::wait_in`] with the namespace `default`.
    pub fn wait(&self, items: usize, now: Duration) -> Duration {
        self.wait_in(DEFAULT, items, now)
    }
}

impl ReportUrls {
    /// Builds the headers that tell the receiver of a long job where and when to report the job's result.
    pub fn headers(&self, ticket: &JobTicket) -> ReportTo {
        self.headers_in(None, ticket)
    }

    pub fn token(&self, ticket: &JobTicket) -> String {
        self.token_in(None, ticket)
    }

    /// Verifies that this cluster signed the token, and returns its ticket. Does not check expiry.
    pub fn open(&self, token: &str) -> Option<JobTicket> {
        self.open_restored(token, || 0)
    }
}
