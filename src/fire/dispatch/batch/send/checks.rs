//! Checks that each run of a batch may still be sent: once before connecting, and again just before writing the
//! request.
//!
//! The second check alone is not enough, because a failure to connect already counts as an attempt.

use std::sync::atomic::Ordering;

use crate::dispatch::attempt_report::AttemptReport;
use crate::dispatch::batch::send::Member;
use crate::dispatch::outcomes::ActiveRun;
use crate::dispatch::{Dispatcher, Queued};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::due::DueAttempt;

/// The runs of a batch that belong to one Raft group.
pub(super) struct GroupRuns {
    group: Group,
    runs: Vec<(Queued, DueAttempt)>,
}

/// The result of checking one run just before its request is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The run may be sent, and now counts as in flight.
    InFlight,
    Refused,
}

impl Dispatcher {
    /// Removes the runs that may not start now from `members`, and returns their next steps. `members` is sorted by
    /// Raft group, so each group's leader lease is checked only once.
    pub(super) fn remove_blocked_members(&self, members: &mut Vec<Member>) -> Vec<(ActiveRun, AttemptReport)> {
        for group_members in members.chunk_by_mut(|member, next| member.active.run.group == next.active.run.group) {
            let has_lease = group_members[0].active.group.may_fire();
            for member in group_members {
                self.mark_if_blocked(member, has_lease);
            }
        }

        members
            .extract_if(.., |member| member.is_blocked)
            .map(|member| (member.active, AttemptReport::without_outcome(member.next_step)))
            .collect()
    }

    /// Marks a run as blocked, and chooses its task's next step, unless the run may start now. It may start if its task
    /// is unchanged, it is due by a trusted clock, and this node has the leader lease of its Raft group.
    fn mark_if_blocked(&self, member: &mut Member, has_lease: bool) {
        let run = member.active.run;
        let permission_to_start = self.look(run, member.attempt, || has_lease);

        if let Err(obstacle) = permission_to_start {
            member.is_blocked = true;
            member.next_step = obstacle.next_step(run, &member.task.state);
        }
    }

    /// Checks one Raft group's runs just before their request is written, and marks those that may be sent as in
    /// flight. Returns one verdict per run.
    pub(super) fn check_and_mark_in_flight(&self, GroupRuns { group, runs }: &GroupRuns) -> Vec<Verdict> {
        let parts = &self.0.parts;
        let node_may_send = !self.0.is_stopping.load(Ordering::SeqCst) && group.may_fire();
        // This is `None` while the clock is not trusted, as after a jump. Every run is then refused.
        let trusted_now_ms = parts.trusted_clock.wall_ms();

        let check_runs = |window: &mut Window| {
            let mut verdicts = Vec::with_capacity(runs.len());
            for (run, attempt) in runs {
                let is_due = trusted_now_ms.is_some_and(|now_ms| now_ms >= attempt.not_before_ms);
                let verdict = if node_may_send && is_due {
                    try_mark_in_flight(window, run, attempt)
                } else {
                    Verdict::Refused
                };
                verdicts.push(verdict);
            }
            verdicts
        };

        // The window holds the group's timers in memory. Only the leader has one, so `with` returns `None` elsewhere.
        let verdicts_if_leader = parts.windows.of(group.id()).with(check_runs);
        verdicts_if_leader.unwrap_or_else(|| vec![Verdict::Refused; runs.len()])
    }
}

/// Marks a run as in flight in its Raft group's in-memory `timers`. Refuses the run instead if its task has changed or
/// is being deleted.
fn try_mark_in_flight(timers: &mut Window, run: &Queued, attempt: &DueAttempt) -> Verdict {
    let is_marked = timers.pass(&run.ticket(), attempt.fire.due_ms);
    if is_marked { Verdict::InFlight } else { Verdict::Refused }
}

/// Splits `members`, which are sorted by Raft group, into the runs of each group. Runs that were queued under different
/// terms of leadership (generations) are kept apart too.
pub(super) fn split_by_group(members: &[Member]) -> Vec<GroupRuns> {
    let group_and_generation = |member: &Member| (member.active.run.group, member.active.run.generation);

    let mut groups = Vec::new();
    for chunk in members.chunk_by(|member, next| group_and_generation(member) == group_and_generation(next)) {
        groups.push(GroupRuns {
            group: chunk[0].active.group.clone(),
            runs: chunk.iter().map(|member| (member.active.run, member.attempt)).collect(),
        });
    }
    groups
}
