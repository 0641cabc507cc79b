//! Moves the groups that this node leads towards the plan: which nodes have a replica, which of them vote, and which one leads.
//!
//! Every node runs this loop for its own groups; there is no central node. The plan (`core/plan/`) and the next step
//! (`core/reconcile.rs`) are pure functions of what gossip and the group show. Every step is a change in the group's own log, so a
//! wrong view costs time and never safety. Started by `node/assemble.rs`.

mod leaving;
mod moves;
mod plans;
mod room;
mod successors;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::gossip::{ClusterView, Health, Member};
use crate::raft::{ChangeError, DRAIN_TIMEOUT, Group, Groups, Leadership, Members, Standing, TransferMode};
use xcron_core::directory::Directory;
use xcron_core::plan::{DIRECTORY_REPLICAS_MIN, SETTLED_MS};
use xcron_core::reconcile::{Replica, Situation, Step, next_step_across_zones};
use xcron_runtime::clock::Clock;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_types::id::{GroupId, NodeId};
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

use moves::Moves;
use plans::Plans;
use room::RoomCheck;
use successors::{fitness, healthier, sort_by_fitness};

pub use leaving::{can_be_spared, hand_everything_over, remove_lost_replicas, settle_members};
pub use plans::{current_plan, wanted_replicas};
pub use room::AskForRoom;
pub use successors::HandOver;

/// How often the groups are looked at.
const PASS: Duration = Duration::from_millis(500);
/// How long a node moves nothing after its start, in milliseconds: it does not know all nodes yet.
const STARTUP_GRACE_MS: u64 = 2 * SETTLED_MS;
/// This node adds learners to one of this many groups at the same time, because each may need a snapshot. It transfers as many
/// leaderships, because each transfer interrupts its group for a moment. But at least to the second number.
const MOVING_PART: u16 = 8;
const MOVING_MIN: usize = 4;
/// Passes that a group must be led before its leadership may move again. This prevents transfers back and forth between nodes
/// with different views.
const PASSES_LED_MIN: u32 = 4;
/// Longest time for one step. The next pass checks again.
const STEP: Duration = Duration::from_secs(10);
/// Longest time that a draining leader waits for callbacks in flight that it cannot hand over, however long their timeout is.
const DRAIN_WAIT_MAX: Duration = Duration::from_mins(1);
/// How long a transfer of leadership waits for the outcomes of running attempts.
const PAUSE_MAX: Duration = Duration::from_millis(800);
/// After a transfer that callbacks in flight have prevented, the group is not tried for this number of passes. The number doubles
/// for each further failure, up to the second value: while a transfer waits, the group fires nothing.
const BACKOFF_PASSES: (u32, u32) = (60, 960);
/// Passes that a node waits after announcing that it stands down. If too many nodes announce that together, some withdraw meanwhile.
const STAND_DOWN_PASSES: u32 = 2;
/// A returning node is offered each group during one of this many seconds, so a fault that persists interrupts only a few groups.
const RETURN_SECS: u64 = 20;

pub struct PlacementParts {
    pub node: NodeId,
    pub groups: Groups,
    pub view: watch::Receiver<Arc<ClusterView>>,
    /// The cluster's directory; `None` until it is known.
    pub directory: watch::Receiver<Option<Arc<Directory>>>,
    /// Monotonic time, to measure how long a node has been alive or dead.
    pub clock: Arc<dyn Clock>,
    /// Knows which clocks are wrong.
    pub trusted_clock: TrustedClock,
    /// How long a node must be dead before its replicas are replaced, in milliseconds.
    pub replace_after_ms: u64,
    /// The timeout of callbacks.
    pub callback: Duration,
    /// Set when this node stops: then it only finishes changes that have begun.
    pub stopping: Arc<AtomicBool>,
}

/// The state of a group that this node leads.
#[derive(Clone, Copy, Debug)]
struct Led {
    leadership: Leadership,
    /// Passes since this leadership began.
    passes: u32,
    /// Passes until leadership may move to match the plan, and the length of the last such delay.
    transfer_backoff: (u32, u32),
    /// Failed transfers that the plan needs.
    tries: u32,
}

/// What one pass knows of a group that this node leads.
struct GroupPass<'a> {
    group: GroupId,
    view: &'a ClusterView,
    members: &'a Members,
    standing: &'a Standing,
    state: Led,
    /// Few enough other groups are adding a learner, or transferring their leadership.
    may_add_learner: bool,
    may_hand_over: bool,
}

/// The result of a step.
type Taken = (
    GroupId,
    Step,
    TransferMode,
    Result<Result<(), ChangeError>, tokio::time::error::Elapsed>,
);

pub struct Placement {
    parts: PlacementParts,
    led: BTreeMap<GroupId, Led>,
    /// The running steps, at most one for each group. They end with this value.
    steps: JoinSet<Taken>,
    stepping: BTreeMap<GroupId, Step>,
    moves: Moves,
    plans: Plans,
    room: RoomCheck,
    hand_over: watch::Receiver<HandOver>,
    /// Passes in a row in which this node has been standing down.
    passes_stood_down: u32,
}

impl Placement {
    pub fn new(parts: PlacementParts) -> Self {
        Self {
            parts,
            led: BTreeMap::new(),
            steps: JoinSet::new(),
            stepping: BTreeMap::new(),
            moves: Moves::default(),
            plans: Plans::default(),
            room: RoomCheck::default(),
            hand_over: watch::channel(HandOver::default()).1,
            passes_stood_down: 0,
        }
    }

    /// Lets an uneven plan add replicas only to nodes that have room for them.
    #[must_use]
    pub fn checking_room(mut self, ask: AskForRoom) -> Self {
        self.room.fetch_space_reports = Some(ask);
        self
    }

    /// Lets an unfit node hand its leaderships only to peers that are free of its fault.
    #[must_use]
    pub fn checking_successors(mut self, hand_over: watch::Receiver<HandOver>) -> Self {
        self.hand_over = hand_over;
        self
    }

    pub async fn run(mut self) {
        let mut passes = tokio::time::interval(PASS);
        passes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(taken) = self.steps.join_next() => match taken {
                    Ok(taken) => self.taken(taken),
                    // The runtime is shutting down.
                    Err(error) if error.is_cancelled() => {}
                    Err(error) => tracing::error!(%error, "placement step panicked"),
                },
                _ = passes.tick() => {
                    self.room.refresh(self.parts.clock.monotonic()).await;
                    self.pass();
                }
            }
        }
    }

    /// Checks every group that this node leads, and starts the next steps. The steps run independently, so that a slow one does
    /// not delay other groups.
    fn pass(&mut self) {
        self.moves.log(self.parts.clock.monotonic());
        let view = self.parts.view.borrow().clone();
        self.passes_stood_down = if view.own().facts.health.has_network_fault() || self.hand_over.borrow().has_slow_disk
        {
            self.passes_stood_down.saturating_add(1)
        } else {
            0
        };
        let now_ms = self.parts.clock.monotonic_ms();
        if now_ms.saturating_sub(view.own().since_ms) < STARTUP_GRACE_MS {
            return;
        }
        // Without the directory, a group could seem to have too many replicas.
        let Some(directory) = self.parts.directory.borrow().clone() else {
            return;
        };
        let parts = &self.parts;
        let plan = self
            .plans
            .current(&view, &directory, &parts.groups, now_ms, parts.replace_after_ms);
        let at_once = usize::from(parts.groups.count().get() / MOVING_PART).max(MOVING_MIN);
        let led = self.led_groups();
        let mut filling = led.iter().filter(|(_, members, _)| is_filling(members, &view)).count();
        let begun = self.stepping.values();
        let mut hand_overs = begun.filter(|step| matches!(step, Step::TransferLeadership(_))).count();
        for (group, members, state) in led {
            let is_stopping = self.parts.stopping.load(Ordering::SeqCst);
            let must_finish = members.is_half_way() || members.hangs_on(self.parts.node);
            if self.stepping.contains_key(&group.id()) || is_stopping && !must_finish {
                continue;
            }
            let standing = self.standing(&view, &directory, (group.id(), &members), now_ms);
            let mut places = plan.places(group.id(), &members.voters());
            let has_room = !plan.is_uneven() || self.room.adjust(group.id(), &mut places, &members, &view, &standing);
            let seen = GroupPass {
                group: group.id(),
                view: &view,
                members: &members,
                standing: &standing,
                state,
                may_add_learner: has_room && filling < at_once,
                may_hand_over: hand_overs < at_once,
            };
            let (step, mode) = self.next(&seen, places, plan.voters(group.id()));
            match &step {
                Step::Wait => continue,
                // A node that will stop soon has just transferred it.
                Step::TransferLeadership(to) if self.parts.groups.is_departing(*to) => continue,
                Step::AddLearner(_) => filling += 1,
                Step::TransferLeadership(_) => hand_overs += 1,
                Step::SetVoters { .. } | Step::FinishChange | Step::RemoveLearner(_) => {}
            }
            self.begin(group, step, mode, standing);
        }
    }

    /// The next step of a group whose first `voters` of `places` should vote.
    fn next(&self, seen: &GroupPass<'_>, mut places: Vec<NodeId>, voters: usize) -> (Step, TransferMode) {
        let (view, state, me) = (seen.view, seen.state, self.parts.node);
        let is_planned = |planned: &[NodeId]| planned.iter().take(voters).any(|node| *node == me);
        let mode = self.mode(
            view,
            is_planned(&leading_in_time(view, &self.parts.trusted_clock, &places)),
            state,
        );
        // A change that another leader has begun is finished first.
        if seen.members.changing_to.is_some() {
            return (Step::FinishChange, mode);
        }
        if mode != TransferMode::Opportunistic {
            let voters = voters.min(places.len());
            sort_by_fitness(view, &mut places[..voters]);
        }
        let planned = leading_in_time(view, &self.parts.trusted_clock, &places);
        let replicas = replicas(seen.members, seen.standing);
        let is_able = |node: &NodeId| {
            let is_ready = |it: &Replica| it.is_voter && it.is_alive && it.is_caught_up && !it.is_draining;
            let is_here =
                !self.parts.groups.is_departing(*node) && !has_wrong_clock(view, &self.parts.trusted_clock, *node);
            is_here
                && replicas
                    .iter()
                    .any(|replica| replica.node == *node && is_ready(replica))
        };
        let able = planned.iter().take(voters).copied().filter(is_able);
        if let Some(to) = healthier(view, &self.hand_over.borrow(), able) {
            // A stalled node can record no outcome, so it gains nothing by waiting for callbacks.
            if view.own().facts.health == Health::Stalled {
                return (Step::TransferLeadership(to), TransferMode::Forced);
            }
            // A node that stands down cannot serve its groups, so they all move at once.
            if self.passes_stood_down > STAND_DOWN_PASSES || self.passes_stood_down == 0 && seen.may_hand_over {
                let is_forced = mode == TransferMode::Forced || self.has_waited_for_callbacks(state);
                let mode = if is_forced {
                    TransferMode::Forced
                } else {
                    TransferMode::Planned
                };
                return (Step::TransferLeadership(to), mode);
            }
        }
        let first = planned.first().and_then(|first| fitness(view, *first));
        let is_welcome = first.is_some_and(|health| self.may_offer(seen.group, health));
        let situation = Situation {
            me,
            members: &replicas,
            planned: &planned,
            planned_voters: voters,
            replicas: seen.standing.replicas,
            is_joint: false,
            may_transfer_snapshot: seen.may_add_learner,
            may_move_leadership: seen.may_hand_over
                && (mode != TransferMode::Opportunistic
                    || is_welcome && state.passes >= PASSES_LED_MIN && state.transfer_backoff.0 == 0),
        };
        let zones = view.members.iter().map(|(node, member)| (*node, &*member.facts.zone));
        match next_step_across_zones(&situation, &zones.collect()) {
            Step::TransferLeadership(to) if fitness(view, to).is_none() => (Step::Wait, mode),
            step => (step, mode),
        }
    }

    /// Whether a group may move now to its planned leader, which has this health.
    fn may_offer(&self, group: GroupId, health: Health) -> bool {
        let is_its_second = self.parts.clock.monotonic().as_secs() % RETURN_SECS == u64::from(group.0) % RETURN_SECS;
        health.takes_leaderships() || health == Health::Returning && is_its_second
    }

    fn begin(&mut self, group: Group, step: Step, mode: TransferMode, standing: Standing) {
        let (clock, metrics) = (self.parts.clock.clone(), self.parts.groups.metrics().clone());
        self.stepping.insert(group.id(), step.clone());
        self.steps.spawn(async move {
            let began = clock.monotonic();
            let taken = tokio::time::timeout(STEP, take(&group, &step, mode, &standing)).await;
            let result = if matches!(taken, Ok(Ok(()))) { "done" } else { "failed" };
            metrics.moves.observe(result, clock.monotonic().saturating_sub(began));
            (group.id(), step, mode, taken)
        });
    }

    /// What a change of the group's voters is judged by.
    fn standing(
        &self,
        view: &ClusterView,
        directory: &Directory,
        (group, members): (GroupId, &Members),
        now_ms: u64,
    ) -> Standing {
        let of = |holds: &dyn Fn(&Member) -> bool| -> BTreeSet<NodeId> {
            let nodes = view.members.iter().filter(|(_, member)| holds(member));
            nodes.map(|(node, _)| *node).collect()
        };
        // A member that has been silent since this node's start may have a higher setting of replicas.
        let is_unheard = |node: &NodeId| !view.members.contains_key(node);
        let is_early = now_ms.saturating_sub(view.own().since_ms) < self.parts.replace_after_ms;
        let voters = members.voters();
        let of_directory = if group == GroupId::DIRECTORY {
            DIRECTORY_REPLICAS_MIN
        } else {
            0
        };
        let at_least = if directory.replicas.is_none() && is_early && members.members.keys().any(is_unheard) {
            u8::try_from(voters.len()).unwrap_or(u8::MAX)
        } else {
            0
        };
        Standing {
            alive: of(&|member| member.is_alive),
            draining: &of(&|member| member.facts.draining) | &directory.removed_nodes.iter().copied().collect(),
            replicas: wanted_replicas(view, directory).max(at_least).max(of_directory),
        }
    }

    /// How urgently this node must give up a leadership that should be on another node.
    fn mode(&self, view: &ClusterView, is_planned: bool, state: Led) -> TransferMode {
        let own = &view.own().facts;
        let must_go = own.draining || !is_planned;
        // A leader that is only in the wrong place may stay while there are always callbacks in flight: an uneven plan is better
        // than repeated callbacks.
        if is_clock_off(own.clock_offset_ms) || own.draining && self.has_waited_for_callbacks(state) {
            TransferMode::Forced
        } else if must_go {
            TransferMode::Planned
        } else {
            TransferMode::Opportunistic
        }
    }

    /// Whether transfers have failed for as long as a callback may take.
    fn has_waited_for_callbacks(&self, state: Led) -> bool {
        DRAIN_TIMEOUT * state.tries >= (self.parts.callback + DRAIN_TIMEOUT).min(DRAIN_WAIT_MAX)
    }

    fn taken(&mut self, (group, step, mode, taken): Taken) {
        self.stepping.remove(&group);
        let now = self.parts.clock.monotonic();
        match taken {
            Ok(Ok(())) => return self.moves.took(now, group, &step, None),
            // This may fail every few seconds while a target hangs.
            Ok(Err(error)) if mode == TransferMode::Planned => {
                tracing::debug!(group = group.0, ?mode, %error, "leadership transfer postponed");
            }
            Ok(Err(error)) => self.moves.took(now, group, &step, Some(&error.to_string())),
            Err(_) => self.moves.took(now, group, &step, Some("timed out")),
        }
        if let (Step::TransferLeadership(_), Some(state)) = (&step, self.led.get_mut(&group)) {
            let last = (state.transfer_backoff.1 * 2).clamp(BACKOFF_PASSES.0, BACKOFF_PASSES.1);
            state.transfer_backoff = (last, last);
            // An opportunistic transfer does not wait for callbacks, so its failure tells nothing about their duration.
            state.tries += u32::from(mode != TransferMode::Opportunistic);
        }
    }

    /// The groups that this node leads, with their members and states.
    fn led_groups(&mut self) -> Vec<(Group, Members, Led)> {
        let mut led = Vec::new();
        let mut seen = BTreeMap::new();
        for group in self.parts.groups.iter() {
            let Some(leadership) = group.authority() else {
                continue;
            };
            let state = match self.led.get(&group.id()) {
                Some(before) if before.leadership == leadership => Led {
                    passes: before.passes + 1,
                    transfer_backoff: (before.transfer_backoff.0.saturating_sub(1), before.transfer_backoff.1),
                    ..*before
                },
                _ => Led {
                    leadership,
                    passes: 0,
                    transfer_backoff: (0, 0),
                    tries: 0,
                },
            };
            seen.insert(group.id(), state);
            let members = group.members();
            led.push((group, members, state));
        }
        self.led = seen;
        led
    }
}

fn is_clock_off(offset_ms: i64) -> bool {
    offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX
}

fn has_wrong_clock(view: &ClusterView, trusted_clock: &TrustedClock, node: NodeId) -> bool {
    let member = view.members.get(&node);
    trusted_clock.is_wrong(node) || member.is_some_and(|member| is_clock_off(member.facts.clock_offset_ms))
}

/// The planned nodes. Those with a correct clock come first, so that one of them leads.
fn leading_in_time(view: &ClusterView, trusted_clock: &TrustedClock, planned: &[NodeId]) -> Vec<NodeId> {
    let mut planned = planned.to_vec();
    planned.sort_by_key(|node| has_wrong_clock(view, trusted_clock, *node));
    planned
}

/// Whether a learner is still catching up. A dead one does not: it may never come back, and must not keep others from being added.
fn is_filling(members: &Members, view: &ClusterView) -> bool {
    let is_alive = |node: &NodeId| view.members.get(node).is_some_and(|member| member.is_alive);
    let mut members = members.members.iter();
    members.any(|(node, member)| !member.is_voter && !member.is_caught_up() && is_alive(node))
}

fn replicas(members: &Members, standing: &Standing) -> Vec<Replica> {
    let members = members.members.iter();
    members
        .map(|(node, member)| Replica {
            node: *node,
            is_voter: member.is_voter,
            is_caught_up: member.is_caught_up(),
            is_alive: standing.alive.contains(node),
            is_draining: standing.draining.contains(node),
        })
        .collect()
}

async fn take(group: &Group, step: &Step, mode: TransferMode, standing: &Standing) -> Result<(), ChangeError> {
    if matches!(step, Step::SetVoters { .. } | Step::RemoveLearner(_)) {
        group.probe_members(standing).await?;
    }
    match step {
        Step::Wait => Ok(()),
        Step::AddLearner(node) => group.add_learner(*node).await,
        Step::SetVoters { voters, .. } => group.set_voters(voters.clone(), standing).await,
        Step::FinishChange => group.finish_change().await,
        Step::RemoveLearner(node) => group.remove_learners([*node].into()).await,
        Step::TransferLeadership(node) => group.transfer_leadership(*node, PAUSE_MAX, mode).await,
    }
}
