//! Tests the facts about a cluster that release 6b0957a has stored as marks of its directory, and the options that it
//! has stored among the labels of alert rules.
//!
//! The cluster was restored from a backup, has a failing continuous backup and a revoked token, and is frozen. The
//! archive also has a rehearsal, which only `rows.rs` and `digests.rs` read.

use super::fixture::{Fixture, answer, text_of};
use super::usage::assert_kept;
use crate::harness::eventually;
use crate::harness::node::Node;

for_each_release! {
    [of_6b0957a]
    the_cluster_has_the_same_problems: "marks",
    the_rules_and_flows_are_the_same: "marks",
    the_revoked_token_is_refused: "marks",
}

async fn start(fixture: &Fixture) -> Vec<Node> {
    fixture.unpack("marks");
    fixture.start().await
}

async fn the_cluster_has_the_same_problems(fixture: Fixture) {
    let nodes = start(&fixture).await;

    for word in ["frozen", "the bucket is full"] {
        eventually(&format!("a problem says: {word}"), async || {
            let cluster = answer(&mut nodes[0].client(), "/v1/cluster").await;
            cluster[1]["problems"].to_string().contains(word).then_some(())
        })
        .await;
    }
}

/// No mark may show as a flow, and no option as a label.
async fn the_rules_and_flows_are_the_same(fixture: Fixture) {
    let nodes = start(&fixture).await;

    for (path, saved) in fixture.saved["answers"].as_object().expect("responses by path") {
        let found = answer(&mut nodes[0].client(), path).await;
        assert_kept(path, saved, &found);
        assert!(!found.to_string().contains(r#""="#), "{path}: {found}");
    }
}

async fn the_revoked_token_is_refused(fixture: Fixture) {
    let nodes = start(&fixture).await;

    for (name, status) in [("team", 200), ("revoked", 401)] {
        let mut client = nodes[0].client().with_token(text_of(&fixture.saved["tokens"][name]));
        assert_eq!(answer(&mut client, "/v1/whoami").await[0], status, "{name}");
    }
}
