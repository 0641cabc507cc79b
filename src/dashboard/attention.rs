//! Turns the server's health report into rows for the overview, each with a link to the page where the problem can be
//! fixed. The server alone decides what counts as a problem.

use std::collections::BTreeMap;

use crate::fields::encoded;
use crate::findings::{Finding, Remedy, Severity, Subject};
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
    // The key sorts recurring tasks first.
    let mut groups = BTreeMap::<_, Vec<&HealthFinding>>::new();
    for finding in &report.findings {
        if !repeats_open_failure(report, finding) {
            let is_one_shot = !finding.recurring;
            let cause = shared_cause(report, finding);
            let key = (is_one_shot, finding.kind, &finding.namespace, cause);
            groups.entry(key).or_default().push(finding);
        }
    }

    let mut rows = Vec::new();
    for findings in groups.into_values() {
        let row_count = findings.len().min(rows_max(findings[0]));
        let (shown, summarised) = findings.split_at(row_count);
        let summarised_runs = summarised.iter().map(|finding| finding.count).sum();

        for (index, finding) in shown.iter().enumerate() {
            let is_last = index + 1 == row_count;
            let further = if is_last { summarised_runs } else { 0 };
            rows.push(row(v, finding, further, runs));
        }
    }
    rows
}

/// The number of rows for a group of findings that begins with `first`.
fn rows_max(first: &HealthFinding) -> usize {
    match first.kind {
        // These have no runs that one row could summarise, and each needs its own repair.
        FindingKind::Cluster | FindingKind::Node => usize::MAX,
        // One-shot tasks usually fail in large numbers for one reason, so all with the same cause share one row.
        kind if !first.recurring && first.count > 0 && kind != FindingKind::Channel => 1,
        _ => ROWS_MAX,
    }
}

/// The health report lists a failed period both as an open failure and as overdue, but the period needs only one row.
fn repeats_open_failure(report: &HealthReport, finding: &HealthFinding) -> bool {
    if finding.kind != FindingKind::Overdue || finding.periods.is_empty() {
        return false;
    }

    report.findings.iter().any(|other| {
        let is_same_task = other.namespace == finding.namespace && other.task == finding.task;
        let has_same_periods = other.count == finding.count && other.periods == finding.periods;
        other.kind == FindingKind::OpenFailures && is_same_task && has_same_periods
    })
}

/// Returns the key by which health findings about one-shot tasks share a row on the overview: their cause and reason.
/// `None` for a recurring task. A summary finding that names no task gets the key of the oldest named one.
fn shared_cause<'r>(report: &'r HealthReport, finding: &'r HealthFinding) -> Option<[&'r Option<String>; 2]> {
    if finding.recurring {
        return None;
    }
    if finding.task.is_some() {
        return Some([&finding.cause, &finding.reason]);
    }

    let mut one_shots = report.findings.iter().filter(|other| !other.recurring);
    let oldest = one_shots.find(|other| other.kind == finding.kind && other.namespace == finding.namespace)?;
    Some([&oldest.cause, &oldest.reason])
}

/// Builds the overview row for a finding. `further` is the number of other tasks' runs that the row also summarises.
fn row(v: &Visit, finding: &HealthFinding, further: u64, runs: &[Run]) -> Finding {
    let foreign = finding.namespace.as_deref().filter(|name| *name != v.namespace());
    let text = description(v, finding, further);
    let (advice, remedy) = suggested_action(v, finding, further, foreign);
    let mut row = Finding::new(severity(finding), text, advice, remedy);

    // The recent runs, and the buttons of a task, exist only for the visitor's own namespace.
    let mut quote = None;
    if let Some(namespace) = foreign {
        row.what = v.t("Namespace {}: {}").with(namespace).with(&row.what).into();
    } else if let Some(task) = &finding.task {
        let run = runs
            .iter()
            .find(|run| run.task == *task && run.reason == finding.reason);
        quote = run.and_then(|run| run.excerpt.as_ref());
        if matches!(row.remedy, Remedy::Page(_)) {
            row.task = Some(task.clone());
        }
    }

    if finding.kind == FindingKind::Channel {
        quote = finding.reason.as_ref();
    }
    row.quote = quote.map(excerpt).unwrap_or_default();
    row
}

fn severity(finding: &HealthFinding) -> Severity {
    // A faulty node looks the same here as on the cluster's page.
    if let Some(problem) = &finding.problem
        && Subject::of(problem).is_faulty_node()
    {
        return Severity::Critical;
    }

    match (finding.severity, finding.kind) {
        (FindingSeverity::Critical, _) => Severity::Critical,
        (FindingSeverity::Unfinished, _) | (_, FindingKind::Channel) => Severity::Error,
        (FindingSeverity::Note, _) => Severity::Notice,
        _ => Severity::Warning,
    }
}

/// Words a finding in the visitor's language and time zone.
fn description(v: &Visit, finding: &HealthFinding, further: u64) -> String {
    let name = finding.name.as_deref().unwrap_or_default();

    match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => about_work(v, finding, further),
        FindingKind::ExpiredFailures => {
            let text = v.t("Failed runs whose tasks have expired unresolved: {}");
            text.with(grouped(finding.count)).into()
        }
        FindingKind::Channel if !name.is_empty() => v.t("Alerts are not reaching channel {}.").with(name).into(),
        FindingKind::Calendar => about_calendar(v, finding, name),
        FindingKind::Flow if finding.cause.as_deref() == Some("paused") => {
            v.t("{} is paused: its callbacks are queued.").with(name).into()
        }
        FindingKind::Flow => v.t("{} is not responding to callbacks.").with(name).into(),
        FindingKind::NoAlertRule => about_rules(v, finding),
        _ => v.times.in_text(&finding.text(v.locale.0)),
    }
}

/// Returns the label of a finding's suggested action, and that action. `foreign` is the finding's namespace if it
/// differs from the visitor's.
fn suggested_action(
    v: &Visit,
    finding: &HealthFinding,
    further: u64,
    foreign: Option<&str>,
) -> (Phrase<'static>, Remedy) {
    let name = finding.name.as_deref().unwrap_or_default();
    let task = finding.task.as_deref().unwrap_or_default();
    let cause = finding.cause.as_deref();
    let command = || Remedy::Pattern(finding.command.clone().unwrap_or_default());

    let (label, path) = match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            // A retired ledger has no page.
            if cause == Some("retired") {
                return (v.t("To list its periods:"), command());
            }
            link_for_work(v, finding, further)
        }
        FindingKind::ExpiredFailures => return (v.t("Once the work is done, run:"), command()),
        FindingKind::Channel if !name.is_empty() => (v.t("Check the channel"), "/alerts".to_owned()),
        FindingKind::Calendar => (v.t("Add holidays"), format!("/calendars/{}", encoded(name))),
        FindingKind::Flow if cause == Some("paused") => (v.t("Resume it"), format!("/flows?search={}", encoded(name))),
        FindingKind::Flow => (v.t("View the target"), format!("/flows?search={}", encoded(name))),
        FindingKind::Task | FindingKind::FinishedLate if !task.is_empty() => {
            (v.t("See why"), format!("/tasks/{}", encoded(task)))
        }
        FindingKind::NoAlertRule => (v.t("Set one up"), "/alerts".to_owned()),
        _ => return (v.t("Refresh"), Remedy::Page(v.to("/"))),
    };

    let link = match foreign {
        Some(namespace) if path.contains('?') => format!("{path}&namespace={namespace}"),
        Some(namespace) => format!("{path}?namespace={namespace}"),
        None => v.to(path),
    };
    (label, Remedy::Page(link))
}

/// Returns the label and the path of the most specific page that covers all unfinished runs of a row.
fn link_for_work(v: &Visit, finding: &HealthFinding, further: u64) -> (Phrase<'static>, String) {
    if further > 0 {
        if finding.kind == FindingKind::OpenFailures {
            return (v.t("Review and retry"), "/failed".to_owned());
        }
        if finding.cause.as_deref() == Some("retrying") && v.may(Scope::Write) {
            return (v.t("Retry all…"), "/retry".to_owned());
        }
    }

    let task_page = format!("/tasks/{}", encoded(finding.task.as_deref().unwrap_or_default()));
    let is_single_run = finding.reason.is_some() && finding.periods.is_empty() && finding.count == 1;
    match &finding.fire_id {
        Some(run) if is_single_run => (v.t("See why"), format!("{task_page}/runs/{run}")),
        Some(_) => (v.t("See why"), task_page),
        None => (v.t("View all"), "/runs".to_owned()),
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

/// Says why the finding's work is unfinished.
fn cause_text(v: &Visit, finding: &HealthFinding) -> String {
    match finding.cause.as_deref().unwrap_or_default() {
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
    }
}

/// Describes a task's overdue, failed or retrying runs, and counts the `further` runs of other tasks.
fn about_work(v: &Visit, finding: &HealthFinding, further: u64) -> String {
    let task = finding.name.as_ref().or(finding.task.as_ref());
    let (Some(task), Some(since)) = (task, finding.since) else {
        return finding.message.clone();
    };
    let due = v.times.absolute(since);

    let has_periods = !finding.periods.is_empty();
    let mut periods = finding.periods.join(", ");
    if finding.count > finding.periods.len() as u64 {
        periods.push_str(", …");
    }

    // The last placeholder of each sentence is for the cause.
    let sentence = match finding.kind {
        FindingKind::Retrying => v.t("A run of {} is being retried: {}").with(task),
        FindingKind::Overdue if has_periods => v
            .t("{} is overdue for {}, due {}: {}")
            .with(task)
            .with(periods)
            .with(due),
        FindingKind::Overdue => v.t("{} is overdue, due {}: {}").with(task).with(due),
        _ if has_periods => v.t("{} has open periods, {}: {}").with(task).with(periods),
        _ if finding.count == 1 => v.t("A run of {} failed: {}").with(task),
        _ => v.t("{} runs of {} failed: {}").with(grouped(finding.count)).with(task),
    };
    let sentence = sentence.with(cause_text(v, finding));
    if further == 0 {
        return sentence.into();
    }

    let summary = v.t("{} (and {} more of other tasks)");
    summary.with(sentence).with(grouped(further)).into()
}

fn about_calendar(v: &Visit, finding: &HealthFinding, name: &str) -> String {
    let last_day = finding
        .since
        .and_then(|at| at.to_string().get(..10)?.parse::<Date>().ok());
    let Some(Date(last_day)) = last_day else {
        return finding.message.clone();
    };

    let text = v.t("Calendar {} has no holidays after {}: only its weekend counts then.");
    text.with(name).with(v.times.date(last_day)).into()
}
