//! `xcron check`: the health report as one line and an exit code for a monitor, as plugins of Nagios have them.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::ExitCode;

use serde::Serialize;

use crate::exit::Exit;
use crate::online::{Api, Online};
use crate::output::Format;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding, HealthReport};
use xcron_types::id::DEFAULT;
use xcron_types::instant::read_duration;
use xcron_types::text::escaped;

const TASKS_NAMED: usize = 5;

const CODES: &str = "\
Exit codes:
  0 OK        nothing needs attention
  0 ATTENTION work is at risk; a monitor should use --strict
  1 WARNING   work has failed or is overdue, creates keep being refused, 'xcron cluster status' shows a problem, an alert channel
              is failing, a calendar is about to expire, or lateness exceeds --late-p99; with --strict, also risks to work, and
              a slow disk or CPU
  2 CRITICAL  the node is unreachable or not ready, or some groups have no leader
  3 UNKNOWN   the request was rejected, for example for lack of a token, or unfinished work could not be read;
              with --strict, also if another part could not be read";

#[derive(Debug, clap::Args)]
#[command(after_help = CODES)]
pub(super) struct Args {
    /// Warn if the last minute's p99 lateness exceeds this; includes waiting for a flow's rate limit
    #[arg(long, value_name = "DURATION", value_parser = read_duration)]
    late_p99: Option<u64>,
    /// Also warn of risks to work, such as an absent node or an expiring token; use this in monitors
    #[arg(long, conflicts_with = "ready")]
    strict: bool,
    /// After the first line, list each finding with the command that fixes it
    #[arg(long, conflicts_with = "ready")]
    details: bool,
    /// Only check that this node is ready; needs no token
    #[arg(long)]
    ready: bool,
    /// With --ready: 'node' checks /readyz?scope=node, as a container's health check should
    #[arg(long, requires = "ready", value_parser = ["cluster", "node"])]
    scope: Option<String>,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    format: Format,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    /// Work is at risk, which fails only a strict check.
    Attention,
    Warning,
    Critical,
    Unknown,
}

impl Level {
    pub(super) fn exit_code(self) -> u8 {
        match self {
            Self::Ok | Self::Attention => 0,
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        }
    }
}

/// The result of a check, as `-o json` prints it.
#[derive(Serialize)]
struct CheckResult {
    level: Level,
    summary: String,
    #[serde(flatten)]
    figures: ClusterFigures,
    /// `None` with `--ready`, and if the check has failed.
    #[serde(flatten)]
    report: Option<HealthReport>,
}

/// The figures of the whole cluster. Each is `None` unless the check covers it.
#[derive(Default, Serialize)]
struct ClusterFigures {
    nodes: Option<usize>,
    pending: Option<u64>,
    waiting: Option<u64>,
    late_p99_ms: Option<u64>,
}

impl CheckResult {
    fn without_report(level: Level, summary: String) -> Self {
        Self {
            level,
            summary,
            figures: ClusterFigures::default(),
            report: None,
        }
    }

    /// The line for a monitor. With `has_details`, each finding follows it.
    fn text(&self, has_details: bool) -> String {
        let level = format!("{:?}", self.level).to_uppercase();
        let mut line = format!("{level}: {}", self.summary);
        let Some(report) = &self.report else {
            return line + "\n";
        };

        // Writing to a `String` cannot fail.
        line.push_str(" |");
        let figures = &self.figures;
        if let (Some(nodes), Some(pending), Some(waiting)) = (figures.nodes, figures.pending, figures.waiting) {
            let _ = write!(line, " nodes={nodes} pending={pending} waiting={waiting}");
        }
        if let Some(late_ms) = figures.late_p99_ms {
            let _ = write!(line, " late_p99={late_ms}ms");
        }
        let _ = write!(
            line,
            " overdue={} open_failures={}",
            report.overdue, report.open_failures
        );

        // A failed period is both overdue and an open failure, but needs only one entry.
        let mut lines = vec![line];
        let mut printed = BTreeSet::new();
        for finding in &report.findings {
            if has_details && printed.insert(sentence(finding)) {
                lines.push(format!("{}: {}", finding.kind, sentence(finding)));
                lines.extend(finding.command.iter().map(|command| format!("  {}", escaped(command))));
            }
        }
        lines.join("\n") + "\n"
    }
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = match args.online.api().and_then(|api| runtime.block_on(check(args, &api))) {
        Ok(result) => result,
        Err(error) if Exit::of_error(&error) == Exit::Unavailable => {
            CheckResult::without_report(Level::Critical, format!("{error:#}"))
        }
        Err(error) => CheckResult::without_report(Level::Unknown, format!("{error:#}")),
    };
    args.format.result(&result.text(args.details), &result)?;
    Ok(ExitCode::from(result.level.exit_code()))
}

async fn check(args: &Args, api: &Api) -> anyhow::Result<CheckResult> {
    api.refuse_curl()?;

    // With `--ready` the question is about one node, so another node must not respond in its place.
    let mut ready = if args.ready {
        api.sdk().ready()
    } else {
        api.client_of_responding_node().await.ready()
    };
    if let Some(scope) = &args.scope {
        ready = ready.param("scope", scope);
    }
    ready.raw().await?;
    if args.ready {
        return Ok(CheckResult::without_report(Level::Ok, "the node is ready".to_owned()));
    }
    let mut report = api.sdk().health_report().await?;

    let mut figures = ClusterFigures::default();
    // The figures of the cluster need a token for all namespaces.
    if report.namespace.is_none() || args.late_p99.is_some() || api.sdk().whoami().await?.namespace.is_none() {
        let (status, activity) = (api.sdk().cluster().into_future(), api.sdk().activity().into_future());
        let (status, activity) = tokio::try_join!(status, activity)?;
        let late_ms = activity.minute.p99_ms.unwrap_or(0);
        if args.late_p99.is_some_and(|most_ms| late_ms > most_ms) {
            let line = format!("Callbacks are late: p99 is {late_ms} ms");
            report
                .findings
                .push(HealthFinding::new(FindingKind::Cluster, None, line));
        }

        figures.nodes = Some(status.nodes.iter().filter(|node| node.alive).count());
        figures.pending = Some(activity.pending);
        figures.waiting = Some(activity.waiting);
        figures.late_p99_ms = Some(late_ms);
    }

    Ok(CheckResult {
        level: level_of(&report, args.strict),
        summary: summary(&report),
        figures,
        report: Some(report),
    })
}

fn level_of(report: &HealthReport, is_strict: bool) -> Level {
    let has = |is_wanted: fn(&HealthFinding) -> bool| report.findings.iter().any(is_wanted);
    let has_unread_work =
        has(|finding| finding.kind == FindingKind::Unknown && finding.cause.as_deref() == Some("work"));

    match report.findings.iter().map(|finding| finding.severity).min() {
        Some(FindingSeverity::Critical) => Level::Critical,
        Some(FindingSeverity::Warning) => Level::Warning,
        Some(FindingSeverity::Unfinished) if is_strict || has(is_failed_or_overdue) || has(is_refusing_creates) => {
            Level::Warning
        }
        _ if is_strict && has(HealthFinding::is_slow_machine) => Level::Warning,
        Some(FindingSeverity::Unknown) if is_strict => Level::Unknown,
        _ if has_unread_work => Level::Unknown,
        Some(FindingSeverity::Unfinished) => Level::Attention,
        _ => Level::Ok,
    }
}

fn is_failed_or_overdue(finding: &HealthFinding) -> bool {
    matches!(
        finding.kind,
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::ExpiredFailures
    )
}

/// A refused create is work that will not be done.
fn is_refusing_creates(finding: &HealthFinding) -> bool {
    finding.kind == FindingKind::RefusedCreates
}

/// The problems in full, then a few names for each kind of unfinished work, then the notes.
fn summary(report: &HealthReport) -> String {
    let is_problem = |finding: &&HealthFinding| {
        (finding.needs_attention() && !is_failed_or_overdue(finding))
            || finding.kind == FindingKind::Calendar
            || finding.cause.as_deref() == Some("settings")
    };
    let mut parts: Vec<String> = report.findings.iter().filter(is_problem).map(sentence).collect();
    let work = [
        (FindingKind::Overdue, "overdue"),
        (FindingKind::OpenFailures, "open failures"),
        (FindingKind::ExpiredFailures, "expired failures in namespace"),
        (FindingKind::Retrying, "retrying"),
        (FindingKind::Flow, "stopped flows"),
    ];
    parts.extend(
        work.into_iter()
            .filter_map(|(kind, heading)| names(report, kind, heading)),
    );
    if parts.is_empty() {
        parts.push("no problems".to_owned());
    }

    // A finding with a `cause` is about a gap between the rules, not about a namespace without any.
    let mut without_rules = report.clone();
    without_rules.findings.retain(|finding| finding.cause.is_none());
    parts.extend(names(
        &without_rules,
        FindingKind::NoAlertRule,
        "no alert rule in namespace",
    ));
    let gaps =
        (report.findings.iter()).filter(|finding| finding.kind == FindingKind::NoAlertRule && finding.cause.is_some());
    parts.extend(gaps.map(sentence));
    parts.join("; ")
}

fn names(report: &HealthReport, kind: FindingKind, heading: &str) -> Option<String> {
    let name = |finding: &HealthFinding| {
        let namespace = finding.namespace.as_deref().unwrap_or(DEFAULT);
        match finding.name.as_ref().or(finding.task.as_ref()) {
            Some(name) if namespace == DEFAULT => name.clone(),
            Some(name) => format!("{namespace}/{name}"),
            None => namespace.to_owned(),
        }
    };
    let mut found = report.findings.iter().filter(|finding| finding.kind == kind);
    let named: Vec<String> = found.by_ref().take(TASKS_NAMED).map(name).collect();
    let more = found.next().map_or("", |_| " and more");
    (!named.is_empty()).then(|| format!("{heading}: {}{more}", plain(&named.join(", "))))
}

/// A timer's key or a service's reply can hold control characters, and the `|` that begins the performance data.
fn plain(text: &str) -> String {
    escaped(text).replace('|', "/")
}

fn sentence(finding: &HealthFinding) -> String {
    let message = plain(finding.message.trim_end_matches('.'));
    match &finding.namespace {
        Some(namespace) => format!("Namespace {namespace}: {message}"),
        None => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_that_keep_being_refused_fail_a_plain_check() {
        let refusal = HealthFinding::new(FindingKind::RefusedCreates, Some("shop"), "Creates are refused");
        let report = HealthReport::new(None, vec![refusal]);
        assert_eq!(level_of(&report, false).exit_code(), 1);
    }
}
