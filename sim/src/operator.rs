//! An operator who changes the directory during the faults of the swarm: limits of flows, quotas of namespaces, and tokens. A rate
//! and a quota hold for the tasks of the load. Afterwards every node must know the last change that was acknowledged.

use std::collections::BTreeMap;

use hyper::Method;
use serde_json::{Value, json};

use crate::dice::Dice;
use crate::stage::{Client, Stage};

/// Number of the operator's client.
const NUMBER: usize = 70;
/// The time in which every node learns of a change.
const KNOWN_MS: u64 = 5_000;
/// What is changed, and where an answer has the number that was set.
const LIMITS: [(&str, &str, &str); 5] = [
    ("/v1/flows/http%3A%2F%2Fok.test", "rate", "/rate"),
    (
        "/v1/namespaces/default",
        "creates_per_second",
        "/quota/creates_per_second",
    ),
    ("/v1/flows/spare", "concurrency", "/concurrency"),
    ("/v1/namespaces/spare", "pending", "/quota/pending"),
    (
        "/v1/namespaces/other",
        "creates_per_second",
        "/quota/creates_per_second",
    ),
];

/// The operator, and what the directory may contain after its changes.
pub struct Operator {
    stage: Stage,
    client: Client,
    dice: Dice,
    changes: u64,
    /// For each of [`LIMITS`]: the last number that was acknowledged.
    set: BTreeMap<usize, Value>,
    /// For each of [`LIMITS`]: numbers of unknown outcome. Their requests may still be on the way when a later one is answered.
    unknown: BTreeMap<usize, Vec<Value>>,
    /// Tokens, and whether each was revoked. `None`: unknown.
    tokens: Vec<(String, Option<bool>)>,
}

impl Operator {
    /// An operator who makes up to `changes_max` changes.
    pub fn new(stage: &Stage, changes_max: u64) -> Self {
        let mut dice = stage.dice("operator");
        Self {
            stage: stage.clone(),
            client: stage.client(NUMBER, 0),
            changes: dice.within(0..changes_max + 1),
            dice,
            set: BTreeMap::new(),
            unknown: BTreeMap::new(),
            tokens: Vec::new(),
        }
    }

    /// Makes the changes, each through any node.
    pub async fn work(&mut self) {
        for change in 0..self.changes {
            self.stage.sleep_ms(self.dice.within(0..6_000)).await;
            self.client.turn_to(self.dice.index(self.stage.options.nodes));
            if self.dice.chance(300) {
                self.make_token(change).await;
            } else {
                self.set_limit(change + 1).await;
            }
        }
    }

    async fn set_limit(&mut self, number: u64) {
        let which = self.dice.index(LIMITS.len());
        let (path, field, shown_at) = LIMITS[which];
        // The rate makes fires wait for their turns, but not for so long that they count as lost.
        let number = if field == "rate" {
            json!(format!("{}/s", 100 + number))
        } else {
            json!(number)
        };
        let answer = self
            .client
            .ask_for(Method::PUT, path, json!({ field: number }).to_string())
            .await;
        if answer.is_some_and(|answer| answer.pointer(shown_at).is_some()) {
            self.set.insert(which, number);
        } else {
            self.unknown.entry(which).or_default().push(number);
        }
    }

    /// Makes a token. Half of them are revoked immediately.
    async fn make_token(&mut self, change: u64) {
        let name = format!("token-{change}");
        let body = json!({ "name": name, "scope": "read" }).to_string();
        let made = self
            .client
            .ask_for(Method::POST, "/v1/tokens", body)
            .await
            .unwrap_or_default();
        let Some(token) = made["token"].as_str() else { return };
        let mut is_revoked = Some(false);
        if self.dice.chance(500) {
            let path = format!("/v1/tokens/{name}");
            let answer = self.client.ask_for(Method::DELETE, &path, String::new()).await;
            is_revoked = answer.filter(|answer| answer["code"].is_null()).map(|_| true);
        }
        self.tokens.push((token.to_owned(), is_revoked));
    }

    /// Compares what every node knows with the changes. The cluster must be healed.
    pub async fn check(&mut self) {
        self.stage.sleep_ms(KNOWN_MS).await;
        // Its old connection may lead to a node that has lost its power since.
        self.client.hang_up();
        if !self.set.is_empty() {
            self.stage.reach("the directory was changed during faults");
        }
        for node in 0..self.stage.options.nodes {
            self.client.turn_to(node);
            for (which, (path, _, shown_at)) in LIMITS.into_iter().enumerate() {
                let shown = self
                    .client
                    .ask_for(Method::GET, path, String::new())
                    .await
                    .unwrap_or_default();
                let number = shown.pointer(shown_at).filter(|number| !number.is_null());
                let (set, unknown) = (self.set.get(&which), self.unknown.get(&which));
                let may_be =
                    number == set || number.is_some_and(|number| unknown.is_some_and(|all| all.contains(number)));
                let what = format!("node {node} shows {path} as it was set: {shown}, not {set:?} or {unknown:?}");
                self.stage.demand(may_be, &what);
            }
            for (token, is_revoked) in &self.tokens {
                let Some(is_revoked) = is_revoked else { continue };
                self.client.token = Some(token.clone());
                let answer = self
                    .client
                    .ask_for(Method::GET, "/v1/whoami", String::new())
                    .await
                    .unwrap_or_default();
                let is_refused = answer["code"] == "unauthorised";
                let what = format!("node {node} knows whether a token was revoked ({is_revoked}): {answer}");
                self.stage.demand(is_refused == *is_revoked && !answer.is_null(), &what);
            }
            self.client.token = None;
        }
    }
}
