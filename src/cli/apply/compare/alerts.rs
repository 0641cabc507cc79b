//! Foresees the node's refusals of an alert rule, so that an apply stops before its first write.
//!
//! A dry run cannot do that: it needs permission to write, and the rule's channels may not exist yet.

use crate::apply::compare::{Comparer, ComparisonError};
use crate::apply::manifest::Body;
use crate::resource::found;
use xcron_core::features::alerts::rule::Rule;
use xcron_core::form::rule::{NO_INCIDENT_CHANNEL, read_rule, refuse_condition_in_place_of_failures};
use xcron_types::alerts::{ChannelDefinition, ChannelKind};
use xcron_types::json::{RawJson, malformed};

impl Comparer<'_> {
    /// Fails if the node would refuse to write the rule `definition` in place of the `stored` one.
    pub(super) async fn check_alert_rule(
        &self,
        definition: &RawJson,
        stored: Option<&RawJson>,
    ) -> Result<(), ComparisonError> {
        let rule = parse_rule(definition)?;
        let stored = stored.map(parse_rule).transpose()?;

        let is_mute = self.is_mute_about_cluster(&rule).await?;
        let mut was_mute = false;
        if let Some(stored) = &stored {
            refuse_condition_in_place_of_failures(&rule, &stored.when)?;
            was_mute = is_mute && self.is_mute_about_cluster(stored).await?;
        }

        if is_mute && !was_mute {
            return Err(malformed(NO_INCIDENT_CHANNEL).into());
        }
        Ok(())
    }

    /// Whether `rule` asks for the cluster's problems, although none of its channels would get them.
    async fn is_mute_about_cluster(&self, rule: &Rule) -> Result<bool, ComparisonError> {
        if rule.cluster != Some(true) {
            return Ok(false);
        }

        for channel in &rule.channels {
            if self
                .kind_of_channel(channel)
                .await?
                .is_some_and(|kind| rule.sends_incidents(kind))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The kind that the channel will have when the rules are written. `None` if it does not exist.
    async fn kind_of_channel(&self, name: &str) -> Result<Option<ChannelKind>, ComparisonError> {
        for item in self.items.iter().filter(|item| item.name == name) {
            if let Body::Resource(kind, definition) = &item.body
                && kind.word == "channel"
            {
                // An invalid channel has an error of its own.
                let channel = serde_json::from_str::<ChannelDefinition>(definition.as_str());
                return Ok(channel.ok().map(|channel| channel.kind));
            }
        }

        let stored = found(self.client.get_channel(name).await)?;
        Ok(stored.map(|channel| channel.definition.kind))
    }
}

fn parse_rule(definition: &RawJson) -> Result<Rule, ComparisonError> {
    let created_ms = 0;
    Ok(read_rule(serde_json::from_str(definition.as_str())?, created_ms)?)
}
