//! Starts and stops the firing of a node: one loop for each of its groups, the shared windows, and the shared dispatcher.
//!
//! `node/assemble.rs` starts it, and `node.rs` stops it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::dispatch::Dispatcher;
use crate::group::GroupFiring;
use crate::metrics::Metrics;
use crate::windows::Windows;
use xcron_cluster::raft::Group;
use xcron_cluster::router::LeaderHints;
use xcron_runtime::blocking::Blocking;
use xcron_runtime::clock::Clock;
use xcron_runtime::failure::Failure;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_types::id::GroupCount;

/// A group's window may hold at least this number of entries, whatever the setting is.
const WINDOW_ENTRIES_MIN: usize = 64;

pub struct FiringParts {
    /// The windows, which the state machines update too.
    pub windows: Windows,
    pub dispatcher: Dispatcher,
    /// Knows which releases the nodes run.
    pub nodes: Arc<dyn LeaderHints>,
    pub clock: Arc<dyn Clock>,
    pub trusted_clock: TrustedClock,
    /// Stops the node after a fault of the store.
    pub failure: Failure,
    /// Runs work that blocks for long.
    pub blocking: Arc<dyn Blocking>,
    pub metrics: Arc<Metrics>,
    /// How far ahead a window reaches, in milliseconds.
    pub window_ms: u64,
    /// Most entries in the windows of all groups together.
    pub window_tasks_max: usize,
    pub count: GroupCount,
}

pub struct Firing {
    windows: Windows,
    dispatcher: Dispatcher,
    /// The loops: they end when this value is dropped.
    loops: JoinSet<()>,
}

impl Firing {
    /// Starts a loop for every group that `hosted` yields.
    pub fn start(parts: FiringParts, mut hosted: mpsc::Receiver<Group>) -> Self {
        let (windows, dispatcher) = (parts.windows.clone(), parts.dispatcher.clone());
        let mut running = JoinSet::new();
        running.spawn(dispatcher.clone().prepare());
        running.spawn(dispatcher.clone().look_ahead());
        running.spawn(dispatcher.clone().recover());
        running.spawn(async move {
            let mut loops = JoinSet::new();
            while let Some(group) = hosted.recv().await {
                loops.spawn(group_firing(&parts, group).run());
            }
            while loops.join_next().await.is_some() {}
        });
        Self {
            windows,
            dispatcher,
            loops: running,
        }
    }

    /// Starts no further attempts. Waits at most `longest` for the attempts in flight and their outcomes: an attempt that is cut
    /// off is repeated by the next leader.
    pub async fn stop(mut self, longest: Duration) {
        self.loops.shutdown().await;
        // The windows stay open for claimed fires that are not sent yet.
        self.dispatcher.stop_beginning();
        let ended = async {
            tokio::select! {
                biased;
                () = self.dispatcher.idle() => {}
                () = self.dispatcher.stranded() => tracing::warn!(
                    "stopped with unrecorded outcomes, because their groups have another leader or no quorum: these \
                     runs will be repeated with the same webhook-id, or marked unknown if their delivery is at most \
                     once"
                ),
            }
        };
        if tokio::time::timeout(longest, ended).await.is_err() {
            tracing::warn!("stopped with callbacks in flight: they will be repeated with the same webhook-id");
        }
        self.windows.close_all();
    }
}

fn group_firing(parts: &FiringParts, group: Group) -> GroupFiring {
    GroupFiring {
        group,
        windows: parts.windows.clone(),
        dispatcher: parts.dispatcher.clone(),
        nodes: parts.nodes.clone(),
        clock: parts.clock.clone(),
        trusted_clock: parts.trusted_clock.clone(),
        failure: parts.failure.clone(),
        blocking: parts.blocking.clone(),
        metrics: parts.metrics.clone(),
        window_ms: parts.window_ms,
        entries_max: (parts.window_tasks_max / usize::from(parts.count.get())).max(WINDOW_ENTRIES_MIN),
    }
}
