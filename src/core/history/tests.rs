//! Checks which operations turn which rules on, and the bytes of their markers.

use super::batch::is_stored;
use super::*;
use crate::apply::testing::MemoryGroup;
use crate::op::decode;
use crate::op::runs::RunsOp;

fn rules_after(ops: &[Op<'_>]) -> Vec<ApplyRule> {
    let mut group = MemoryGroup::default();
    group.apply_all(ops);

    let mut rules = ApplyRule::ALL.to_vec();
    rules.retain(|rule| is_stored(*rule, &group) == Ok(true));
    rules
}

#[test]
fn the_first_entry_of_a_leader_turns_on_every_rule_that_the_previous_release_has() {
    let entry = crate::op::join([first_entry_of_leader(GroupId(0), 1)].iter());

    assert_eq!(rules_after(&decode(&entry).expect("valid")), ApplyRule::ALL[..5]);
}

#[test]
fn one_operation_turns_on_every_rule() {
    assert_eq!(rules_after(&[begin_current_rules()]), ApplyRule::ALL);
}

#[test]
fn the_leader_of_the_directory_only_claims_its_leadership() {
    assert_eq!(first_entry_of_leader(GroupId::DIRECTORY, 1).count(), 1);
}

#[test]
fn an_operation_turns_on_no_rule_of_a_later_release() {
    let start_tracking = Op::Tracking(Box::new(TrackingOp::Start));

    assert_eq!(rules_after(&[Op::Lead { node: 1 }]), []);
    assert_eq!(rules_after(&[Op::Runs(RunsOp::Start)]), [ApplyRule::ListRuns]);
    assert_eq!(
        rules_after(&[start_tracking]),
        [ApplyRule::ListRuns, ApplyRule::TrackRuns]
    );
}

#[test]
fn the_markers_are_frozen() {
    let markers = ApplyRule::ALL.map(|rule| {
        let key = rule.marker_key(TaskKey([0; 16]));
        (key.kind as u8, key.order, rule.marker_value())
    });

    let expected = [
        (0, vec![], vec![1]),
        (12, vec![], vec![1, 0, 0]),
        (20, vec![], vec![1]),
        (12, b"causes".to_vec(), vec![1]),
        (12, b"work".to_vec(), vec![1]),
        (12, b"five".to_vec(), vec![1]),
    ];
    assert_eq!(markers, expected);
}
