//! `xcron import`: creates the tasks, flows, quotas, calendars, channels and alert rules of an export through the public API. It changes no existing definition.
//! `import/foreign.rs` does the same for the jobs of another scheduler, and `import/undelete.rs` undoes deletes.
//!
//! Reads lines of `xcron export` from standard input or a file (`import/parts.rs`). A task that the node refuses, for example
//! because another task has its id, is reported on standard error, and the exit code is 1. The history of runs is not imported.

use std::collections::BTreeMap;
use std::fs::File;
use std::future::ready;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use foreign::Foreign;
use futures_util::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use lines::Incomplete;
use parts::{Part, Parts};
use requests::TaskResult;
use serde_json::json;

use crate::complain;
use crate::online::Online;
use crate::output::Format;
use xcron_client::Client;
use xcron_core::directory::resource::RESOURCES;
use xcron_core::export::QuotaLine;
use xcron_runtime::clock::Clock;
use xcron_types::limits::QUOTAS_MAX;
use xcron_types::problem::{Code, Problem};
use xcron_types::text::counted;
use xcron_types::text_file::Utf8Stream;

mod crontab;
mod dkron;
mod foreign;
mod found;
mod ledgers;
mod limits;
mod lines;
mod named;
mod origins;
mod parts;
mod plan;
mod policies;
mod reimport;
mod requests;
mod undelete;
mod worker;
pub(super) mod zone;

/// Parts of the input that are sent at the same time.
const PARTS_AT_ONCE: usize = 8;

const EXAMPLES: &str = "\
Examples:
  xcron import tasks.ndjson
  xcron export --data old/xcron-data | xcron import --overdue run
  xcron import --undelete deleted.ndjson --prefix order- --only-bulk --dry-run
  xcron import --from crontab crontab.txt --worker jobs.toml --dry-run
  xcron import --from crontab crontab.txt --worker jobs.toml --paused
  xcron import --from crontab crontab.txt --to http://127.0.0.1:9000/run/{id}

An import is safe to repeat: existing tasks are left unchanged, except that an edited crontab updates its tasks.";

/// Arguments of `xcron import`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, group = clap::ArgGroup::new("mode").args(["from", "undelete"]))]
pub(super) struct Args {
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    foreign: Foreign,
    #[command(flatten)]
    undelete: undelete::Undelete,
    /// Write nothing: check and count the input; with --from or --undelete, show what would become of each task
    #[arg(long)]
    dry_run: bool,
    /// Skip [default] or run the timers and at-most-once runs that have come due since the export, and so may have been sent
    #[arg(long, value_name = "WHAT", value_parser = ["skip", "run"], conflicts_with = "from")]
    overdue: Option<String>,
    /// Output of 'xcron export', or another scheduler's jobs (see --from) [default: standard input]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

/// How many lines had each result.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    created: u64,
    taken: u64,
    past: u64,
    refused: u64,
    /// Flows and quotas that are as exported, and those that are not.
    limits: u64,
    limits_refused: u64,
    /// Channels and alert rules are among them.
    has_alerting: bool,
    has_calendars: bool,
    /// The number of tasks whose unfinished runs the export has only counted, and the name of the first.
    with_only_counts: Option<(u64, String)>,
    is_truncated: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args, clock: &dyn Clock) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let api = args.online.api()?;
    if let Some(scheduler) = args.foreign.scheduler() {
        let file = args.file.as_deref();
        return runtime.block_on(
            args.foreign
                .run(&api, scheduler, file, clock, args.dry_run, args.format),
        );
    }
    api.refuse_curl()?;
    if !args.undelete.is_requested {
        api.refuse_namespace()?;
    }
    let input: Box<dyn Read> = match &args.file {
        Some(path) => Box::new(File::open(path).with_context(|| format!("cannot open {}", path.display()))?),
        None => Box::new(io::stdin()),
    };
    let input = BufReader::new(Utf8Stream::new(input));
    if args.undelete.is_requested {
        return runtime.block_on(
            args.undelete
                .run(&api, lines::Lines::new(input), args.dry_run, args.format),
        );
    }

    let runs_overdue = args.overdue.as_deref() == Some("run");
    let parts = Parts::new(input);
    if args.dry_run {
        count_input(parts, args.format)?;
        return Ok(ExitCode::SUCCESS);
    }

    let progress = progress();
    let tally = runtime.block_on(import(api.auxiliary_client(), parts, runs_overdue, &progress));
    progress.finish_and_clear();
    let tally = tally?;
    if let Some((count, first)) = &tally.with_only_counts {
        complain(&format!(
            "warning: the release that wrote this export left out unfinished runs and open failures (tasks: {count}, such as \
             {first}); to keep them, export again with this one"
        ));
    }
    if tally.taken > 0 {
        complain("next: if those ids belong to tasks that were deleted by mistake, import again with --undelete");
    }
    if tally.past > 0 {
        complain("next: import again with --overdue run to run the overdue timers");
    }
    let result = json!({
        "tasks": { "imported": tally.created, "id_in_use": tally.taken, "overdue": tally.past, "rejected": tally.refused },
        "resources": { "imported": tally.limits, "rejected": tally.limits_refused },
    });
    args.format.result(&summary(&tally), &result)?;
    ensure!(!tally.is_truncated, Incomplete::Truncated);
    Ok(
        if tally.taken + tally.past + tally.refused + tally.limits_refused == 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        },
    )
}

/// The dry run of an export's import: reads all of the input, and counts what would be sent.
fn count_input(parts: Parts<impl BufRead>, format: Format) -> anyhow::Result<()> {
    let mut tasks = 0;
    let mut resources = 0;
    for part in parts {
        let part = part?;
        tasks += part.tasks.len() as u64;
        resources += (part.flows.len() + part.quotas.len() + part.moves.len() + part.named.len()) as u64;
    }

    let text = format!(
        "dry run: would send {} and {}; the cluster has not checked them\n",
        counted(tasks, "task"),
        counted(resources, "resource")
    );
    let result = json!({ "dry_run": true, "tasks": { "read": tasks }, "resources": { "read": resources } });
    format.result(&text, &result)
}

/// Counts the tasks on a terminal; elsewhere it shows nothing.
fn progress() -> ProgressBar {
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{spinner} {human_pos} tasks, {per_sec}");
    bar.with_style(style.expect("the template is a valid constant"))
}

/// Flows come before the tasks that follow them, so that none of these passes a limit. Quotas come last, because they would refuse
/// tasks that the old cluster had before its quotas were set.
async fn import(
    client: &Client,
    parts: Parts<impl BufRead>,
    runs_overdue: bool,
    progress: &ProgressBar,
) -> anyhow::Result<Tally> {
    let (mut tally, mut quotas) = (Tally::default(), BTreeMap::new());
    // stderr may be closed; the counts at the end are enough then.
    let refuse = |name: &str, why: &str| progress.suspend(|| complain(&format!("not imported: {name}: {why}")));
    let count_limit = |tally: &mut Tally, name: String, outcome: limits::Outcome| match outcome {
        limits::Outcome::MatchesExport => tally.limits += 1,
        limits::Outcome::NotImported(why) => {
            tally.limits_refused += 1;
            refuse(&name, &why);
        }
    };
    let raised = tokio::sync::OnceCell::new();
    let parts = stream::iter(parts).then(|part| async {
        let part = part?;
        if !part.tasks.is_empty() {
            raised.get_or_init(|| raise_generations(client)).await;
        }
        with_flows(client, part).await
    });
    // Nothing follows a part whose flows have failed.
    let parts = parts.scan(false, |has_failed, part| {
        ready((!std::mem::replace(has_failed, part.is_err())).then_some(part))
    });
    let parts = parts.map(|part| async {
        let (mut part, flows) = part?;
        ledgers::import_early(client, &part.ledgers).await?;
        let mut tasks = requests::create_tasks(client, std::mem::take(&mut part.tasks), runs_overdue).await?;
        ledgers::import(client, std::mem::take(&mut part.ledgers), &mut tasks).await?;
        anyhow::Ok((part, flows, tasks))
    });
    let mut parts = std::pin::pin!(parts.buffered(PARTS_AT_ONCE));
    while let Some(imported) = parts.next().await {
        let (part, flows, tasks) = match imported {
            // The quotas that were read are still imported.
            Err(error) if error.downcast_ref() == Some(&Incomplete::Truncated) => {
                tally.is_truncated = true;
                break;
            }
            imported => imported?,
        };
        for (name, outcome) in flows {
            count_limit(&mut tally, name, outcome);
        }
        tally.has_alerting |= part.named.iter().any(|named| named.kind.word != "calendar");
        tally.has_calendars |= part.named.iter().any(|named| named.kind.word == "calendar");
        for TaskResult { name, result } in tasks {
            if let Some(why) = count(&mut tally, &result) {
                refuse(&name, &why);
            }
            progress.inc(1);
        }
        for name in part.with_unlisted_failures {
            tally.refused += 1;
            refuse(&name, "some of its open failures, which the export lacks");
        }
        for name in part.with_only_counts {
            tally.with_only_counts.get_or_insert((0, name)).0 += 1;
        }
        quotas.extend(part.quotas.into_iter().map(|line| (line.namespace.clone(), line)));
        ensure!(
            quotas.len() - usize::from(quotas.contains_key(QuotaLine::DEFAULT)) <= QUOTAS_MAX,
            "the input has more than {QUOTAS_MAX} quotas, the limit of a cluster"
        );
    }
    for (namespace, line) in quotas {
        let outcome = limits::import_quota(client, &line).await?;
        count_limit(&mut tally, format!("the quota of {namespace}"), outcome);
    }
    Ok(tally)
}

/// Imports the flows and moves of a part, and waits until every node knows them. Then imports its calendars, channels and alert rules. Each outcome has a name.
async fn with_flows(client: &Client, part: Part) -> anyhow::Result<(Part, Vec<(String, limits::Outcome)>)> {
    let mut outcomes = Vec::new();
    for (flow, owner) in &part.flows {
        let name = format!("flow {:?} of {}", flow.name, flow.namespace);
        outcomes.push((name, limits::import_flow(client, flow, owner.as_deref()).await?));
    }
    for line in &part.moves {
        let name = format!("the move from {} of {}", line.origins.from, line.namespace);
        outcomes.push((name, limits::import_move(client, line).await?));
    }
    if !outcomes.is_empty() {
        tokio::time::sleep(limits::SPREAD).await;
    }
    for kind in RESOURCES {
        for one in part.named.iter().filter(|one| one.kind.word == kind.word) {
            let name = format!("{} {:?} of {}", kind.noun, one.line.name, one.line.namespace);
            outcomes.push((name, named::import(client, one).await?));
        }
    }
    Ok((part, outcomes))
}

/// Raises the `xcron-generation` header of future callbacks above that of any older cluster, so that receivers that
/// check it do not reject the imported tasks' callbacks as stale. If the node refuses, only a warning is printed,
/// because a token that is limited to a namespace cannot do this.
async fn raise_generations(client: &Client) {
    if let Err(error) = client.raise_generations().await
        && error.status().is_some()
    {
        complain(&format!(
            "warning: receivers that check xcron-generation may refuse these tasks until an operator calls \
             POST /v1/cluster/generations:raise ({error})"
        ));
    }
}

/// Counts the result of a task. Returns the reason if it was not created.
fn count(tally: &mut Tally, result: &Result<(), Problem>) -> Option<String> {
    let counter = match result {
        Ok(()) => &mut tally.created,
        Err(refused) => match refused.code {
            Code::IdTaken | Code::Deleted => &mut tally.taken,
            Code::Past => &mut tally.past,
            _ => &mut tally.refused,
        },
    };
    *counter += 1;
    result.as_ref().err().map(|refused| refused.detail.clone())
}

fn summary(tally: &Tally) -> String {
    let Tally {
        created,
        taken,
        past,
        refused,
        limits,
        limits_refused,
        ..
    } = tally;
    let kinds = match (tally.has_calendars, tally.has_alerting) {
        (false, false) => "flows and quotas",
        (false, true) => "flows, quotas, channels and alert rules",
        (true, false) => "flows, quotas and calendars",
        (true, true) => "flows, quotas, calendars, channels and alert rules",
    };
    let limits = match limits + limits_refused {
        0 => String::new(),
        all => format!("{kinds} imported or already present: {limits} of {all}\n"),
    };
    format!(
        "tasks: {created} imported or already present, {taken} with an id in use, {past} overdue, {refused} rejected\n{limits}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = r#"{"v":1,"task":{"id":"t"},"state":{"life":"pending"}}"#;

    async fn import(input: &[u8]) -> anyhow::Result<Tally> {
        let parts = Parts::new(input);
        super::import(
            &Client::new("http://127.0.0.1:1")?,
            parts,
            false,
            &ProgressBar::hidden(),
        )
        .await
    }

    #[test]
    fn every_refused_task_has_a_reason() {
        let mut tally = Tally::default();
        let codes = [Code::IdTaken, Code::Deleted, Code::Past, Code::BadUrl];
        for code in codes {
            let refused = Problem::new(code.clone(), format!("because {code}"));
            assert_eq!(count(&mut tally, &Err(refused)), Some(format!("because {code}")));
        }
        assert_eq!(count(&mut tally, &Ok(())), None);
        assert_eq!((tally.created, tally.taken, tally.past, tally.refused), (1, 2, 1, 1));
    }

    #[tokio::test]
    async fn an_input_of_blank_lines_is_empty() {
        let error = import(b"\n  \n").await.expect_err("no line");
        assert_eq!(error.downcast_ref(), Some(&Incomplete::Empty));
    }

    #[tokio::test]
    async fn an_invalid_line_is_refused_with_its_number() {
        let error = import(b"{}\n").await.expect_err("no line");
        assert!(error.to_string().contains("line 1"), "{error:#}");
        let later = LINE.replace("\"v\":1", "\"v\":3");
        let error = import(later.as_bytes()).await.expect_err("an unknown format");
        assert!(error.to_string().contains("version 3"), "{error:#}");
    }
}
