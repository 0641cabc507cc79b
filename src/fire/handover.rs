//! Lets attempts in flight outlast a planned transfer of leadership, so that the transfer neither waits for them nor
//! repeats them (doc/design/delivery.md#planned-stops).
//!
//! 1. The leader pauses the group, and tells its successor which attempts are open.
//! 2. The successor *holds* their tasks: once it leads, it runs all others.
//! 3. The former leader renews the holds on all replicas, so they also outlast further changes of leader.
//! 4. It forwards each outcome to the present leader, which records it and ends the hold.
//!
//! A hold is only in memory, and expires unless it is renewed. If either node dies, the attempt is repeated as after
//! any crash.

use std::sync::Arc;

use tokio::task::JoinSet;

use crate::holds::{AttemptId, Hold, TICK, id_of};
use crate::window::{Next, Ticket, Work};
use crate::windows::Windows;
use xcron_cluster::raft::{AttemptHolder, FireGuard, Groups, HandoverRequest, HandoverStep, OpenAttempt};
use xcron_cluster::router::Router;
use xcron_core::op::RecordAttempt;
use xcron_core::task::Trigger;
use xcron_types::id::GroupId;

/// A hold expires after this many ticks without a renewal.
const HOLD_TICKS: u32 = 10;
/// Most attempts of one group that are handed over at once. Their list must fit into one message.
const ATTEMPTS_MAX: usize = 50_000;

/// Hands this node's open attempts over before each transfer of leadership, and expires the holds of other nodes. Runs
/// until it is dropped.
pub async fn keep_handovers(groups: Groups, windows: Windows, router: Arc<Router>) {
    windows.handovers.router.get_or_init(|| Arc::downgrade(&router));
    let mut requests = groups.handover_requests();

    let mut tasks = JoinSet::new();
    tasks.spawn(windows.clone().expire_holds());
    while let Some(request) = requests.recv().await {
        while tasks.try_join_next().is_some() {}
        tasks.spawn(windows.clone().hand_over(router.clone(), request));
    }
}

impl Windows {
    /// Serves one request, and then renews its holds until their attempts have ended.
    async fn hand_over(self, router: Arc<Router>, request: HandoverRequest) {
        let group = request.group;
        let mut open = match request.step {
            HandoverStep::Ask => Vec::new(),
            HandoverStep::HandOver => self.own_open_attempts(group),
        };

        let is_held = open.len() <= ATTEMPTS_MAX && router.hold_on(request.to, group, on_wire(&open), Vec::new()).await;
        if is_held {
            let attempts = open.iter().map(|ticket| (id_of(group, ticket), *ticket));
            self.handovers.own.lock().extend(attempts);
        }
        // The transfer may have been abandoned.
        _ = request.is_done.send(is_held);

        while is_held && !open.is_empty() {
            let has_ended = |ticket: &mut Ticket| self.of(group).begun_ticket(ticket.work) != Some(*ticket);
            let ended: Vec<_> = open.extract_if(.., has_ended).collect();
            router.hold_everywhere(group, on_wire(&open), on_wire(&ended)).await;

            for ticket in &ended {
                self.handovers.own.lock().remove(&id_of(group, ticket));
            }
            tokio::time::sleep(TICK).await;
        }
    }

    /// The group's open attempts, without those of other nodes, which renew their holds themselves.
    fn own_open_attempts(&self, group: GroupId) -> Vec<Ticket> {
        let mut open = self.of(group).with(|window| window.open_attempts()).unwrap_or_default();
        let holds = self.handovers.holds.lock();
        open.retain(|ticket| !holds.contains_key(&id_of(group, ticket)));
        open.sort_unstable_by_key(|ticket| id_of(group, ticket));
        open
    }

    async fn expire_holds(self) {
        loop {
            if self.handovers.holds.lock().is_empty() {
                self.handovers.has_new_hold.notified().await;
            }
            tokio::time::sleep(TICK).await;

            let mut expired = Vec::new();
            for (id, hold) in self.handovers.holds.lock().iter_mut() {
                hold.ticks_left = hold.ticks_left.saturating_sub(1);
                if hold.ticks_left == 0 {
                    expired.push(*id);
                }
            }
            for id in expired {
                self.end_hold(id);
            }
        }
    }

    fn end_hold(&self, id: AttemptId) {
        let Some(hold) = self.handovers.holds.lock().remove(&id) else {
            return;
        };

        // The group's loop finds out by itself whether the task is due.
        let window = self.of(id.0);
        window.released(&hold.ticket, Next::Nothing, 0);
        window.wake();
    }

    /// The open attempt that `settle` reports on.
    fn reported_ticket(&self, group: GroupId, settle: &RecordAttempt) -> Option<Ticket> {
        let work = Work {
            key: settle.of.key,
            is_result: settle.of.fire.trigger == Trigger::Result,
        };
        let ticket = self.of(group).begun_ticket(work)?;
        (ticket.generation == settle.of.generation).then_some(ticket)
    }
}

impl AttemptHolder for Windows {
    fn hold(&self, group: GroupId, open: &[OpenAttempt], ended: &[OpenAttempt], begin_fire: &dyn Fn() -> FireGuard) {
        for attempt in ended {
            self.end_hold(id_of(group, &ticket_of(attempt)));
        }

        let mut holds = self.handovers.holds.lock();
        for ticket in open.iter().map(ticket_of) {
            let id = id_of(group, &ticket);
            if let Some(hold) = holds.get_mut(&id) {
                hold.ticks_left = HOLD_TICKS;
            } else if self.of(group).inherit_later(ticket) {
                let hold = Hold {
                    ticket,
                    ticks_left: HOLD_TICKS,
                    _running: begin_fire(),
                };
                holds.insert(id, hold);
                self.handovers.has_new_hold.notify_one();
            }
        }
    }

    fn awaits(&self, group: GroupId, settle: &RecordAttempt) -> bool {
        self.reported_ticket(group, settle).is_some()
    }

    fn recorded(&self, group: GroupId, settle: &RecordAttempt) {
        if let Some(ticket) = self.reported_ticket(group, settle) {
            self.end_hold(id_of(group, &ticket));
        }
    }
}

fn on_wire(tickets: &[Ticket]) -> Vec<OpenAttempt> {
    let attempt_of = |ticket: &Ticket| OpenAttempt {
        key: ticket.work.key,
        is_result: ticket.work.is_result,
        generation: ticket.generation,
        number: ticket.number,
        flow: ticket.target,
    };
    tickets.iter().map(attempt_of).collect()
}

fn ticket_of(attempt: &OpenAttempt) -> Ticket {
    Ticket {
        work: Work {
            key: attempt.key,
            is_result: attempt.is_result,
        },
        generation: attempt.generation,
        number: attempt.number,
        target: attempt.flow,
    }
}
