//! Tests that no zone gets a majority of a group's voters while the group moves to other nodes.

use proptest::prelude::*;

use super::*;

/// The zone of a test node. Nodes 0 to 11 are spread evenly over four zones.
fn zone(node: NodeId) -> &'static str {
    ["a", "b", "c", "d"][usize::try_from(node % 4).expect("small")]
}

fn safe_voters() -> impl Strategy<Value = Vec<NodeId>> {
    (Just((0..12).collect::<Vec<_>>()).prop_shuffle(), 1..=2_usize).prop_map(|(nodes, minority)| {
        let mut voters = Vec::new();
        for node in nodes {
            if voters.iter().filter(|other| zone(**other) == zone(node)).count() < minority {
                voters.push(node);
            }
        }
        voters.truncate(2 * minority + 1);
        voters
    })
}

mod long {
    use super::*;

    proptest! {
        #[test]
        fn a_group_reaches_its_plan_without_a_majority_in_any_zone(start in safe_voters(), planned in safe_voters()) {
            let zones = (0..12).map(|node| (node, zone(node))).collect();
            let (mut me, mut voters, mut learners) = (start[0], BTreeSet::from_iter(start), BTreeSet::new());
            for _ in 0..40 {
                let replica = |node: &NodeId| Replica {
                    node: *node,
                    is_voter: voters.contains(node),
                    is_caught_up: true,
                    is_alive: true,
                    is_draining: false,
                };
                let members: Vec<_> = voters.union(&learners).map(replica).collect();
                let situation = Situation {
                    me,
                    members: &members,
                    planned: &planned,
                    planned_voters: planned.len(),
                    replicas: u8::try_from(planned.len()).expect("small"),
                    is_joint: false,
                    may_transfer_snapshot: true,
                    may_move_leadership: true,
                };
                match next_step_across_zones(&situation, &zones) {
                    Step::AddLearner(node) => _ = learners.insert(node),
                    Step::RemoveLearner(node) => _ = learners.remove(&node),
                    Step::SetVoters { voters: next, keep_learners } => (voters, learners) = (next, keep_learners),
                    Step::TransferLeadership(node) => me = node,
                    Step::FinishChange | Step::Wait => break,
                }
                for node in &voters {
                    let together = voters.iter().filter(|other| zone(**other) == zone(*node)).count();
                    prop_assert!(2 * together < voters.len(), "{voters:?}");
                }
            }
            prop_assert_eq!(voters, BTreeSet::from_iter(planned));
        }
    }
}
