//! The alert rule that lets a namespace's first channel hear of its failures without a further request.
//!
//! The rule is created with that channel, and leaves out the tasks that another rule ignores or reports there. It is
//! deleted once another rule does so for all tasks. If its channel is deleted, it moves to the next one.

use crate::http::ApiError;
use crate::v1::directory::{ResourceRequest, newest};
use crate::v1::resource::ApiResource;
use xcron_core::directory::resource::Resource;
use xcron_core::features::alerts::rule::Rule;
use xcron_types::alerts::{AlertConditions, AlertDefinition, FALLBACK_RULE};

/// Creates the rule if `request` has just stored the namespace's first channel. Returns whether it did.
pub(super) async fn create_for_channel(request: &ResourceRequest) -> Result<bool, ApiError> {
    let namespace = request.caller.namespace.as_str();
    let is_first = request.directory.channels_of(namespace).next().is_none();
    let is_name_taken = request
        .directory
        .rules_of(namespace)
        .any(|(name, _)| name == FALLBACK_RULE);
    let is_needed = is_first && !is_name_taken && !is_replaced(request, std::slice::from_ref(&request.name));
    if !is_needed {
        return Ok(false);
    }

    create(request).await.map_err(|mut error| {
        error.message = format!(
            "the channel is stored, but no alert rule may send to it, so create one: {}",
            error.message
        );
        error
    })?;
    Ok(true)
}

async fn create(of_channel: &ResourceRequest) -> Result<(), ApiError> {
    let mut when = AlertConditions::default();
    when.fallback = true;
    let mut definition = AlertDefinition::default();
    definition.channels = vec![of_channel.name.clone()];
    definition.when = Some(when);

    let request = request_for_rule(of_channel).await?;
    store(&request, Rule::from_definition(&request, definition)?).await
}

/// Deletes the rule if `written`, which `request` has just stored, leaves it no task.
pub(super) async fn delete_if_replaced(request: &ResourceRequest, written: &Rule) -> Result<(), ApiError> {
    let is_replaced = stored(request).is_some_and(|fallback| replaces(written, &fallback.channels));
    if request.name == FALLBACK_RULE || !is_replaced {
        return Ok(());
    }
    let request = request_for_rule(request).await?;
    request.edit(Rule::remove(request.resource_key())).await
}

/// Takes the rule off the channel that `request` is about to delete, unless another rule uses that channel too. Returns
/// whether it has changed anything.
pub(super) async fn release_channel(request: &ResourceRequest) -> Result<bool, ApiError> {
    let channel_key = request.resource_key();
    let is_only_user = request.directory.users_of(&channel_key).eq([FALLBACK_RULE]);
    let Some(mut rule) = stored(request).filter(|_| is_only_user).cloned() else {
        return Ok(false);
    };

    rule.channels.retain(|name| *name != request.name);
    if rule.channels.is_empty() {
        let mut channels = request.directory.channels_of(request.caller.namespace.as_str());
        let next = channels.find(|(name, _)| *name != request.name);
        rule.channels.extend(next.map(|(name, _)| name.to_owned()));
    }

    let request = request_for_rule(request).await?;
    if rule.channels.is_empty() || is_replaced(&request, &rule.channels) {
        Rule::delete(&request).await?;
    } else {
        store(&request, rule).await?;
    }
    Ok(true)
}

/// Whether `rule` leaves no task to a fallback rule with these `channels`.
fn replaces(rule: &Rule, channels: &[String]) -> bool {
    rule.matches_all() && rule.when.overrides_fallback(&rule.channels, channels)
}

fn is_replaced(request: &ResourceRequest, channels: &[String]) -> bool {
    let mut rules = request.directory.rules_of(request.caller.namespace.as_str());
    rules.any(|(_, rule)| replaces(rule, channels))
}

fn stored(request: &ResourceRequest) -> Option<&Rule> {
    let mut rules = request.directory.rules_of(request.caller.namespace.as_str());
    let (_, rule) = rules.find(|(name, rule)| *name == FALLBACK_RULE && rule.when.is_fallback)?;
    Some(rule)
}

/// A write of the fallback rule, by the caller of `request`.
async fn request_for_rule(request: &ResourceRequest) -> Result<ResourceRequest, ApiError> {
    let directory = newest(&request.api, request.timeout()).await?;
    Ok(request
        .caller
        .call(directory, request.api.clone(), FALLBACK_RULE.to_owned()))
}

async fn store(request: &ResourceRequest, rule: Rule) -> Result<(), ApiError> {
    let now_ms = request.api.clock.wall_ms();
    request.edit(rule.put(request.resource_key(), now_ms)).await?;
    request.spread_alert_rules().await?;
    Ok(())
}
