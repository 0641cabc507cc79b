//! The stored form of an alert rule. The encoding is frozen, so later options are packed into earlier fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::features::alerts::rule::{Conditions, Rule};

// These options are stored among the labels, under names that no task's label can have.
const CLUSTER: &str = "=cluster";
const INCIDENTS: &str = "=incidents";
const OF_TEAM: &str = "=team";

#[derive(Serialize, Deserialize)]
struct StoredRule {
    labels_and_options: BTreeMap<String, String>,
    tasks: Vec<String>,
    channels: Vec<String>,
    when: Conditions,
    digest_ms: u64,
    created_ms: u64,
    revision: u64,
}

impl Serialize for Rule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredRule::from(self.clone()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Rule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredRule::deserialize(deserializer).map(Self::from)
    }
}

impl From<Rule> for StoredRule {
    fn from(rule: Rule) -> Self {
        let options = [
            (CLUSTER, rule.cluster),
            (INCIDENTS, rule.incidents),
            (OF_TEAM, rule.is_of_team.then_some(true)),
        ];

        let mut labels_and_options = rule.labels;
        for (name, value) in options {
            if let Some(value) = value {
                labels_and_options.insert(name.to_owned(), value.to_string());
            }
        }

        Self {
            labels_and_options,
            tasks: rule.tasks,
            channels: rule.channels,
            when: rule.when,
            digest_ms: rule.digest_ms,
            created_ms: rule.created_ms,
            revision: rule.revision,
        }
    }
}

impl From<StoredRule> for Rule {
    fn from(stored: StoredRule) -> Self {
        let mut labels = stored.labels_and_options;
        let mut take_option = |name| labels.remove(name).map(|value| value == "true");

        Self {
            cluster: take_option(CLUSTER),
            incidents: take_option(INCIDENTS),
            is_of_team: take_option(OF_TEAM).is_some(),
            labels,
            tasks: stored.tasks,
            channels: stored.channels,
            when: stored.when,
            digest_ms: stored.digest_ms,
            created_ms: stored.created_ms,
            revision: stored.revision,
        }
    }
}

/// The stored form of [`Conditions`]. The `u8` holds bit flags, of which the lowest is `skipped`.
type StoredConditions = (Option<u32>, u8, Option<u64>, Option<u64>, Option<u64>);

impl Serialize for Conditions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredConditions::from(*self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Conditions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredConditions::deserialize(deserializer).map(Self::from)
    }
}

impl From<Conditions> for StoredConditions {
    fn from(when: Conditions) -> Self {
        let flags = u8::from(when.skipped)
            | u8::from(when.lost) << 1
            | u8::from(when.reports_overdue() != when.failed_after.is_some()) << 2
            | u8::from(when.is_fallback) << 3
            | u8::from(when.states_default_overdue()) << 4;
        (
            when.failed_after,
            flags,
            when.late_ms,
            when.running_longer_than_ms,
            when.no_success_for_ms,
        )
    }
}

impl From<StoredConditions> for Conditions {
    fn from((failed_after, flags, late_ms, running_longer_than_ms, no_success_for_ms): StoredConditions) -> Self {
        Self {
            failed_after,
            skipped: flags & 1 != 0,
            late_ms,
            running_longer_than_ms,
            no_success_for_ms,
            lost: flags & 2 != 0,
            overdue: (flags & (4 | 16) != 0).then_some(failed_after.is_some() != (flags & 4 != 0)),
            is_fallback: flags & 8 != 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_fallback_rule_are_frozen() {
        let when = Conditions {
            failed_after: Some(1),
            lost: true,
            is_fallback: true,
            ..Conditions::default()
        };
        let bytes = [1, 1, 10, 0, 0, 0];

        assert_eq!(postcard::to_vec(&when).expect("it encodes"), bytes);
        assert_eq!(postcard::from_bytes::<Conditions>(&bytes).ok(), Some(when));
    }

    #[test]
    fn the_bytes_of_a_stated_default_are_frozen() {
        let when = Conditions {
            failed_after: Some(1),
            overdue: Some(true),
            ..Conditions::default()
        };
        let bytes = [1, 1, 16, 0, 0, 0];

        assert_eq!(postcard::to_vec(&when).expect("it encodes"), bytes);
        assert_eq!(postcard::from_bytes::<Conditions>(&bytes).ok(), Some(when));
    }

    #[test]
    fn the_options_of_a_rule_are_stored_as_labels() {
        let rule = Rule {
            labels: [("a".to_owned(), "b".to_owned())].into(),
            cluster: Some(false),
            incidents: Some(true),
            is_of_team: true,
            ..Rule::default()
        };
        let labels = b"\x04\x08=cluster\x05false\x0a=incidents\x04true\x05=team\x04true\x01a\x01b";
        let bytes = [&labels[..], &[0; 10]].concat();

        assert_eq!(postcard::to_vec(&rule).expect("it encodes"), bytes);
        assert_eq!(postcard::from_bytes::<Rule>(&bytes).ok(), Some(rule));
    }
}
