//! The stored form of a trouble. The encoding is frozen, so later facts are packed into its set of causes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::incidents::trouble::{Stage, Trouble};

const ROOM_PREFIX: &str = "=room ";
const TARGET_PREFIX: &str = "=target ";
const ONLY_FOR_OPERATOR: &str = "=cluster";

#[derive(Serialize, Deserialize)]
struct StoredTrouble {
    subject: Subject,
    label: String,
    last_event: String,
    began_ms: u64,
    last_failure_ms: u64,
    quiet_since_ms: Option<u64>,
    settle_ms: u64,
    stage: Stage,
    notice_due_ms: Option<u64>,
    has_unreported_events: bool,
    reported_severity: u64,
    causes_and_facts: BTreeSet<String>,
    members: BTreeMap<String, String>,
    severity: u64,
    failing_since_ms: Option<u64>,
}

impl Serialize for Trouble {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredTrouble::from(self.clone()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Trouble {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredTrouble::deserialize(deserializer).map(Self::from)
    }
}

impl From<Trouble> for StoredTrouble {
    fn from(trouble: Trouble) -> Self {
        let mut causes_and_facts = trouble.causes;
        causes_and_facts.extend(trouble.room.map(|room| format!("{ROOM_PREFIX}{room}")));
        causes_and_facts.extend(trouble.last_target.map(|target| format!("{TARGET_PREFIX}{target}")));
        if trouble.is_only_for_operator {
            causes_and_facts.insert(ONLY_FOR_OPERATOR.to_owned());
        }

        Self {
            subject: trouble.subject,
            label: trouble.label,
            last_event: trouble.last_event,
            began_ms: trouble.began_ms,
            last_failure_ms: trouble.last_failure_ms,
            quiet_since_ms: trouble.quiet_since_ms,
            settle_ms: trouble.settle_ms,
            stage: trouble.stage,
            notice_due_ms: trouble.notice_due_ms,
            has_unreported_events: trouble.has_unreported_events,
            reported_severity: trouble.reported_severity,
            causes_and_facts,
            members: trouble.members,
            severity: trouble.severity,
            failing_since_ms: trouble.failing_since_ms,
        }
    }
}

impl From<StoredTrouble> for Trouble {
    fn from(stored: StoredTrouble) -> Self {
        let mut causes = stored.causes_and_facts;

        Self {
            room: take_fact(&mut causes, ROOM_PREFIX),
            last_target: take_fact(&mut causes, TARGET_PREFIX),
            is_only_for_operator: causes.remove(ONLY_FOR_OPERATOR),
            subject: stored.subject,
            label: stored.label,
            last_event: stored.last_event,
            began_ms: stored.began_ms,
            last_failure_ms: stored.last_failure_ms,
            quiet_since_ms: stored.quiet_since_ms,
            settle_ms: stored.settle_ms,
            stage: stored.stage,
            notice_due_ms: stored.notice_due_ms,
            has_unreported_events: stored.has_unreported_events,
            reported_severity: stored.reported_severity,
            causes,
            members: stored.members,
            severity: stored.severity,
            failing_since_ms: stored.failing_since_ms,
        }
    }
}

/// Removes the entry that begins with `prefix`, and returns the rest of its text.
fn take_fact(causes: &mut BTreeSet<String>, prefix: &str) -> Option<String> {
    let entry = causes.extract_if(.., |cause| cause.starts_with(prefix)).next()?;
    Some(entry[prefix.len()..].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_facts_of_a_trouble_are_stored_as_causes() {
        let plain = Trouble {
            causes: ["http_503".to_owned()].into(),
            ..Trouble::new(Subject::Others, 1)
        };
        let with_facts = Trouble {
            room: Some("ab".to_owned()),
            last_target: Some("http://shop".to_owned()),
            is_only_for_operator: true,
            ..plain.clone()
        };
        let packed = Trouble {
            causes: ["=cluster", "=room ab", "=target http://shop", "http_503"]
                .map(str::to_owned)
                .into(),
            ..plain
        };

        let bytes = postcard::to_vec(&packed).expect("it encodes");
        assert_eq!(postcard::to_vec(&with_facts).expect("it encodes"), bytes);
        assert_eq!(postcard::from_bytes::<Trouble>(&bytes).ok(), Some(with_facts));
    }
}
