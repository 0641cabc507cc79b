//! Verifies the replicas of the cluster, as an operator does.

use std::time::Duration;

use hyper::Method;
use serde_json::Value;

use crate::stage::Stage;

/// The number of the client that asks.
const VERIFIER: usize = 151;
/// Most requests for one verification, and most verifications until a repair has ended.
const POLLS_MAX: usize = 100;
const RUNS_MAX: usize = 12;

impl Stage {
    /// The results of one verification. `None` if the node does not answer, or it does not end.
    pub async fn verify(&self, through: usize) -> Option<Value> {
        let (mut client, mut path) = (self.client(VERIFIER, through), "/v1/cluster/verify".to_owned());
        for _ in 0..POLLS_MAX {
            let asked = client.send(Method::POST, &path, String::new());
            let found = tokio::time::timeout(Duration::from_secs(4), asked).await.ok()??;
            if found["pending"] == 0 {
                return Some(found);
            }
            path = format!("/v1/cluster/verify?run={}", found["run"].as_str()?);
            self.sleep_ms(500).await;
        }
        None
    }

    /// A node whose disk was lost stays a member for some minutes. Its groups may lack a comparison, and nothing else.
    fn is_intact(&self, found: &Value) -> bool {
        let ids: Vec<String> = (self.nodes().iter())
            .filter_map(|node| Some(format!("{:016x}", node.node_id?)))
            .collect();
        let findings = found["findings"].as_array().map_or(&[][..], Vec::as_slice);
        let is_gone = |finding: &Value| ids.iter().all(|id| finding["node"] != **id);
        let is_excused = |finding: &Value| {
            finding["result"] == "unknown"
                && findings
                    .iter()
                    .any(|other| other["group"] == finding["group"] && is_gone(other))
        };
        found["unverified"] == Value::Array(Vec::new()) && findings.iter().all(is_excused)
    }

    /// Checks that all replicas are intact or become so, and that no intact one was ever taken for damaged.
    pub async fn demand_intact(&self) {
        let is_intact = |found: &Value| self.is_intact(found);
        let mut found = None;
        for _ in 0..RUNS_MAX {
            let through = self.nodes().iter().position(|node| node.is_running && node.is_ready);
            found = self.verify(through.unwrap_or(0)).await;
            if found.as_ref().is_some_and(is_intact) {
                break;
            }
            self.sleep_ms(3_000).await;
        }
        self.demand(
            found.as_ref().is_some_and(is_intact),
            &format!("every replica is intact: {found:?}"),
        );
        for (node, disk) in self.disks.iter().enumerate() {
            let damage = disk.damage();
            self.demand(
                damage.is_real || !damage.was_found,
                &format!("node {node} was not taken for damaged"),
            );
            if damage.was_found {
                self.reach("a damaged replica was repaired");
            }
        }
    }
}
