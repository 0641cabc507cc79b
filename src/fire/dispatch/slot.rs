//! A slot is a task of the runtime that makes one fire after the other, as long as the queues have any for it.
//!
//! Its outcomes go to the log while it makes the next attempt. So a burst spawns as many tasks as there are callbacks in flight.

use std::pin::pin;
use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::dispatch::attempt::{Made, Requeue, Then};
use crate::dispatch::{Dispatcher, Queued, REQUEUE_MS};
use crate::window::Next;
use xcron_cluster::raft::{FireGuard, Group};
use xcron_core::apply::{DueEntry, TimerKind};

/// A fire that holds a permit to be in flight.
struct Begun {
    fire: Queued,
    group: Group,
    _counted: FireGuard,
}

impl Dispatcher {
    /// Starts a slot for each fire that the limits allow.
    pub(super) fn start_allowed(&self) {
        while let Some(begun) = self.begin() {
            tokio::spawn(self.clone().slot(begun));
        }
    }

    fn begin(&self) -> Option<Begun> {
        while self.0.knows_limits.load(Ordering::SeqCst) && !self.0.is_held.load(Ordering::SeqCst) {
            let fire = self.pop()?;
            let (window, ticket) = (self.0.parts.windows.of(fire.group), fire.ticket());
            if window.with(|window| window.begin(&ticket)) == Some(true)
                && let Some(group) = self.0.parts.groups.get(fire.group)
            {
                self.count_active(1);
                return Some(Begun {
                    fire,
                    _counted: group.begin_fire(),
                    group,
                });
            }
            // The task was deleted or updated, the leadership was lost, or the group has left this node.
            self.finish(fire);
            window.released(&ticket, Next::Nothing, self.0.parts.trusted_clock.best_ms());
        }
        None
    }

    fn pop(&self) -> Option<Queued> {
        let now = self.0.parts.clock.monotonic();
        let mut queues = self.0.queues.lock();
        if let Some((_, fire)) = queues.pop_at(now) {
            if self.0.parts.lacks_files {
                self.0.connecting.lock().insert(fire.id());
            }
            return Some(fire);
        }
        let turn = queues.next_turn(now)?;
        let mut planned = self.0.next_turn.lock();
        if planned.is_none_or(|planned| turn < planned) {
            *planned = Some(turn);
            self.0.wanted.notify_one();
        }
        None
    }

    async fn slot(self, first: Begun) {
        let (mut next, mut reports) = (Some(first), FuturesUnordered::new());
        while let Some(begun) = next {
            let made = {
                let mut attempts = pin!(self.attempts(&begun.group, begun.fire));
                loop {
                    tokio::select! {
                        biased;
                        Some(()) = reports.next() => {}
                        made = &mut attempts => break made,
                    }
                }
            };
            self.finish(begun.fire);
            reports.push(self.end(begun, made));
            next = self.begin();
            self.start_allowed();
            // Fires that end without a request never wait.
            tokio::task::consume_budget().await;
        }
        while reports.next().await.is_some() {}
    }

    /// Records the last outcome, and gives the task back to its window.
    async fn end(&self, begun: Begun, made: Result<Made, Requeue>) {
        let (fire, target) = (begun.fire, begun.fire.target);
        let then = match made {
            // The claim is held until then.
            Ok(made) if self.report(&begun.group, fire, made.settle.as_ref()).await => made.then,
            Ok(_) | Err(Requeue) => Then::Requeue,
        };
        let now_ms = self.0.parts.trusted_clock.best_ms();
        let kind = if fire.is_result {
            TimerKind::Result
        } else {
            TimerKind::Retry
        };
        let next = match then {
            Then::Nothing => Next::Nothing,
            Then::PutBack(entries) => Next::PutBack(entries),
            Then::Defer(at_ms) => Next::Defer(at_ms.max(now_ms + 1), DueEntry { kind, target }),
            Then::Requeue => Next::Defer(now_ms + REQUEUE_MS, DueEntry { kind, target }),
        };
        let window = self.0.parts.windows.of(fire.group);
        window.released(&fire.ticket(), next, now_ms);
        self.count_active(-1);
    }
}
