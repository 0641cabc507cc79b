//! The named scenarios, one file each. `swarm` draws its own faults from the seed.
//!
//! A scenario must check that its fault has really happened (`Stage::demand`). Otherwise it could pass without a test.

use crate::options::Options;
use crate::world::Scenario;

/// A scenario and its options.
pub struct Entry {
    /// The name, which is also the name of the file.
    pub name: &'static str,
    /// What it tests, in one sentence.
    pub about: &'static str,
    /// The options of the simulation for a seed.
    pub options: fn(u64) -> Options,
    /// The scenario itself.
    pub play: Scenario,
}

/// Declares the module and the entry of each scenario.
macro_rules! scenarios {
    ($($name:ident($options:expr): $about:literal;)*) => {
        $(mod $name;)*

        /// Every scenario.
        pub const ALL: &[Entry] = &[$(Entry {
            name: stringify!($name),
            about: $about,
            options: $options,
            play: |stage| Box::pin($name::play(stage)),
        }),*];
    };
}

scenarios! {
    smoke(three): "three nodes, a few tasks of each kind, no fault";
    swarm(swarm::options): "cluster, load and faults are drawn from the seed";
    leader_crash_between_commit_and_post(three): "a leader crashes before its request, and before the answer";
    delete_races_a_fire_on_a_partitioned_old_leader(three): "deleted by the majority while the old leader may still fire";
    delete_while_callbacks_connect(three): "tasks are deleted and updated while their targets take seconds to accept";
    update_races_a_fire_on_a_partitioned_old_leader(three): "updated by the majority while the old leader may still fire";
    concurrent_updates_of_one_revision(three): "several clients replace the same revision";
    at_most_once_under_every_fault(three): "no target gets a fire twice, whatever happens to its leader";
    growth_with_node_crashes(five): "one node becomes five under load, while some are killed";
    drain_during_load(|seed| Options::without_faults(seed, 4)): "a node is drained without an effect on clients";
    drain_just_after_a_crash(three): "a node is drained before anybody knows that another one is dead";
    snapshot_to_a_lagging_node_during_partition(three): "a node that missed much catches up over one link that fails";
    low_water_marks_after_a_pause(low_water_marks_after_a_pause::options):
        "a node receives missed entries while it raises its low-water marks";
    power_cut_of_all_nodes(three): "all nodes lose their power at once, three times";
    torn_writes_on_one_node(three): "one node's power is cut in the middle of a write, again and again";
    clock_jump_on_one_node(three): "one wall clock jumps, by seconds, hours and days";
    disk_full_during_group_commit(three): "the disk of one node is full, then of two";
    forged_and_replayed_gossip(three): "garbage, forged, replayed and outdated datagrams on the gossip port";
    many_tasks_due_at_once(many_tasks_due_at_once::options): "thousands of tasks in one second";
    persistent_runs_recover(three): "a long outage of a target ends, while leaders crash and some runs always fail";
    target_outage_with_retries(three): "targets that come back in time, and one that does not";
    stop_with_callbacks_in_flight(three): "nodes are stopped while their callbacks take seconds: no outcome is lost";
    rolling_restart(three): "every node is restarted in order under load: no fire is late or repeated";
    one_node_down_during_restarts(one_node_down_during_restarts::options): "one node is down while the others are restarted";
    grow_and_shrink(three): "one node becomes two and three, and one again by draining, under load";
    five_replicas(five): "five replicas are configured for two, four and five nodes";
    replica_count_changed_by_restarts(five): "three replicas become five and three again, by restarts with another setting";
    transfer_over_slow_links(transfer_over_slow_links::options): "leadership is transferred while the links to the old leader are slow";
    transfer_while_callbacks_connect(transfer_while_callbacks_connect::options):
        "the next leader deletes tasks while the old one connects to their targets";
    replica_returns_to_the_founder(replica_returns_to_the_founder::options):
        "a founder gets replicas back, and is cut off before it has their logs";
    two_nodes(|seed| Options::without_faults(seed, 2)): "a voter and a learner: either is lost";
    disk_lost_on_one_node(disk_lost_on_one_node::options): "a node loses its disk and comes back as a new one";
    machines_replaced_in_turn(|seed| machines_replaced_in_turn::options(seed, 3)):
        "each of three machines is replaced by an empty one, as fast as readiness allows";
    five_machines_replaced_in_turn(|seed| machines_replaced_in_turn::options(seed, 5)): "the same with five machines";
    learner_lost_for_good(learner_lost_for_good::options): "a node never comes back, and another one is replaced after it";
    one_hung_target(three): "a hung target delays no other";
    many_hung_targets(many_hung_targets::options):
        "hung targets have more due tasks than memory and connections allow, and delay no other";
    hung_targets_at_the_in_flight_limit(hung_targets_at_the_in_flight_limit::options):
        "hung targets have more due tasks than may be in flight, and delay no other";
    one_team_takes_all_it_can(one_team_takes_all_it_can::options):
        "one namespace uses up its share of everything, and another one's fires and calls are in time";
    one_team_takes_all_permits(one_team_takes_all_permits::options):
        "one namespace has more hanging flows than a node has permits, and another one's fires are in time";
    quota_for_callbacks(three): "a namespace keeps to its rate of attempts and its callbacks in flight, and loses no fire";
    some_requests_hang(three): "a target hangs for some of its tasks, and its other tasks fire in time";
    all_clocks_jump_together(three): "every wall clock jumps at once, by seconds and hours, and back";
    leader_change_while_idle(three): "the leader of an idle cluster changes long before a task is due";
    callbacks_of_an_earlier_leadership(callbacks_of_an_earlier_leadership::options):
        "callbacks end after their leader has lost its leadership and got it back";
    data_restored_from_backup(three): "a data directory is restored from a backup: its node must refuse it";
    power_cut_during_snapshot_install(three): "a node loses power while it installs a snapshot";
    power_cut_of_a_voter(one_group): "a vote that was not synced must not count";
    majority_lost(three): "a node without a majority reports it, and is ready again later";
    slow_disks_of_a_majority(one_group): "a sync takes more than a second on two of three nodes";
    asymmetric_partitions(asymmetric_partitions::options): "links that work in one direction only, and rings";
    repeated_write_after_a_lost_answer(three): "a write that is sent again does not undo the one after it";
    unknown_write_is_not_contradicted(three): "a create of unknown outcome that takes effect is not refused";
    flow_limits_through_crashes(three): "a rate and a number of callbacks at a time are kept while every node crashes once";
    rate_through_a_failover(rate_through_a_failover::options): "a rate is neither exceeded nor missed while every node is killed once";
    leader_with_a_hung_disk(one_group): "a leader whose disk hangs lets another node lead";
    store_stalls(three): "a node whose store stalls gives its leaderships away, and gets none back";
    store_loses_rows(store_loses_rows::options): "a follower and a leader lose rows without an error, and are repaired";
    power_cuts_during_changes_of_members(five): "nodes lose their power just after a change of members was committed";
    tokens_on_a_node_that_is_cut_off(three): "a node that is cut off does not accept a revoked token for ever";
    creates_during_a_one_way_partition(three): "a leader that receives nothing takes creates, and the next leader commits them";
    runs_without_faults(three): "long jobs, alerts, racing deletes, revivals and restarts, no fault";
    jobs_through_crashes(three): "long jobs run and failures are alerted while every node crashes";
    periods_through_crashes(three): "each day is cleared once, and the month after them, through crashes and an import or a restore";
    fixed_delays_through_crashes(three): "tasks with a fixed delay are edited and paused while every node crashes";
    calendar_changes_through_crashes(three): "runs move with a calendar while every node crashes";
    prepared_runs_are_changed(prepared_runs_are_changed::options):
        "tasks that were read in advance are deleted, updated and paused, also by another leader";
    batches_lose_runs_while_they_connect(three): "runs leave a batch that is connecting, and the rest is delivered";
    faults_in_a_burst(faults_in_a_burst::options): "a crash repeats no more than the bound of held outcomes, and a stop nothing";
    limited_flows_are_punctual(three): "flows below their limits are on time, although their ledgers are far away";
    busy_receiver(|seed| Options { groups: 10, ..five(seed) }): "five nodes share three slots through a crash, and no run uses up an attempt";
    busy_run_beside_many_flows(busy_run_beside_many_flows::options):
        "one run is always refused, a neighbour has a burst in many flows, and the other runs are in time";
    oldest_runs_go_first(three): "the slots of a limited flow go to the node with the oldest runs";
    missed_runs_follow_each_other(|seed| Options::without_faults(seed, 1)): "a task makes up for 30 due times without a pause";
    deletes_race_through_failovers(three): "the next leader deletes tasks that the old one may have fired";
    zone_lost(zone_lost::options): "a cluster grows to 4 to 9 nodes in unequal zones, loses each zone in turn, and drains a node";
    restarts_without_fragments(restarts_without_fragments::options):
        "9 nodes, or 30 with every tenth seed, stay ready through two rolling restarts at an MTU of 1,280";
    gossip_blocked(five): "no datagram arrives, and every node still finds every leader";
    slow_disk(sixteen_groups): "a node with a slow disk stands down until the repair, but not for one long sync";
    two_slow_disks(two_slow_disks::options): "two slow nodes of three or five hand over their groups, and never to each other";
    all_disks_slow(sixteen_groups): "equally slow disks are reported, and move no leader";
    idle_disk_hangs(sixteen_groups): "a node whose disk hangs stands down before the first write";
    two_nodes_blocked(sixteen_groups): "a node that cannot reach a receiver hands nothing to another blocked node";
    starved_node(three): "a lack of CPU time is not blamed on the network or the disk";
    slow_link(three): "a link with a long delay is reported as slow, not as blocked";
    egress_blocked(sixteen_groups): "a node that cannot reach a receiver stands down, but no second one, and none for an outage";
    lossy_node(sixteen_groups): "a node that loses packets does not keep getting its leaderships back";
}

fn three(seed: u64) -> Options {
    Options::without_faults(seed, 3)
}

/// Three nodes and one group, so that there is only one leader.
fn one_group(seed: u64) -> Options {
    Options {
        groups: 1,
        ..three(seed)
    }
}

/// Three nodes, each of which leads several groups.
fn sixteen_groups(seed: u64) -> Options {
    Options {
        groups: 16,
        ..three(seed)
    }
}

fn five(seed: u64) -> Options {
    Options::without_faults(seed, 5)
}

/// The scenario with this name.
pub fn find(name: &str) -> Option<&'static Entry> {
    ALL.iter().find(|entry| entry.name == name)
}
