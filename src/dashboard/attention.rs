//! Turns the server's health report into rows for the overview, each with a link to the page where the problem can be
//! fixed. The server alone decides what counts as a problem.

use std::collections::BTreeMap;

use crate::fields::encoded;
use crate::findings::{Finding, Remedy, Severity};
use crate::format::{excerpt, grouped};
use crate::visit::Visit;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding, HealthReport};
use xcron_types::json::Date;
use xcron_types::language::Phrase;
use xcron_types::runs::Run;
use xcron_types::tokens::Scope;

/// Maximum number of rows per namespace and kind of finding. The last row summarises any further tasks.
const ROWS_MAX: usize = 5;

/// Builds the overview's rows from a health report. `runs` are recent runs in the visitor's namespace, from which the
/// receivers' responses are quoted.
pub(crate) fn of_report(v: &Visit, report: &HealthReport, runs: &[Run]) -> Vec<Finding> {
    // The health report lists a failed period both as an open failure and as overdue, but the period needs only one
    // row.
    let is_repeated = |own: &HealthFinding| {
        own.kind == FindingKind::Overdue
            && !own.periods.is_empty()
            && report.findings.iter().any(|other| {
                other.kind == FindingKind::OpenFailures
                    && (&other.namespace, &other.task, other.count, &other.periods)
                        == (&own.namespace, &own.task, own.count, &own.periods)
            })
    };
    let mut groups = BTreeMap::<_, Vec<&HealthFinding>>::new();
    for finding in report.findings.iter().filter(|finding| !is_repeated(finding)) {
        groups
            .entry((
                !finding.recurring,
                finding.kind,
                &finding.namespace,
                shared_cause(report, finding),
            ))
            .or_default()
            .push(finding);
    }
    let mut rows = Vec::new();
    for ((is_one_shot, ..), findings) in groups {
        // One-shot tasks usually fail in large numbers for one reason, so all with the same cause share one row.
        let last = if is_one_shot && findings[0].count > 0 && findings[0].kind != FindingKind::Channel {
            0
        } else {
            ROWS_MAX - 1
        };
        for (place, finding) in findings.iter().enumerate().take(last + 1) {
            let further = findings[place + 1..].iter().filter(|_| place == last);
            rows.push(row(v, finding, further.map(|other| other.count).sum(), runs));
        }
    }
    rows
}

/// Returns the key by which health findings about one-shot tasks share a row on the overview: their cause and reason.
/// `None` for a recurring task. A summary finding that names no task gets the key of the oldest named one.
fn shared_cause<'r>(report: &'r HealthReport, finding: &'r HealthFinding) -> Option<[&'r Option<String>; 2]> {
    let mut timers = report
        .findings
        .iter()
        .filter(|other| !other.recurring && (other.kind, &other.namespace) == (finding.kind, &finding.namespace));
    let named = if finding.task.is_some() {
        finding
    } else {
        timers.next()?
    };
    (!finding.recurring).then_some([&named.cause, &named.reason])
}

/// Builds the overview row for a finding. `further` is the number of other tasks' runs that the row also summarises.
fn row(v: &Visit, finding: &HealthFinding, further: u64, runs: &[Run]) -> Finding {
    let severity = match (finding.severity, finding.kind) {
        (FindingSeverity::Critical, _) => Severity::Critical,
        (FindingSeverity::Unfinished, _) | (_, FindingKind::Channel) => Severity::Error,
        (FindingSeverity::Note, _) => Severity::Notice,
        _ => Severity::Warning,
    };
    let foreign = finding.namespace.as_deref().filter(|name| *name != v.namespace());
    let (what, advice, remedy) = wording(v, finding, further, foreign);
    let is_own =
        |run: &&Run| foreign.is_none() && Some(&run.task) == finding.task.as_ref() && run.reason == finding.reason;
    let quote = match finding.kind {
        FindingKind::Channel => finding.reason.as_ref(),
        _ => runs.iter().find(is_own).and_then(|run| run.excerpt.as_ref()),
    };
    Finding {
        quote: quote.map(excerpt).unwrap_or_default(),
        task: finding
            .task
            .clone()
            .filter(|_| foreign.is_none() && matches!(remedy, Remedy::Page(_))),
        ..Finding::new(
            severity,
            foreign.map_or_else(
                || what.clone(),
                |name| v.t("Namespace {}: {}").with(name).with(&what).into(),
            ),
            advice,
            remedy,
        )
    }
}

/// Returns a finding's description, the label of its suggested action, and that action. `foreign` is the finding's
/// namespace if it differs from the visitor's.
fn wording(
    v: &Visit,
    finding: &HealthFinding,
    further: u64,
    foreign: Option<&str>,
) -> (String, Phrase<'static>, Remedy) {
    let page = |path: &str| {
        Remedy::Page(match foreign {
            Some(name) => format!("{path}{}namespace={name}", if path.contains('?') { '&' } else { '?' }),
            None => v.to(path),
        })
    };
    let [name, task] = [&finding.name, &finding.task].map(|text| text.as_deref().unwrap_or_default());
    let command = || Remedy::Pattern(finding.command.clone().unwrap_or_default());
    let task_page = format!("/tasks/{}", encoded(task));
    match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            let has_run = finding.reason.is_some() && finding.periods.is_empty() && finding.count == 1;
            let (advice, remedy) = match &finding.fire_id {
                _ if finding.cause.as_deref() == Some("retired") => (v.t("To list its periods:"), command()),
                _ if further > 0 && finding.kind == FindingKind::OpenFailures => {
                    (v.t("Review and retry"), page("/failed"))
                }
                _ if further > 0 && finding.cause.as_deref() == Some("retrying") && v.may(Scope::Write) => {
                    (v.t("Retry all…"), page("/retry"))
                }
                Some(run) if has_run => (v.t("See why"), page(&format!("{task_page}/runs/{run}"))),
                Some(_) => (v.t("See why"), page(&task_page)),
                None => (v.t("View all"), page("/runs")),
            };
            (about_work(v, finding, further), advice, remedy)
        }
        FindingKind::ExpiredFailures => (
            v.t("Failed runs whose tasks have expired unresolved: {}")
                .with(grouped(finding.count))
                .into(),
            v.t("Once the work is done, run:"),
            command(),
        ),
        FindingKind::Channel if !name.is_empty() => (
            v.t("Alerts are not reaching channel {}.").with(name).into(),
            v.t("Check the channel"),
            page("/alerts"),
        ),
        FindingKind::Calendar => (
            about_calendar(v, finding, name),
            v.t("Add holidays"),
            page(&format!("/calendars/{}", encoded(name))),
        ),
        FindingKind::Flow => {
            let (what, advice) = match finding.cause.as_deref() {
                Some("paused") => (v.t("{} is paused: its callbacks are queued."), v.t("Resume it")),
                _ => (v.t("{} is not responding to callbacks."), v.t("View the target")),
            };
            (
                what.with(name).into(),
                advice,
                page(&format!("/flows?search={}", encoded(name))),
            )
        }
        FindingKind::Task | FindingKind::FinishedLate if !task.is_empty() => {
            (v.times.in_text(&finding.message), v.t("See why"), page(&task_page))
        }
        FindingKind::NoAlertRule => (about_rules(v, finding), v.t("Set one up"), page("/alerts")),
        _ => (
            v.times.in_text(&v.locale.problem(&finding.message)),
            v.t("Refresh"),
            Remedy::Page(v.to("/")),
        ),
    }
}

fn about_rules(v: &Visit, finding: &HealthFinding) -> String {
    let text = match finding.cause.as_deref() {
        Some("cluster") => v.t("No alert rule covers the cluster, so nobody is told about a dead node or a full disk."),
        Some(_) => v.t("No alert rule reports some overdue work, so nobody is told."),
        None => v.t("There is no alert rule, so nobody is told about failed or overdue work."),
    };
    text.into()
}

fn about_work(v: &Visit, finding: &HealthFinding, further: u64) -> String {
    let (Some(task), Some(since)) = (finding.name.as_ref().or(finding.task.as_ref()), finding.since) else {
        return finding.message.clone();
    };
    let why = match finding.cause.as_deref().unwrap_or_default() {
        "redriving" => v.t("The retry has not succeeded yet").into(),
        "queued" => v.t("Waiting behind other runs").into(),
        "running" => v.t("Running").into(),
        "flow_paused" => v.t("Flow paused").into(),
        "held" | "frozen" => v.t("All runs are on hold").into(),
        "not_started" => v.t("The due time passed without a run").into(),
        "earlier_period" => v.t("Waiting for an earlier period").into(),
        "retired" => v.t("The task was deleted, or no longer has periods").into(),
        "parent" => v.reason("waiting_for_parent"),
        other => v.reason(finding.reason.as_deref().unwrap_or(other)),
    };
    let more = if finding.count > finding.periods.len() as u64 {
        ", …"
    } else {
        ""
    };
    let (periods, due) = (finding.periods.join(", ") + more, v.times.absolute(since));
    let what = match (finding.kind, finding.periods.is_empty()) {
        (FindingKind::Retrying, _) => v.t("A run of {} is being retried: {}").with(task),
        (FindingKind::Overdue, true) => v.t("{} is overdue, due {}: {}").with(task).with(due),
        (FindingKind::Overdue, false) => v
            .t("{} is overdue for {}, due {}: {}")
            .with(task)
            .with(periods)
            .with(due),
        (_, false) => v.t("{} has open periods, {}: {}").with(task).with(periods),
        _ if finding.count == 1 => v.t("A run of {} failed: {}").with(task),
        _ => v.t("{} runs of {} failed: {}").with(grouped(finding.count)).with(task),
    };
    match further {
        0 => what.with(why).into(),
        _ => v
            .t("{} (and {} more of other tasks)")
            .with(what.with(why))
            .with(grouped(further))
            .into(),
    }
}

fn about_calendar(v: &Visit, finding: &HealthFinding, name: &str) -> String {
    let last_day = finding
        .since
        .and_then(|at| at.to_string().get(..10)?.parse::<Date>().ok());
    last_day.map_or_else(
        || finding.message.clone(),
        |day| {
            v.t("Calendar {} has no holidays after {}: only its weekend counts then.")
                .with(name)
                .with(v.times.date(day.0))
                .into()
        },
    )
}
