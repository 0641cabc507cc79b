//! `xcron task`: creates, shows and manages tasks through the API of any node.

use std::process::ExitCode;

use backfill::Backfill;
use clap::{ArgGroup, Subcommand};
use definition::DefinitionFlags;
use failed::ResolveSelection;
use history::History;
use http::StatusCode;
use ids::{Ids, for_each};
use list::List;
use selection::Selection;
use update::Update;

use crate::exit::usage;
use crate::online::{Api, Online};
use crate::output::Show;
use crate::print;
use crate::values::{TimeFlag, future_time, on_node_clock, period_label};
use xcron_client::Request;
use xcron_types::jobs::CancelRunRequest;
use xcron_types::json::{Duration, ScheduleTime};
use xcron_types::operations::BulkAction;
use xcron_types::periods::RunPeriod;
use xcron_types::v1::{PauseRequest, TaskSpec, TouchRequest};

mod attempts;
mod backfill;
pub(super) mod body;
mod definition;
mod explain;
pub(super) mod failed;
mod history;
mod ids;
mod lifecycle;
mod list;
mod logs;
pub(super) mod paging;
mod periods;
mod retry;
mod revisions;
pub(super) mod schedule;
pub(super) mod selection;
mod update;
mod update_many;
mod wait;
mod written;

const EXAMPLES: &str = "\
Examples:
  xcron task create --id hello --after 5s --to http://127.0.0.1:9000/hook --body '{\"n\":1}'
  xcron task create --id clearing --cron '0 1 * * *' --tz Europe/Berlin --period day --to http://127.0.0.1:9000/clear --body @body.json
  xcron task create --cron '0 9 * * *' --tz UTC --exclude '* * 25,26 12 *' --jitter 5m --to http://127.0.0.1:9000/report
  xcron task create --cron '0 1 1 * *' --tz Asia/Shanghai --calendar cn --on-holiday next --to http://127.0.0.1:9000/clear
  xcron task create --id poll --fixed-delay 5s --to http://127.0.0.1:9000/poll
  xcron task ls --due
  xcron task ls --failed
  xcron task ls --health failing
  xcron task show clearing
  xcron task explain clearing
  xcron task history clearing
  xcron task logs clearing --follow
  xcron task periods clearing
  xcron task update clearing --cron '0 2 * * *' --reset on-result
  xcron task update clearing --replace-body '{\"night\":1}'
  xcron task revisions clearing
  xcron task rollback clearing 3
  xcron task move https://old.example https://new.example --dry-run
  xcron task pause hello clearing
  xcron task pause --label team=billing
  xcron task run clearing --wait
  xcron task run report --body '{\"merchant\":42}'
  xcron runs --failed --since 24h
  xcron task retry clearing --wait
  xcron task resolve clearing --note 'cleared by hand'
  xcron task retry --label team=billing

With several ids, each one is tried, and the exit code is that of the worst failure.";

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
    /// Create a task; with --id, repeating the command is safe
    Create(Box<Create>),
    /// List tasks
    List(List),
    /// Show the definition, state and latest runs of tasks
    Show(Ids),
    /// Describe when a task runs, what it waits for, and how it is doing
    Explain {
        #[command(flatten)]
        tasks: Ids,
        /// Start with the run that was scheduled for this time; without an offset, it is in the task's zone
        #[arg(long, value_name = "TIMESTAMP")]
        due: Option<ScheduleTime>,
    },
    /// List the past runs of a task, newest first
    History(History),
    /// Print the output of a task's running job, or of a past run
    Logs(logs::Logs),
    /// List the hours, days, weeks or months of a task with --period
    Periods(periods::Periods),
    /// List the ledgers of tasks that were deleted or lost --period
    Ledgers {
        /// Maximum number of ledgers to list
        #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Discard a retired ledger, with its unfinished periods
    PurgeLedger {
        #[command(flatten)]
        tasks: Ids,
        /// Why it is no longer needed, for the audit log
        #[arg(long)]
        note: String,
    },
    /// Update a task; options that are not given keep their values
    #[command(mut_arg("body", |body| body.help(update::BODY_HELP)))]
    Update(Box<Update>),
    /// List the last 20 edits of a recurring task: who, when and what
    Revisions {
        /// Task id
        id: String,
    },
    /// Put an earlier revision back; secrets keep their present values
    Rollback(revisions::Rollback),
    /// Move all tasks from one URL prefix to another; they keep their due times and runs
    Move(Box<update_many::Move>),
    /// Apply a patch to all selected tasks; they keep their due times and runs
    UpdateMany(Box<update_many::UpdateMany>),
    /// Delete tasks, and say whether their callbacks had been sent
    Delete {
        #[command(flatten)]
        tasks: Selection,
        /// Delete a task only if its callback was not sent; otherwise exit with 4, and let it go on
        #[arg(long, conflicts_with_all = ["labels", "prefix", "status", "health"])]
        if_unsent: bool,
    },
    /// Pause tasks until they are resumed
    Pause {
        #[command(flatten)]
        selection: Selection,
        /// Reason for the pause, shown with the task
        #[arg(long)]
        note: Option<String>,
        /// Resume automatically after a duration such as 2h, or at a time such as 2100-01-01T08:00:00Z; without an offset, it is in the task's zone
        #[arg(long, value_name = "TIMESTAMP|DURATION", value_parser = future_time)]
        until: Option<TimeFlag<ScheduleTime>>,
    },
    /// Resume paused tasks
    Resume(Selection),
    /// Run tasks now, in addition to their schedule
    Run {
        #[command(flatten)]
        tasks: Selection,
        /// Follow the run of one task, print its response or output, and exit with 1 unless it succeeds
        #[arg(long, conflicts_with_all = ["labels", "prefix", "status"])]
        wait: bool,
        #[command(flatten)]
        period: periods::RunFlags,
    },
    /// Reschedule the next run
    #[command(group(ArgGroup::new("when").required(true).args(["at", "after"])))]
    Touch {
        #[command(flatten)]
        tasks: Ids,
        /// New time of the next run, such as 2100-01-01T08:00:00Z; without an offset, it is in the task's zone
        #[arg(long, value_name = "TIMESTAMP")]
        at: Option<ScheduleTime>,
        /// Delay from now until the next run, such as 30m
        #[arg(long, value_name = "DURATION")]
        after: Option<Duration>,
    },
    /// Skip the next run
    SkipNext(Ids),
    /// Cancel the runs in progress; the schedule continues
    #[command(after_help = "This cancels long jobs, runs that wait for a retry, and the rest of a backfill.")]
    CancelRun {
        #[command(flatten)]
        tasks: Ids,
        /// Cancel only the run with this webhook-id
        #[arg(long = "webhook-id", value_name = "ID")]
        fire_id: Option<String>,
    },
    /// Run a past range of scheduled times, or its open periods
    Backfill(Backfill),
    /// Retry failed and waiting runs now, with their original webhook-id and day
    Retry(failed::RetryArgs),
    /// Close open failures without sending anything
    #[command(mut_arg("label", |flag| flag.help("With --since, only runs of tasks with this label, such as team=billing")))]
    #[command(mut_arg("target", |flag| flag.help("With --since, only runs whose callback has this scheme, host and port")))]
    #[command(mut_arg("run", |ids| ids.required_unless_present("expired")))]
    Resolve {
        /// Close the namespace's failures whose tasks have expired, of which only a count is left
        #[arg(long, conflicts_with_all = ["run", "since", "label", "target", "period", "dry_run"])]
        expired: bool,
        #[command(flatten)]
        runs: ResolveSelection,
        /// Why they need no retry, such as 'cleared by hand'
        #[arg(long)]
        note: String,
        /// The period to close, such as 2027-03-02
        #[arg(long, value_name = "LABEL", value_parser = period_label, conflicts_with_all = ["since", "dry_run"])]
        period: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("schedule").required(true).args(["cron", "at", "after", "every", "fixed_delay", "manual"])))]
#[command(group(ArgGroup::new("target").required(true).args(["url"])))]
struct Create {
    /// Task id [default: generated by the server]
    #[arg(long)]
    id: Option<String>,
    /// Create the task paused
    #[arg(long, conflicts_with_all = ["revive", "restart"], help_heading = "Task options")]
    paused: bool,
    /// Only check the task, and show its next runs and the request with its placeholders replaced
    #[arg(long, conflicts_with_all = ["revive", "restart"])]
    dry_run: bool,
    #[command(flatten, next_help_heading = "Task options")]
    arming: lifecycle::ArmingFlags,
    #[command(flatten)]
    definition: DefinitionFlags,
}

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(args.command.run(&args.online.api()?, args.show))?;
    Ok(ExitCode::SUCCESS)
}

impl Command {
    async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let sdk = api.sdk();
        match self {
            Self::Create(create) => create.run(api, show).await,
            Self::List(list) => list.run(api, show).await,
            Self::Show(tasks) => tasks.print(api, show, async |id| details(api, show, id).await).await,
            Self::Explain { tasks, due } => {
                let explained = async |id: &str| explain::run(api, show, id, due, tasks.ids.len() > 1).await;
                tasks.print(api, show, explained).await
            }
            Self::History(history) => history.run(api, show).await,
            Self::Logs(logs) => logs.run(api, show).await,
            Self::Periods(periods) => periods.run(api, show).await,
            Self::Ledgers { limit } => periods::list_ledgers(api, show, limit).await,
            Self::PurgeLedger { tasks, note } => {
                act(show, &tasks.ids, "purged the ledger of", |id| {
                    sdk.purge_ledger(id, &note)
                })
                .await
            }
            Self::Update(update) => update.run(api, show).await,
            Self::Revisions { id } => revisions::list(api, show, &id).await,
            Self::Rollback(rollback) => rollback.run(api, show).await,
            Self::Move(tasks) => tasks.run(api, show).await,
            Self::UpdateMany(tasks) => tasks.run(api, show).await,
            Self::Delete { tasks, .. } if tasks.is_filter() => tasks.apply(api, show, BulkAction::Delete, None).await,
            Self::Delete { tasks, if_unsent } => lifecycle::delete(api, show, &tasks.ids, if_unsent).await,
            Self::Pause { selection, note, until } => pause(api, show, &selection, note, until).await,
            Self::Resume(tasks) if tasks.is_filter() => tasks.apply(api, show, BulkAction::Resume, None).await,
            Self::Resume(tasks) => act(show, &tasks.ids, "resumed", |id| sdk.tasks().resume(id)).await,
            Self::Run { tasks, wait, period } => run_now(api, show, tasks, period.request()?, wait).await,
            Self::Touch { tasks, at, after } => {
                let touch_one = async |id: &str| {
                    let mut request = TouchRequest::default();
                    request.at = schedule::in_zone_of(api, Some(id), at).await?;
                    request.after = after;
                    touch(api, show, id, &request).await
                };
                for_each(&tasks.ids, touch_one).await
            }
            Self::SkipNext(tasks) => {
                act(show, &tasks.ids, "skipped the next run of", |id| {
                    sdk.tasks().skip_next(id)
                })
                .await
            }
            Self::CancelRun { tasks, fire_id } => {
                let cancel = CancelRunRequest { fire_id };
                act(show, &tasks.ids, "cancelled the run of", |id| {
                    sdk.cancel_run(id, &cancel)
                })
                .await
            }
            Self::Backfill(backfill) => backfill.run(api, show).await,
            Self::Retry(retry) => retry.run(api, show).await,
            Self::Resolve {
                expired: true, note, ..
            } => resolve_expired(api, show, &note).await,
            Self::Resolve { runs, note, period, .. } => match period {
                Some(label) => {
                    let resolve = |id: &str| sdk.resolve_period(id, &label, &note);
                    act(show, &runs.run, &format!("resolved period {label} of"), resolve).await
                }
                None => runs.resolve(api, show, &note).await,
            },
        }
    }
}

async fn touch(api: &Api, show: Show, id: &str, request: &TouchRequest) -> anyhow::Result<()> {
    let response = api.sdk().tasks().touch(id, request).raw().await?;
    written::report_notes(&response.body);
    show.done(id, &response.body, &format!("rescheduled {id}"))?;

    if show.is_for_people() {
        written::print_next_run(api, show, id).await;
    }
    Ok(())
}

async fn pause(
    api: &Api,
    show: Show,
    tasks: &Selection,
    note: Option<String>,
    until: Option<TimeFlag<ScheduleTime>>,
) -> anyhow::Result<()> {
    let until = on_node_clock(api, until).await?;
    if tasks.is_filter() {
        let mut pause = PauseRequest::default();
        pause.until = schedule::in_zone_of(api, None, until).await?;
        pause.note = note;
        return tasks.apply(api, show, BulkAction::Pause, Some(pause)).await;
    }
    let pause = async |id: &str| {
        let (until, note) = (schedule::in_zone_of(api, Some(id), until).await?, note.clone());
        let mut pause = PauseRequest::default();
        pause.until = until;
        pause.note = note;

        let response = api.sdk().tasks().pause(id, &pause).raw().await?;
        show.done(id, &response.body, &format!("paused {id}"))
    };
    for_each(&tasks.ids, pause).await
}

async fn resolve_expired(api: &Api, show: Show, note: &str) -> anyhow::Result<()> {
    let response = api.sdk().resolve_expired(note).send().await?;
    let count = response.value.resolved.to_string();
    show.done(&count, &response.body, &format!("resolved expired failures: {count}"))
}

async fn run_now(
    api: &Api,
    show: Show,
    tasks: Selection,
    period: Option<RunPeriod>,
    waits: bool,
) -> anyhow::Result<()> {
    if tasks.is_filter() {
        if waits {
            return Err(usage("--wait follows only one task, so it needs an id"));
        }
        return tasks.apply(api, show, BulkAction::Run, None).await;
    }
    if period.as_ref().is_none_or(|run| run.body.is_keep()) {
        retry::warn_of_open(api, &tasks.ids).await;
    }
    if waits {
        return wait::run(api, show, &tasks.ids, period).await;
    }
    let request = |id: &str| {
        period.as_ref().map_or_else(
            || api.sdk().tasks().run(id),
            |period| api.sdk().run_period(id, period).decode_as(),
        )
    };
    act(show, &tasks.ids, "queued a run of", request).await
}

/// Sends a write for each task, and reports each success as `verb ID`.
async fn act<T>(show: Show, ids: &[String], verb: &str, request: impl Fn(&str) -> Request<T>) -> anyhow::Result<()> {
    let write = async |id: &str| {
        let response = request(id).raw().await?;
        written::report_notes(&response.body);
        show.done(id, &response.body, &format!("{verb} {id}"))
    };
    for_each(ids, write).await
}

async fn details(api: &Api, show: Show, id: &str) -> anyhow::Result<()> {
    let response = api.sdk().tasks().get(id).send().await?;
    let zone = schedule::zone(&response.value.definition.schedule);
    let mut hidden = Vec::from_iter((response.value.consecutive_failures == 0).then_some("consecutive_failures"));
    if !show.is_interactive() || response.value.outcomes.is_empty() {
        return show.task(&response.body, zone, &hidden);
    }
    hidden.push("outcomes");
    show.task(&response.body, zone, &hidden)?;
    print("\n")?;
    history::print_latest(show, &response.body, zone)
}

impl Create {
    async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        if let Some(id) = self.id.as_ref().filter(|_| self.arming.is_set()) {
            let task = self.definition.definition_for(api, Some(id)).await?;
            return self.arming.run(api, show, id, &task).await;
        }

        let definition = self.definition.definition_for(api, self.id.as_deref()).await?;
        let task = new_task(definition, self.id, self.paused);
        if self.dry_run {
            return written::dry_run(show, api.sdk().tasks().create(&task)).await;
        }
        // A task with a generated id can exist only because an earlier attempt of this request has created it.
        let has_own_id = task.id.is_some();
        let response = api.sdk().tasks().create(&task).send().await?;
        if has_own_id && response.status != StatusCode::CREATED {
            return written::report_existing(show, &response.value, &response.body);
        }

        let id = &response.value.id;
        show.done(id, &response.body, &format!("created {id}"))?;
        written::report_next_run(api, show, id).await;
        written::report_notes(&response.body);
        Ok(())
    }
}

fn new_task(mut definition: TaskSpec, id: Option<String>, is_paused: bool) -> TaskSpec {
    definition.id = id;
    if is_paused {
        definition.with_pause(&PauseRequest::default())
    } else {
        definition
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn body(arguments: &[&str]) -> anyhow::Result<Value> {
        let line = ["task", "create", "--to", "http://h/"].iter().chain(arguments);
        match Cli::try_parse_from(line)?.args.command {
            Command::Create(create) => {
                let task = new_task(create.definition.definition()?, create.id, create.paused);
                Ok(serde_json::to_value(task)?)
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_create_sends_only_what_the_flags_give() {
        let task = body(&["--id", "a", "--after", "5s", "--body", r#"{"n":1}"#]).expect("valid");
        let expected =
            json!({"id": "a", "schedule": {"after": "5s"}, "callback": {"url": "http://h/", "body": {"n": 1}}});
        assert_eq!(task, expected);
        let task = body(&["--cron", "@daily", "--timezone", "Asia/Tokyo", "--at-most-once"]).expect("valid");
        assert_eq!(task["schedule"], json!({"cron": "@daily", "timezone": "Asia/Tokyo"}));
        assert_eq!(task["delivery"], "at_most_once");
    }

    #[test]
    fn methods_headers_and_labels_are_parsed() {
        let task = body(&[
            "--after=5s",
            "--method=put",
            "--header=X-Key: a:b",
            "--label=team=billing",
        ]);
        let task = task.expect("valid");
        assert_eq!(task["callback"]["headers"], json!({"X-Key": "a:b"}));
        assert_eq!(task["callback"]["method"], "PUT");
        assert_eq!(task["labels"], json!({"team": "billing"}));
    }

    #[test]
    fn cron_expressions_and_exclusions_can_be_repeated() {
        let flags = [
            "--cron=@daily",
            "--cron=0 9 * * *",
            "--exclude=*/5 * 1 * *",
            "--exclude=2027-01-01T00:00:00Z/2027-01-02T00:00:00Z",
            "--jitter=5m",
        ];
        let expected = json!({
            "any": [{"cron": "@daily"}, {"cron": "0 9 * * *"}],
            "exclude": [{"cron": "*/5 * 1 * *"}, {"from": "2027-01-01T00:00:00.000Z", "to": "2027-01-02T00:00:00.000Z"}],
            "jitter": "5m",
        });
        assert_eq!(body(&flags).expect("valid")["schedule"], expected);
    }

    #[test]
    fn malformed_and_conflicting_flags_are_refused() {
        for invalid in [
            &["--after", "5s", "--exclude", "* * * * *"][..],
            &["--after", "5s", "--header", "x"],
            &["--after", "5s", "--label", "x"],
            &["--after", "5s", "--body", "{"],
            &["--after", "5s", "--times", "5"],
            &["--after", "5s", "--cron", "@daily"],
            &["--after", "5s", "--calendar", "cn"],
            &[],
        ] {
            assert!(body(invalid).is_err(), "{invalid:?}");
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
        let callback = &body(&flags).expect("valid")["callback"];
        assert_eq!(callback["headers"], json!({"x-a": "b:c", "x-d": "e"}));
        assert_eq!(callback["secret_headers"], json!(["x-a", "x-d"]));
    }

    #[test]
    fn policies_and_results_have_flags() {
        let flags = [
            "--every=5s",
            "--overlap=queue-one",
            "--misfire=skip",
            "--history=30d",
            "--retry=patient",
            "--on-result=http://r/",
            "--on-result-when=failed,skipped",
        ];
        let task = body(&flags).expect("valid");
        assert_eq!(
            (&task["overlap"], &task["misfire"], &task["history"]),
            (&json!("queue_one"), &json!({"policy": "skip"}), &json!({"for": "30d"}))
        );
        assert_eq!(task["retry"], "patient");
        let on_result = json!({"url": "http://r/", "when": ["failed", "skipped"]});
        assert_eq!(task["callback"]["on_result"], on_result);
    }

    #[test]
    fn an_update_can_reset_an_option() {
        let patch = |flags: &[&str]| {
            let line = ["task", "update", "a"].iter().chain(flags);
            let Command::Update(update) = Cli::try_parse_from(line)?.args.command else {
                panic!("not an update");
            };
            anyhow::Ok(serde_json::to_value(update.definition.patch(&update.reset)?)?)
        };
        let flags = ["--to", "http://h/", "--reset", "on-result", "--reset", "flow"];
        assert_eq!(
            patch(&flags).expect("valid"),
            json!({"callback": {"url": "http://h/", "on_result": null}, "flow": null})
        );
        assert!(patch(&["--flow", "a", "--reset", "flow"]).is_err());
        assert!(patch(&["--reset", "cron"]).is_err());
    }

    #[test]
    fn the_api_flag_does_not_replace_the_callback_url() {
        let task = body(&["--after", "5s", "--api", "http://n/"]).expect("valid");
        assert_eq!(task["callback"]["url"], "http://h/");
    }
}
