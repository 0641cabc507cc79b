//! `/alerts`: channels, rules, and the latest messages. `alerts/forms.rs` edits them.

use std::cmp::Reverse;
use std::sync::Arc;

use askama::Template;
use futures_util::future::{join_all, try_join};

use crate::arg::Arg;
use crate::format::{excerpt, grouped};
use crate::status::Badge;
use crate::visit::{PageResult, Visit};
use xcron_types::alerts::{Alert, Channel, ChannelKind, ChannelTest, ListedMessage};
use xcron_types::json::Bounded;
use xcron_types::language::Phrase;
use xcron_types::tokens::Scope;

pub(crate) mod forms;

/// Maximum number of alert rules whose messages the page fetches.
const RULES_READ: usize = 10;
const MESSAGES_SHOWN: usize = 20;

#[derive(Template)]
#[template(path = "alerts.html")]
struct Alerts<'a> {
    v: &'a Visit,
    channels: Vec<Channel>,
    rules: Vec<Alert>,
    /// The latest alert messages, newest first. `None` if they could not be fetched.
    messages: Option<Vec<ListedMessage>>,
    tested: Option<ChannelTest>,
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    show(&visit, None).await
}

/// Loads and renders the alerts page. `tested` is the result of the test message, if the visitor has just sent one to a
/// channel.
async fn show(visit: &Visit, tested: Option<ChannelTest>) -> PageResult {
    let (channels, rules) = try_join(
        visit.in_namespace(visit.api.list_channels()).into_future(),
        visit.in_namespace(visit.api.list_alerts()).into_future(),
    )
    .await?;
    let messages = latest_messages(visit, &rules.alerts).await;

    let page = Alerts {
        v: visit,
        channels: channels.channels,
        rules: rules.alerts,
        messages,
        tested,
    };
    Ok(visit.show(visit.t("Alerts"), &page))
}

/// Fetches the latest alert messages, newest first. They come from the rule named by the parameter `rule`, or else from
/// the first few rules. Returns `None` if any request fails.
async fn latest_messages(visit: &Visit, rules: &[Alert]) -> Option<Vec<ListedMessage>> {
    let selected_name = visit.fields.given("rule");
    let requests: Vec<_> = rules
        .iter()
        .filter(|rule| selected_name.is_none_or(|name| name == rule.name))
        .take(RULES_READ)
        .map(|rule| {
            visit
                .in_namespace(visit.api.list_alert_messages(&rule.name))
                .into_future()
        })
        .collect();

    let mut messages = Vec::new();
    for response in join_all(requests).await {
        messages.extend(response.ok()?.messages);
    }

    messages.sort_by_key(|listed| Reverse(listed.message.created_at));
    messages.truncate(MESSAGES_SHOWN);
    Some(messages)
}

pub(crate) async fn act(visit: Arc<Visit>) -> PageResult {
    if let Some(name) = visit.fields.given("test") {
        let result = visit.in_namespace(visit.api.test_channel(name)).await?;
        return show(&visit, Some(result)).await;
    }

    let name = visit.fields.get("name");
    match visit.fields.get("do") {
        "delete-channel" => visit.in_namespace(visit.api.delete_channel(name)).await?,
        "delete-rule" => visit.in_namespace(visit.api.delete_alert(name)).await?,
        _ => return Err(visit.unknown_action()),
    };
    Ok(visit.redirect_to("/alerts?done=remove"))
}

impl Alerts<'_> {
    fn badge(&self, channel: &Channel) -> Badge {
        match (&channel.failing, channel.waiting, channel.last_sent_at) {
            (Some(_), ..) => Badge::new("bad", self.v.t("Failing")),
            (None, None, _) => Badge::new("off", self.v.t("Unknown")),
            (None, Some(_), Some(_)) => Badge::new("good", self.v.t("Healthy")),
            (None, Some(_), None) => Badge::new("idle", self.v.t("No alerts yet")),
        }
    }

    fn service(&self, kind: impl Arg<ChannelKind>) -> Phrase<'static> {
        forms::service(self.v, kind.value())
    }

    /// Describes each condition under which the rule alerts.
    fn conditions(&self, rule: &Alert) -> Vec<Phrase<'static>> {
        let visit = self.v;
        let when = rule.definition.when.unwrap_or_default();
        let mut conditions = Vec::new();

        if let Some(failed) = when.failed {
            let failures_in_a_row = failed.after.map_or(1, |Bounded(count)| count);
            conditions.push(match failures_in_a_row {
                1 => visit.t("A run fails"),
                count => visit.t("{} runs fail in a row").with(count),
            });
        }
        // By default, a rule that reports failures also reports overdue work.
        if when.overdue.unwrap_or(when.failed.is_some()) {
            conditions.push(visit.t("Work is overdue"));
        }
        if when.lost {
            conditions.push(visit.t("A run is lost"));
        }
        if when.ignore {
            conditions.push(visit.t("Never: ignore these tasks"));
        }
        if when.skipped {
            conditions.push(visit.t("A run is skipped"));
        }

        if let Some(limit) = when.late {
            conditions.push(visit.t("A run is {} late").with(limit));
        }
        if let Some(limit) = when.running_longer_than {
            conditions.push(visit.t("A run takes longer than {}").with(limit));
        }
        if let Some(limit) = when.no_success_for {
            conditions.push(visit.t("No success for {}").with(limit));
        }
        conditions
    }

    /// Builds the coloured badge for `count` alert events of one kind. It shows the count if there are several, as in
    /// "Failed × 3". An unknown kind is shown untranslated.
    fn event(&self, kind: &str, count: impl Arg<u64>) -> Badge {
        let visit = self.v;
        let count = count.value();
        let (colour_class, text) = match kind {
            "failed" => ("bad", visit.t("Failed")),
            "overdue" | "still_overdue" => ("bad", visit.t("Overdue")),
            "lost" => ("bad", visit.t("Lost")),
            "skipped" => ("off", visit.t("Skipped")),
            "late" => ("warn", visit.t("Late")),
            "running_longer_than" => ("warn", visit.t("Running too long")),
            "no_success_for" => ("bad", visit.t("No success")),
            "recovered" => ("good", visit.t("Recovered")),
            "calendar_expires" => ("warn", visit.t("Calendar expires")),
            // For this kind, `count` is the number of incidents that are still open, so 0 is good news.
            "open_incidents" if count == 0 => ("good", visit.t("No open incident")),
            "open_incidents" => ("bad", visit.t("Open incident")),
            other => return Badge::new("idle", other),
        };

        match count {
            0 | 1 => Badge::new(colour_class, text),
            count => Badge::new(colour_class, format!("{text} × {}", grouped(count))),
        }
    }
}
