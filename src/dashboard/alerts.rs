//! `/alerts`: channels, rules, and the latest messages. `alerts/forms.rs` edits them.

use std::cmp::Reverse;
use std::sync::Arc;

use askama::Template;
use futures_util::future::{join_all, try_join};

use crate::arg::Arg;
use crate::format::{excerpt, grouped};
use crate::status::Badge;
use crate::visit::{PageResult, Visit};
use xcron_types::alerts::{AlertRule, Channel, ChannelKind, ChannelTest, ListedMessage};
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
    rules: Vec<AlertRule>,
    /// The latest alert messages, newest first. `None` if they could not be fetched.
    messages: Option<Vec<ListedMessage>>,
    tested: Option<ChannelTest>,
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    show(&v, None).await
}

async fn show(v: &Visit, tested: Option<ChannelTest>) -> PageResult {
    let (channels, rules) = try_join(
        v.scoped(v.api.list_channels()).into_future(),
        v.scoped(v.api.list_alert_rules()).into_future(),
    )
    .await?;
    let (channels, rules) = (channels.channels, rules.alerts);
    let chosen = rules
        .iter()
        .filter(|rule| v.fields.given("rule").is_none_or(|name| name == rule.name));
    let reads = chosen
        .take(RULES_READ)
        .map(|rule| v.scoped(v.api.list_alert_messages(&rule.name)).into_future());
    let lists: Result<Vec<_>, _> = join_all(reads.collect::<Vec<_>>()).await.into_iter().collect();
    let messages = lists.ok().map(|lists| {
        let mut messages: Vec<_> = lists.into_iter().flat_map(|list| list.messages).collect();
        messages.sort_by_key(|listed| Reverse(listed.message.created_at));
        messages.truncate(MESSAGES_SHOWN);
        messages
    });
    Ok(v.show(
        v.t("Alerts"),
        &Alerts {
            v,
            channels,
            rules,
            messages,
            tested,
        },
    ))
}

pub(crate) async fn act(v: Arc<Visit>) -> PageResult {
    if let Some(name) = v.fields.given("test") {
        return show(&v, Some(v.scoped(v.api.test_channel(name)).await?)).await;
    }
    let name = v.fields.get("name");
    match v.fields.get("do") {
        "delete-channel" => v.scoped(v.api.delete_channel(name)).await?,
        "delete-rule" => v.scoped(v.api.delete_alert(name)).await?,
        _ => return Err(v.unknown_action()),
    };
    Ok(v.go("/alerts?done=remove"))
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

    fn conditions(&self, rule: &AlertRule) -> Vec<Phrase<'static>> {
        let (v, when) = (self.v, rule.definition.when.unwrap_or_default());
        let failed = when.failed.map(|failed| match failed.after.map_or(1, |after| after.0) {
            1 => v.t("A run fails"),
            after => v.t("{} runs fail in a row").with(after),
        });
        let all = [
            failed,
            when.overdue
                .unwrap_or(when.failed.is_some())
                .then(|| v.t("Work is overdue")),
            when.lost.then(|| v.t("A run is lost")),
            when.skipped.then(|| v.t("A run is skipped")),
            when.late.map(|time| v.t("A run is {} late").with(time)),
            when.running_longer_than
                .map(|time| v.t("A run takes longer than {}").with(time)),
            when.no_success_for.map(|time| v.t("No success for {}").with(time)),
        ];
        all.into_iter().flatten().collect()
    }

    /// The badge for one kind of alert event, with the count if there are several, as in "Failed × 3".
    fn event(&self, kind: &str, count: impl Arg<u64>) -> Badge {
        let (v, count) = (self.v, count.value());
        let (tone, text) = match kind {
            "failed" => ("bad", v.t("Failed")),
            "overdue" | "still_overdue" => ("bad", v.t("Overdue")),
            "lost" => ("bad", v.t("Lost")),
            "skipped" => ("off", v.t("Skipped")),
            "late" => ("warn", v.t("Late")),
            "running_longer_than" => ("warn", v.t("Running too long")),
            "no_success_for" => ("bad", v.t("No success")),
            "recovered" => ("good", v.t("Recovered")),
            "calendar_expires" => ("warn", v.t("Calendar expires")),
            other => return Badge::new("idle", other),
        };
        Badge::new(
            tone,
            if count > 1 {
                format!("{text} × {}", grouped(count))
            } else {
                text.into()
            },
        )
    }
}
