//! `xcron channel`: shows, sets, tests and deletes the channels that alerts are sent to.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::Value;

use crate::exit::{CliError, Exit, usage};
use crate::online::{Api, segment};
use crate::output::Show;
use crate::output::table::{Column, Table, optional, rows};
use crate::resource::found;
use crate::resource_write::{WriteMode, merge_patch};
use xcron_core::task::HIDDEN;
use xcron_types::alerts::{Channel, ChannelDefinition, ChannelKind, ChannelTest};
use xcron_types::text_file::{self, Comments};

pub(super) const EXAMPLES: &str = "\
Examples:
  xcron channel set chat --kind slack --url-env SLACK_WEBHOOK_URL
  xcron channel set robot --kind dingtalk --url-file robot.url --secret-file robot.secret
  xcron channel set pager --kind pagerduty --secret-env PAGERDUTY_KEY
  xcron channel set mail --kind email --url smtp://mail.example:587 --from xcron@example.com \\
      --to ops@example.com --username xcron --password-env SMTP_PASSWORD
  xcron channel set mail --to ops@example.com,dev@example.com
  xcron channel test chat
  xcron channel list

Other users of this machine can read a command's arguments, so pass secrets in a file or a variable.";
const NAME: &str = "The channel's name";
const URL: &str =
    "The webhook URL, or for email smtp://HOST:PORT or smtps://HOST:PORT [default: the stored URL, or PagerDuty's]";
/// Size limit for a file that holds a secret. The longest allowed URL fits even in UTF-16.
const FILE_BYTES_MAX: u64 = 16 << 10;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List channels, and whether they are failing
    List,
    /// Show a channel, without its secrets
    Show {
        #[arg(help = NAME)]
        name: String,
    },
    /// Create a channel, or change some of its options; a namespace's first channel gets its failures
    Set {
        #[command(flatten)]
        change: Box<Change>,
        /// The service: slack, teams, discord, dingtalk, feishu, wecom, pagerduty, webhook or email; another one replaces the channel [default: the stored kind]
        #[arg(long)]
        kind: Option<ChannelKind>,
    },
    /// Like 'set', but fails if the channel does not exist
    Update(Box<Change>),
    /// Send a test message and print the service's reply
    Test {
        #[arg(help = NAME)]
        name: String,
    },
    /// Delete a channel that no alert rule uses, apart from the rule 'fallback'
    Delete {
        #[arg(help = NAME)]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Change {
    #[arg(help = NAME)]
    name: String,
    #[command(flatten)]
    fields: Fields,
    /// Remove an option; can be repeated
    #[arg(long, value_name = "OPTION", value_parser = ["secret", "sign-with", "username", "password", "no-starttls"])]
    reset: Vec<String>,
    #[command(flatten)]
    mode: WriteMode,
}

#[derive(Debug, clap::Args)]
pub(super) struct Fields {
    #[arg(long, group = "url_source", help = URL)]
    url: Option<String>,
    /// Read the URL from this file, or from standard input with '-'
    #[arg(long, value_name = "FILE", group = "url_source")]
    url_file: Option<PathBuf>,
    /// Read the URL from this environment variable
    #[arg(long, value_name = "VARIABLE", group = "url_source")]
    url_env: Option<String>,
    /// For dingtalk and feishu: the robot's signing secret; for pagerduty: the integration key
    #[arg(long, group = "secret_source")]
    secret: Option<String>,
    /// Read the secret from this file
    #[arg(long, value_name = "FILE", group = "secret_source")]
    secret_file: Option<PathBuf>,
    /// Read the secret from this environment variable
    #[arg(long, value_name = "VARIABLE", group = "secret_source")]
    secret_env: Option<String>,
    /// For webhook: sign each request with this secret; 'xcron secret NAME' prints it
    #[arg(long, value_name = "NAME")]
    sign_with: Option<String>,
    /// For email: the sender
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// For email: a recipient; repeat it or separate addresses with commas
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    to: Vec<String>,
    /// For email: the user to log in as
    #[arg(long)]
    username: Option<String>,
    /// For email: the user's password [default: the stored password]
    #[arg(long, group = "password_source")]
    password: Option<String>,
    /// Read the password from this file
    #[arg(long, value_name = "FILE", group = "password_source")]
    password_file: Option<PathBuf>,
    /// Read the password from this environment variable
    #[arg(long, value_name = "VARIABLE", group = "password_source")]
    password_env: Option<String>,
    /// For email: send without STARTTLS, unencrypted
    #[arg(long)]
    no_starttls: bool,
}

impl Fields {
    /// Builds the merge patch that sets the given flags, and removes the options in `resets`.
    fn patch(self, kind: Option<ChannelKind>, resets: &[String]) -> anyhow::Result<Value> {
        // The channel keeps the secrets that no flag gives.
        let mut given = serde_json::to_value(self.definition(kind.unwrap_or(ChannelKind::Webhook))?)?;
        if let Some(fields) = given.as_object_mut() {
            fields.retain(|name, value| (name != "kind" || kind.is_some()) && value != HIDDEN);
        }
        merge_patch(&given, resets, |option| option.replace("no_starttls", "starttls"))
    }

    /// Builds the channel that the flags describe, and reads its secrets from their files or variables.
    fn definition(self, kind: ChannelKind) -> anyhow::Result<ChannelDefinition> {
        // For an omitted URL or password, send the placeholder `HIDDEN`, with which the server keeps the stored value.
        // A channel without a username has no password to keep.
        let url = secret(self.url, self.url_file, self.url_env)?.unwrap_or_else(|| HIDDEN.to_owned());
        let mut password = secret(self.password, self.password_file, self.password_env)?;
        if password.is_none() && self.username.is_some() {
            password = Some(HIDDEN.to_owned());
        }

        Ok(ChannelDefinition {
            kind,
            url,
            // The signing secret is optional, so omitting it means that the channel has none.
            secret: secret(self.secret, self.secret_file, self.secret_env)?,
            sign_with: self.sign_with,
            from: self.from,
            to: self.to.iter().map(|to| to.trim().to_owned()).collect(),
            password,
            username: self.username,
            // `None` leaves the default, which requires STARTTLS.
            starttls: self.no_starttls.then_some(false),
        })
    }
}

/// Reads a secret from a `file` or an environment `variable`, which must hold exactly one line. If neither is named,
/// returns `given`, the secret that was typed on the command line, if any.
pub(super) fn secret(
    given: Option<String>,
    file: Option<PathBuf>,
    variable: Option<String>,
) -> anyhow::Result<Option<String>> {
    let (source, read_result) = match (file, variable) {
        (Some(path), _) => (path.display().to_string(), read(&path)),
        (_, Some(name)) => {
            let value = std::env::var(&name).map_err(|_| "it is not set, or not valid UTF-8".to_owned());
            (format!("the variable {name}"), value)
        }
        (None, None) => return Ok(given),
    };

    let unreadable = |reason: &str| usage(format!("cannot read {source}: {reason}"));
    let text = read_result.map_err(|reason| unreadable(&reason))?;
    match text.trim() {
        "" => Err(unreadable("it is empty")),
        line if line.contains(['\n', '\r']) => Err(unreadable("it must have only one line")),
        line => Ok(Some(line.to_owned())),
    }
}

fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
    };
    if read.map_err(|error| error.to_string())? as u64 == FILE_BYTES_MAX {
        return Err("it is too large for a secret".to_owned());
    }
    text_file::decode(&bytes, Comments::None).map_err(|error| error.to_string())
}

const CHANNELS: Table<Channel> = Table {
    columns: &[
        Column::id("name", |channel: &Channel| channel.name.clone()),
        Column::text("kind", |channel: &Channel| channel.definition.kind.to_string()),
        Column::text("target", |channel: &Channel| channel.target.clone()),
        Column::text("used by", |channel: &Channel| {
            optional(Some(channel.used_by.join(", ")).filter(|rules| !rules.is_empty()))
        })
        .minor(),
        Column::text("waiting", |channel: &Channel| {
            channel
                .waiting
                .map_or("unknown".to_owned(), |events| events.to_string())
        }),
        Column::time("failing since", |channel: &Channel| {
            optional(channel.failing.as_ref().map(|failure| failure.since))
        }),
        Column::text("error", |channel: &Channel| {
            optional(channel.failing.as_ref().map(|failure| &failure.error))
        })
        .minor(),
    ],
    id: |channel| channel.name.clone(),
    if_empty: "no channels; create one with 'xcron channel set NAME --kind slack --url-env VARIABLE'",
};

/// Runs one `xcron channel` subcommand against a node.
pub(super) async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    // `raw` keeps the response as JSON, for `show` to format. In `show.one`, "name" is the field that `-o id` prints.
    let client = api.sdk();
    match command {
        Command::List => {
            let response = client.list_channels().raw().await?;
            show.table(&rows(&response.body, "channels")?, &CHANNELS)
        }
        Command::Show { name } => {
            let response = client.get_channel(checked_name(&name)?).raw().await?;
            show.one(&response.body, "name")
        }
        Command::Set { change, kind } => {
            let request = api.auxiliary_client().get_channel(checked_name(&change.name)?);
            let stored_kind = found(request.await)?.map(|channel| channel.definition.kind);
            if kind.is_none() && stored_kind.is_none() {
                return Err(usage(format!(
                    "there is no channel {} yet: pass --kind to create it",
                    change.name
                )));
            }
            write(api, show, *change, kind, kind.is_some() && kind != stored_kind).await
        }
        Command::Update(change) => write(api, show, *change, None, false).await,
        Command::Test { name } => send_test(api, show, &name).await,
        Command::Delete { name } => {
            let response = client.delete_channel(checked_name(&name)?).raw().await?;
            show.done(&name, &response.body, &format!("deleted {name}"))
        }
    }
}

/// Writes the options of `change`. With `is_new`, they are the whole channel.
async fn write(api: &Api, show: Show, change: Change, kind: Option<ChannelKind>, is_new: bool) -> anyhow::Result<()> {
    let name = checked_name(&change.name)?;
    let request = match kind {
        Some(kind) if is_new => api.sdk().put_channel(name, &change.fields.definition(kind)?),
        _ => api
            .sdk()
            .update_channel(name, &change.fields.patch(kind, &change.reset)?),
    };

    let response = change.mode.send(request).await.map_err(with_flag_names)?;
    show.written(&response.body, "name")?;

    let stored: Channel = serde_json::from_slice(&response.body)?;
    if is_new && stored.used_by.is_empty() && !change.mode.dry_run {
        crate::complain(&format!(
            "next: no alert rule sends to this channel yet; 'xcron alert set {name} --channel {name}' adds one"
        ));
    }
    Ok(())
}

/// Rewords the node's refusal of a channel, so that it names the flags of its secrets instead of the API's fields.
fn with_flag_names(error: anyhow::Error) -> anyhow::Error {
    if Exit::of_error(&error) != Exit::Usage {
        return error;
    }

    let mut text = format!("{error:#}");
    for field in ["url", "secret", "password"] {
        text = text.replace(&format!("`{field}`"), &format!("--{field}"));
    }
    usage(text)
}

/// Sends a test message, and fails if the channel's service does not accept it.
async fn send_test(api: &Api, show: Show, name: &str) -> anyhow::Result<()> {
    let response = api.sdk().test_channel(checked_name(name)?).raw().await?;
    let result: ChannelTest = serde_json::from_slice(&response.body)?;

    if !show.is_for_people() {
        // A program gets the node's response even if the test has failed.
        show.print_for_programs(name, &response.body)?;
    } else if result.sent {
        let reply = result.reply.unwrap_or_default();
        crate::print(&format!("sent to {name}: {reply}\n"))?;
    }

    // `error` is set exactly if `sent` is false.
    match result.error {
        Some(cause) => Err(CliError::new(Exit::Failed, format!("not sent to {name}: {cause}")).into()),
        None => Ok(()),
    }
}

fn checked_name(name: &str) -> anyhow::Result<&str> {
    segment(name, "channel")
}
