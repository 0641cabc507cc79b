//! The part of `xcron setup` that lets the new cluster reach a person: a chat with its alert rule, and a watchdog.

use std::path::PathBuf;

use crate::channel::secret;
use crate::complain;
use crate::exit::usage;
use crate::installed::SETTINGS;
use crate::online::Api;
use crate::setup::join_file::JoinFile;
use xcron_core::task::HIDDEN;
use xcron_types::alerts::{AlertConditions, AlertDefinition, ChannelDefinition, ChannelKind};

const CHANNEL: &str = "chat";

/// The URLs are secrets, so there are no flags that would show them in the process list.
#[derive(Debug, clap::Args)]
#[group(id = "alerting", conflicts_with_all = ["renew", "print_join_file"])]
pub(super) struct Flags {
    /// Report incidents to this service: slack, teams, discord, dingtalk, feishu, wecom or pagerduty
    #[arg(long, value_name = "KIND")]
    chat: Option<ChannelKind>,
    /// Read the chat's webhook URL from this file
    #[arg(long, value_name = "FILE", requires = "chat", conflicts_with = "chat_url_env")]
    chat_url_file: Option<PathBuf>,
    /// Read the chat's webhook URL from this environment variable
    #[arg(long, value_name = "VARIABLE", requires = "chat")]
    chat_url_env: Option<String>,
    /// Read the signing secret of a dingtalk or feishu robot, or the integration key for pagerduty, from this environment variable
    #[arg(long, value_name = "VARIABLE", requires = "chat")]
    chat_secret_env: Option<String>,
    /// Read the push URL of a monitor that alerts on silence from this file
    #[arg(long, value_name = "FILE", conflicts_with = "watchdog_url_env")]
    watchdog_url_file: Option<PathBuf>,
    /// Read the push URL of such a monitor from this environment variable
    #[arg(long, value_name = "VARIABLE")]
    watchdog_url_env: Option<String>,
}

pub(super) struct Alerting {
    chat: Option<ChannelDefinition>,
    watchdog_url: Option<String>,
}

impl Flags {
    pub(super) fn read(&self) -> anyhow::Result<Alerting> {
        Ok(Alerting {
            chat: self.chat.map(|kind| self.read_chat(kind)).transpose()?,
            watchdog_url: secret(None, self.watchdog_url_file.clone(), self.watchdog_url_env.clone())?,
        })
    }

    /// Builds the chat's channel, with the URL and the signing secret from the file or variables that the flags name.
    fn read_chat(&self, kind: ChannelKind) -> anyhow::Result<ChannelDefinition> {
        if matches!(kind, ChannelKind::Email | ChannelKind::Webhook) {
            return Err(usage(format!(
                "--chat must be slack, teams, discord, dingtalk, feishu, wecom or pagerduty; for {kind}, use 'xcron channel set' afterwards"
            )));
        }
        let url = match secret(None, self.chat_url_file.clone(), self.chat_url_env.clone())? {
            Some(url) => url,
            // The node then uses the service's own URL.
            None if kind == ChannelKind::Pagerduty => HIDDEN.to_owned(),
            None => return Err(usage("--chat needs --chat-url-file or --chat-url-env")),
        };

        let mut channel = ChannelDefinition::new(kind, url);
        channel.secret = secret(None, None, self.chat_secret_env.clone())?;

        // The node would refuse the channel only after the cluster has been set up.
        if let Err(invalid) = xcron_core::form::channel::read(channel.clone(), None) {
            let reason = invalid
                .to_string()
                .replace("`secret`", "the value of --chat-secret-env");
            return Err(usage(reason.replace("`url`", "the chat's URL")));
        }
        Ok(channel)
    }
}

impl Alerting {
    /// Puts the watchdog into the settings that every node gets.
    pub(super) fn add_watchdog(&self, cluster: &mut JoinFile) {
        if let Some(url) = &self.watchdog_url {
            let value = toml::Value::from(url.as_str()).to_string();
            cluster.settings.insert("watchdog_url".to_owned(), value);
        }
    }

    /// Creates an alert channel for the `--chat` service, such as Slack, and a rule that reports all tasks to it. Then
    /// sends a test message, whose failure is only a warning. Does nothing without `--chat`.
    pub(super) async fn set_up_chat_alerts(&self, api: &Api) -> anyhow::Result<()> {
        let Some(channel) = &self.chat else { return Ok(()) };

        // The empty match selects every task, and without other conditions the rule reports the default kinds of event.
        let mut when = AlertConditions::default();
        when.cluster = Some(true);
        let mut rule = AlertDefinition::default();
        rule.channels = vec![CHANNEL.to_owned()];
        rule.when = Some(when);
        api.sdk().put_channel(CHANNEL, channel).await?;
        api.sdk().put_alert("all", &rule).await?;

        if let Some(error) = api.sdk().test_channel(CHANNEL).await?.error {
            complain(&format!(
                "warning: the chat did not take the test message: {error}. See 'xcron channel set --help'"
            ));
        }
        Ok(())
    }

    pub(super) fn warn_of_gaps(&self) {
        if self.chat.is_none() {
            complain(
                "warning: this cluster has no chat, so nobody hears of failed work or a dead node: see doc/reference/alerts.md",
            );
        }
        if self.watchdog_url.is_none() {
            complain(&format!(
                "warning: this cluster has no watchdog, so nobody hears if all of it is down: set watchdog_url in each {SETTINGS}"
            ));
        }
    }
}
