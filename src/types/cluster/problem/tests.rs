//! Tests of the wording of problems, and of their way to a client.

use serde_json::json;

use super::*;
use crate::cluster::ClusterStatus;
use crate::health::HealthFinding;
use crate::language::Language;

fn degraded() -> ClusterProblem {
    ClusterProblem::TooFewReplicas {
        fewest: 2,
        wanted: 3,
        affected: AffectedGroups::Part { count: 5, total: 64 },
        nodes_needed: 1,
        stopped: vec!["f5f10f16".into()],
    }
}

#[test]
fn each_translation_has_the_placeholders_of_its_text() {
    assert_eq!(text::CATALOG.first_mismatch(), None);
}

#[test]
fn a_problem_is_worded_with_its_values_in_each_language() {
    assert_eq!(
        degraded().to_string(),
        "Degraded: 2 of 3 replicas in 5 of 64 groups. Restart node f5f10f16"
    );
    assert_eq!(
        degraded().text(Language::Chinese),
        "已降级：64 个组中有 5 个只有 2 个副本（应有 3 个）。请重启节点 f5f10f16。"
    );
}

#[test]
fn punctuation_in_a_value_is_not_translated() {
    let problem = ClusterProblem::BackupFailing {
        detail: "s3: denied. Add a node".into(),
    };
    assert_eq!(
        problem.text(Language::Chinese),
        "持续备份出现问题：s3: denied. Add a node。"
    );
}

#[test]
fn typed_and_untyped_problems_reach_a_client_in_order() {
    let mut sent = ClusterStatus {
        problems: vec!["untyped".into()],
        ..ClusterStatus::default()
    };
    sent.push_problem(degraded());

    let received: ClusterStatus = serde_json::from_value(json!(sent)).expect("valid");
    let untyped = ClusterProblem::Other {
        message: "untyped".into(),
    };
    assert_eq!(received.problems(), [untyped, degraded()]);
}

#[test]
fn a_status_of_a_later_release_keeps_its_messages() {
    let mut sent = json!(ClusterStatus::default());
    sent["problems"] = json!(["Flooded"]);
    sent["problem_details"] = json!([{"code": "flooded"}]);

    let received: ClusterStatus = serde_json::from_value(sent).expect("valid");
    assert_eq!(received.problems()[0].text(Language::Chinese), "Flooded");
}

#[test]
fn a_finding_of_a_later_release_keeps_its_message() {
    let sent = json!({"kind": "cluster", "severity": "warning", "message": "Flooded", "problem": {"code": "flooded"}});
    let received: HealthFinding = serde_json::from_value(sent).expect("valid");
    assert_eq!(received.text(Language::Chinese), "Flooded");
}
