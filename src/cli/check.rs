//! `xcron check`: one line and an exit code for a monitor, as plugins of Nagios have them.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use crate::exit::Exit;
use crate::online::{Api, Online};
use crate::print;

use xcron_types::cluster::GroupStatus;
use xcron_types::fires::FailedFilter;
use xcron_types::instant::read_duration;
use xcron_types::namespaces::NamespaceList;

/// The search for open failures must not make a monitor time out.
const READ_TIME: Duration = Duration::from_secs(2);

const TASKS_NAMED: usize = 5;

const CODES: &str = "\
Exit codes:
  0 OK
  1 WARNING   tasks run, but 'xcron cluster status' shows a problem, an alert channel is failing, a calendar is about to expire,
              or lateness exceeds --late-p99
  2 CRITICAL  the node is unreachable or not ready, or some groups have no leader
  3 UNKNOWN   the request was rejected, for example for lack of a token";

#[derive(Debug, clap::Args)]
#[command(after_help = CODES)]
pub(super) struct Args {
    /// Warn if the last minute's p99 lateness exceeds this; includes waiting for a flow's rate limit
    #[arg(long, value_name = "DURATION", value_parser = read_duration)]
    late_p99: Option<u64>,
    /// Only check that this node is ready; needs no token
    #[arg(long)]
    ready: bool,
    /// With --ready: 'node' checks /readyz?scope=node, as a container's health check should
    #[arg(long, requires = "ready", value_parser = ["cluster", "node"])]
    scope: Option<String>,
    #[command(flatten)]
    online: Online,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Level {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (level, text) = match args.online.api().and_then(|api| runtime.block_on(check(args, &api))) {
        Ok(found) => found,
        Err(error) if Exit::of_error(&error) == Exit::Unavailable => (Level::Critical, format!("{error:#}")),
        Err(error) => (Level::Unknown, format!("{error:#}")),
    };
    print(&format!("{}: {text}\n", format!("{level:?}").to_uppercase()))?;
    Ok(ExitCode::from(level as u8))
}

async fn check(args: &Args, api: &Api) -> anyhow::Result<(Level, String)> {
    api.refuse_curl()?;
    let mut ready = api.sdk().ready();
    if let Some(scope) = &args.scope {
        ready = ready.param("scope", scope);
    }
    ready.raw().await?;
    if args.ready {
        return Ok((Level::Ok, "the node is ready".to_owned()));
    }
    let (status, activity) = (api.sdk().cluster().into_future(), api.sdk().activity().into_future());
    let (status, activity) = tokio::try_join!(status, activity)?;
    let mut problems = status.problems;
    let late_ms = activity.minute.p99_ms.unwrap_or(0);
    if args.late_p99.is_some_and(|most_ms| late_ms > most_ms) {
        problems.push(format!("Callbacks are late: p99 is {late_ms} ms"));
    }
    // If namespaces cannot be listed, the cluster's status says why.
    let namespaces = api.sdk().list_namespaces().await.unwrap_or_default();
    problems.extend(of_namespaces(&namespaces));
    let open = open_failures(api).await;
    let (level, text) = if status.groups.iter().any(GroupStatus::is_leaderless) {
        (Level::Critical, problems.join("; "))
    } else if problems.is_empty() {
        (Level::Ok, "no problems".to_owned())
    } else {
        (Level::Warning, problems.join("; "))
    };
    let nodes = status.nodes.iter().filter(|node| node.alive).count();
    let (pending, waiting) = (activity.pending, activity.waiting);
    Ok((
        level,
        format!("{text}{open} | nodes={nodes} pending={pending} waiting={waiting} late_p99={late_ms}ms"),
    ))
}

/// Names a few tasks with open failures. They are no fault of the cluster, and do not change the level.
async fn open_failures(api: &Api) -> String {
    let request = api
        .sdk()
        .list_open_failures(&FailedFilter::default())
        .param("all_namespaces", true);
    let page = tokio::time::timeout(READ_TIME, request).await;
    let fires = page.into_iter().flatten().flat_map(|page| page.fires);
    let tasks: BTreeSet<String> = fires.map(|fire| format!("{}/{}", fire.namespace, fire.task)).collect();
    let named: Vec<&str> = tasks
        .iter()
        .take(TASKS_NAMED)
        .map(|task| task.trim_start_matches("default/"))
        .collect();
    match tasks.len() {
        0 => String::new(),
        1..=TASKS_NAMED => format!("; open failures: {}", named.join(", ")),
        _ => format!("; open failures: {} and more", named.join(", ")),
    }
}

/// The failing alert channels and expiring calendars.
fn of_namespaces(list: &NamespaceList) -> Vec<String> {
    let mut problems = Vec::new();
    for namespace in &list.namespaces {
        // A problem quotes a service's reply, which may hold the `|` that begins the performance data.
        let lines = namespace.problems.iter().map(|problem| problem.replace('|', "/"));
        problems.extend(lines.map(|line| format!("Namespace {}: {line}", namespace.name)));
    }
    problems
}
