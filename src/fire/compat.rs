//! Public functions of earlier releases that the product no longer calls.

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
        let (namespace, host) = (DEFAULT.into(), target);
        self.push_for(target, &FlowOwner { namespace, host }, item);
    }

    /// [`Self::pop_at`] for queues without rates, which need no time.
    pub fn pop(&mut self) -> Option<(K, T)> {
        self.pop_at(Duration::ZERO)
    }
}

impl CreatePace {
    /// [`Self::wait_in`] for the namespace `default`.
    pub fn wait(&self, items: usize, now: Duration) -> Duration {
        self.wait_in(DEFAULT, items, now)
    }
}

impl ReportUrls {
    /// The headers that tell a receiver where and when to report.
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
