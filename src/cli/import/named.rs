//! Imports calendars, channels and alert rules. Those that the cluster has already stay as they are.

use crate::import::limits::Outcome;
use crate::import::requests::send;
use xcron_client::{Client, Request};
use xcron_core::export::NamedLine;
use xcron_core::form::{calendar, channel, rule};
use xcron_types::alerts::{AlertRule, AlertRuleDefinition, Channel, ChannelDefinition};
use xcron_types::calendars::{Calendar, CalendarDefinition};
use xcron_types::problem::Code;

/// The secrets of a channel that exists cannot be compared: no response has them.
pub(super) async fn import_channel(client: &Client, line: &NamedLine<ChannelDefinition>) -> anyhow::Result<Outcome> {
    let is_same = |found: Channel| {
        let wanted = channel::read(line.definition.clone(), None);
        wanted.is_ok_and(|wanted| (channel::show(&wanted), wanted.target) == (found.definition, found.target))
    };
    let (get, put) = (
        client.get_channel(&line.name),
        client.put_channel(&line.name, &line.definition),
    );
    create(&line.namespace, get, put, is_same).await
}

pub(super) async fn import_alert(client: &Client, line: &NamedLine<AlertRuleDefinition>) -> anyhow::Result<Outcome> {
    let wanted = rule::read_rule(line.definition.clone(), 0);
    let is_same = |found: AlertRule| wanted.is_ok_and(|wanted| rule::show_rule(&wanted) == found.definition);
    let (get, put) = (
        client.get_alert_rule(&line.name),
        client.put_alert_rule(&line.name, &line.definition),
    );
    create(&line.namespace, get, put, is_same).await
}

pub(super) async fn import_calendar(client: &Client, line: &NamedLine<CalendarDefinition>) -> anyhow::Result<Outcome> {
    let wanted = calendar::read(&line.definition);
    let is_same = |found: Calendar| wanted.is_ok_and(|wanted| calendar::show(&wanted) == found.definition);
    let (get, put) = (
        client.get_calendar(&line.name),
        client.put_calendar(&line.name, &line.definition),
    );
    create(&line.namespace, get, put, is_same).await
}

async fn create<T>(
    namespace: &str,
    get: Request<T>,
    put: Request<T>,
    is_same: impl FnOnce(T) -> bool,
) -> anyhow::Result<Outcome> {
    Ok(match send(get.param("namespace", namespace)).await?.map(is_same) {
        Ok(true) => Ok(()),
        Ok(false) => Err("it has a different definition in this cluster".to_owned()),
        Err(problem)
            if [Code::ChannelNotFound, Code::AlertNotFound, Code::CalendarNotFound].contains(&problem.code) =>
        {
            let created = send(put.param("namespace", namespace)).await?;
            created.map(drop).map_err(|problem| problem.detail)
        }
        Err(problem) => Err(problem.detail),
    })
}
