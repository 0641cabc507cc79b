//! `xcron task`: creates tasks, shows them, and acts on them, through the API of any node.
//!
//! A client of `/v1/tasks` alone. Called by `cli.rs`.

use std::process::ExitCode;

use anyhow::Context;
use clap::{ArgGroup, Subcommand};
use hyper::Method;
use serde_json::{Map, Value, json};

use crate::cli::exit::usage;
use crate::cli::online::{Api, Online};
use crate::cli::output::{Show, text};
use crate::cli::print;

mod definition;
mod dues;
mod failed;
mod history;
mod list;
mod many;

use definition::{Definition, Resets};
use dues::DueCommand;
use failed::FailedCommand;
use history::History;
use list::List;
use many::Chosen;

const EXAMPLES: &str = "\
Examples:
  xcron task create --id hello --after 5s --to http://127.0.0.1:9000/hook --body '{\"n\":1}'
  xcron task create --id clearing --cron '0 1 * * *' --timezone Europe/Berlin --to http://127.0.0.1:9000/clear
  xcron task create --cron '0 9 * * *' --exclude '* * 25,26 12 *' --jitter 5m --to http://127.0.0.1:9000/report
  xcron task list --due
  xcron task show clearing
  xcron task explain clearing
  xcron task history clearing
  xcron task update clearing --cron '0 2 * * *' --reset on-result
  xcron task pause clearing
  xcron task pause --label team=billing
  xcron task run clearing
  xcron task failed --since 24h
  xcron task redrive --since 24h --label team=billing";

/// Arguments of `xcron task`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    show: Show,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a task; the same command again makes no second one if it has an id
    Create(Box<Create>),
    /// List tasks
    List(List),
    /// Show a task: what it is, what became of its latest due times, what it waits for
    #[command(alias = "get")]
    Show { id: String },
    /// Tell in words when a task fires, what it waits for, and what became of its latest fires
    Explain {
        id: String,
        /// Tell first what became of this due time, such as 2027-01-01T08:00:00Z
        #[arg(long, value_name = "INSTANT")]
        due: Option<String>,
    },
    /// Show the past fires of a task, the newest first
    History(History),
    /// Change what is named, and leave the rest of a task as it is
    Update {
        id: String,
        #[command(flatten)]
        definition: Box<Definition>,
        #[command(flatten)]
        resets: Resets,
    },
    /// End a task for ever, or all that match
    Delete(Chosen),
    /// Stop the schedule of a task until it is resumed, or of all that match
    Pause {
        #[command(flatten)]
        chosen: Chosen,
        /// Why, for those who wonder
        #[arg(long, default_value = "", hide_default_value = true)]
        note: String,
        /// When the pause ends by itself: an instant, such as 2027-01-01T08:00:00Z
        #[arg(long, value_name = "INSTANT")]
        until: Option<String>,
    },
    /// Let a paused task go on, or all that match
    Resume(Chosen),
    /// Fire a task now, beside its schedule, or all that match
    Run(Chosen),
    #[command(flatten)]
    Due(DueCommand),
    #[command(flatten)]
    Failed(FailedCommand),
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("when it fires").required(true).args(["cron", "at", "after", "every"])))]
#[command(group(ArgGroup::new("its target").required(true).args(["url"])))]
struct Create {
    /// What the task is called; made by the node if it is left out
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    definition: Definition,
}

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (api, show) = (args.online.api()?, args.show);
    runtime.block_on(async {
        match args.command {
            Command::Create(create) => create.run(&api, show).await?,
            Command::List(list) => list.run(&api, show).await?,
            Command::Show { id } => show.one(&api.get(&path(&id, "")?).await?, "id")?,
            Command::Explain { id, due } => explain(&api, show, &id, due).await?,
            Command::History(history) => history.run(&api, show).await?,
            Command::Due(command) => command.run(&api, show).await?,
            Command::Failed(command) => command.run(&api, show).await?,
            Command::Update { id, definition, resets } => {
                let change = definition.json(true);
                let change = change.and_then(|mut change| resets.add_to(&mut change).map(|()| change));
                let mut change = change.map_err(|error| wrong(&error))?;
                if change.is_empty() {
                    return Err(usage(
                        "nothing to change: name what is to be different, such as --cron '0 2 * * *'",
                    ));
                }
                keep_stored(&api, &id, &mut change).await?;
                let change = definition.text(change);
                let answer = api.send(Method::PATCH, &path(&id, "")?, change).await?;
                show.done(&id, &answer, &format!("updated {id}"))?;
            }
            Command::Delete(chosen) => {
                let Some(id) = chosen.one(&api, "delete").await? else {
                    return Ok(ExitCode::SUCCESS);
                };
                let answer = api.send(Method::DELETE, &path(&id, "")?, String::new()).await?;
                show.done(&id, &answer, &format!("deleted {id}"))?;
            }
            Command::Pause { chosen, note, until } => {
                let pause = json!({ "note": note, "until": until });
                let Some(id) = chosen.one_or_all(&api, "pause", &pause).await? else {
                    return Ok(ExitCode::SUCCESS);
                };
                let answer = api.send(Method::POST, &path(&id, "/pause")?, pause.to_string()).await?;
                let told = format!("paused {id}: 'xcron task resume {id}' lets it go on");
                show.done(&id, &answer, &told)?;
            }
            Command::Resume(chosen) => {
                let Some(id) = chosen.one(&api, "resume").await? else {
                    return Ok(ExitCode::SUCCESS);
                };
                let answer = api.send(Method::POST, &path(&id, "/resume")?, String::new()).await?;
                show.done(&id, &answer, &format!("resumed {id}"))?;
            }
            Command::Run(chosen) => {
                let Some(id) = chosen.one(&api, "run").await? else {
                    return Ok(ExitCode::SUCCESS);
                };
                let answer = api.send(Method::POST, &path(&id, "/run")?, String::new()).await?;
                let told = format!("{id} is due now: 'xcron task explain {id}' has the outcome");
                show.done(&id, &answer, &told)?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Adds to a patch what its flags do not name: the API replaces a schedule and the list of secret headers as a whole.
async fn keep_stored(api: &Api, id: &str, change: &mut Map<String, Value>) -> anyhow::Result<()> {
    let has_marks = (change.get("callback")).is_some_and(|callback| callback["secret_headers"].is_array());
    if !has_marks && !change.contains_key("schedule") {
        return Ok(());
    }
    let stored = api.look_up(&path(id, "")?).await?;
    let stored: Value = serde_json::from_slice(&stored).context("the answer is no JSON")?;
    if let Some(schedule) = change.get_mut("schedule") {
        definition::keep_rest(schedule, &stored["schedule"]);
    }
    let marks = change
        .get_mut("callback")
        .and_then(|callback| callback.get_mut("secret_headers"));
    if let (Some(Value::Array(new)), Value::Array(old)) = (marks, &stored["callback"]["secret_headers"]) {
        new.extend_from_slice(old);
    }
    Ok(())
}

/// The error for flags that make no definition.
fn wrong(error: &anyhow::Error) -> anyhow::Error {
    usage(format!("{error:#}"))
}

/// The path of a call on a task. Ids have no character that would need an escape.
fn path(id: &str, call: &str) -> anyhow::Result<String> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"._:-".contains(&b);
    if id.is_empty() || !id.bytes().all(is_plain) {
        return Err(usage(format!(
            "{id:?} is no id of a task: an id has letters, digits and . _ : -"
        )));
    }
    Ok(format!("/v1/tasks/{id}{call}"))
}

async fn explain(api: &Api, show: Show, id: &str, due: Option<String>) -> anyhow::Result<()> {
    let query = |due: String| {
        format!(
            "?due={}",
            url::form_urlencoded::byte_serialize(due.as_bytes()).collect::<String>()
        )
    };
    let rest = format!("/explain{}", due.map(query).unwrap_or_default());
    let answer = api.get(&path(id, &rest)?).await?;
    if !show.is_for_people() {
        return show.one(&answer, "id");
    }
    let told: Value = serde_json::from_slice(&answer).context("the answer is no JSON")?;
    let sentences = ["text", "notes"].into_iter().filter_map(|name| told[name].as_array());
    let lines: String = sentences.flatten().map(|line| text(line) + "\n").collect();
    Ok(print(&lines)?)
}

impl Create {
    async fn run(&self, api: &Api, show: Show) -> anyhow::Result<()> {
        let body = self.body().map_err(|error| wrong(&error))?;
        let answer = api.send(Method::POST, "/v1/tasks", body).await?;
        let created: Value = serde_json::from_slice(&answer).context("the answer is no JSON")?;
        let id = text(&created["id"]);
        show.done(&id, &answer, &format!("created {id}"))
    }

    /// The body of `POST /v1/tasks`.
    fn body(&self) -> anyhow::Result<String> {
        let mut task = self.definition.json(false)?;
        task.extend(self.id.as_ref().map(|id| ("id".to_owned(), json!(id))));
        Ok(self.definition.text(task))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn body(arguments: &[&str]) -> anyhow::Result<Value> {
        let line = ["task", "create", "--to", "http://h/"].iter().chain(arguments);
        match Cli::try_parse_from(line)?.args.command {
            Command::Create(create) => Ok(serde_json::from_str(&create.body()?)?),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_create_says_what_the_api_takes() {
        let task = body(&["--id", "a", "--after", "5s", "--body", r#"{"n":1}"#]).expect("right");
        let expected =
            json!({"id": "a", "schedule": {"after": "5s"}, "callback": {"url": "http://h/", "body": {"n": 1}}});
        assert_eq!(task, expected);
        let task = body(&["--cron", "@daily", "--timezone", "Asia/Tokyo", "--at-most-once"]).expect("right");
        assert_eq!(task["schedule"], json!({"cron": "@daily", "timezone": "Asia/Tokyo"}));
        assert_eq!(task["delivery"], "at_most_once");
        let task = body(&[
            "--after",
            "5s",
            "--method",
            "put",
            "--header",
            "X-Key: a:b",
            "--label",
            "team=billing",
        ]);
        let task = task.expect("right");
        assert_eq!(task["callback"]["headers"], json!({"X-Key": "a:b"}));
        assert_eq!(
            (&task["callback"]["method"], &task["labels"]["team"]),
            (&json!("PUT"), &json!("billing"))
        );
        let span = "2027-01-01T00:00:00Z/2027-01-02T00:00:00Z";
        let flags = [
            "--cron",
            "@daily",
            "--cron",
            "0 9 * * *",
            "--exclude",
            "*/5 * 1 * *",
            "--exclude",
            span,
            "--jitter",
            "5m",
        ];
        let expected = json!({
            "any": [{"cron": "@daily"}, {"cron": "0 9 * * *"}],
            "exclude": [{"cron": "*/5 * 1 * *"}, {"from": "2027-01-01T00:00:00Z", "to": "2027-01-02T00:00:00Z"}],
            "jitter": "5m",
        });
        assert_eq!(body(&flags).expect("right")["schedule"], expected);
        for wrong in [
            &["--after", "5s", "--exclude", "* * * * *"][..],
            &["--after", "5s", "--header", "x"],
            &["--after", "5s", "--label", "x"],
            &["--after", "5s", "--body", "{"],
            &["--after", "5s", "--times", "5"],
            &["--after", "5s", "--cron", "@daily"],
            &["--after", "5s", "--timezone", "UTC"],
            &[],
        ] {
            assert!(body(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_secret_header_is_given_and_marked_or_only_marked() {
        let flags = [
            "--after=5s",
            "--secret-header=x-a: b:c",
            "--header=x-d: e",
            "--secret-header=x-d",
        ];
        let callback = &body(&flags).expect("right")["callback"];
        assert_eq!(callback["headers"], json!({"x-a": "b:c", "x-d": "e"}));
        assert_eq!(callback["secret_headers"], json!(["x-a", "x-d"]));
    }

    #[test]
    fn policies_and_results_have_flags() {
        let flags = [
            "--every",
            "5s",
            "--overlap",
            "queue-one",
            "--misfire",
            "skip",
            "--history",
            "30d",
            "--on-result",
            "http://r/",
            "--on-result-when",
            "failed,skipped",
        ];
        let task = body(&flags).expect("right");
        assert_eq!(
            (&task["overlap"], &task["misfire"], &task["history"]),
            (&json!("queue_one"), &json!({"policy": "skip"}), &json!({"for": "30d"}))
        );
        let told = json!({"url": "http://r/", "when": ["failed", "skipped"]});
        assert_eq!(task["callback"]["on_result"], told);
    }

    #[test]
    fn an_update_can_take_back_what_a_flag_has_said() {
        let change = |flags: &[&str]| {
            let line = ["task", "update", "a"].iter().chain(flags);
            let Command::Update { definition, resets, .. } = Cli::try_parse_from(line)?.args.command else {
                panic!("it is an update");
            };
            let mut change = definition.json(true)?;
            resets.add_to(&mut change)?;
            anyhow::Ok(Value::from(change))
        };
        let flags = ["--to", "http://h/", "--reset", "on-result", "--reset", "flow"];
        assert_eq!(
            change(&flags).expect("right"),
            json!({"callback": {"url": "http://h/", "on_result": null}, "flow": null})
        );
        assert!(change(&["--flow", "a", "--reset", "flow"]).is_err());
        assert!(change(&["--reset", "cron"]).is_err());
    }

    #[test]
    fn the_api_may_be_named_after_the_subcommand() {
        let line = [
            "task",
            "create",
            "--to",
            "http://h/",
            "--after",
            "5s",
            "--api",
            "http://n/",
        ];
        let args = Cli::try_parse_from(line).expect("right").args;
        let Command::Create(create) = args.command else {
            panic!("it is a create");
        };
        let body = create.body().expect("right");
        assert!(body.contains(r#""url":"http://h/""#), "{body}");
        assert_eq!(args.online.api().expect("an API").url("/x"), "http://n/x");
    }
}
