//! What needs attention in a namespace: failing tasks and targets, and what keeps runs or alerts from happening.

use crate::failed::Failures;
use crate::fields::encoded;
use crate::findings::{Finding, Remedy, Severity};
use crate::format::{excerpt, grouped, title_of};
use crate::status::runs_of;
use crate::visit::Visit;
use xcron_types::alerts::Channel;
use xcron_types::calendars::Calendar;
use xcron_types::flows::Flow;
use xcron_types::runs::Run;
use xcron_types::task::Verdict;
use xcron_types::tasks::TaskInfo;

/// Findings of one kind. Their pages have the rest.
pub(crate) const EACH_MAX: usize = 4;
/// A run is overdue if it has no result after this time, which is longer than the default timeout of an attempt.
const OVERDUE_MS: u64 = 15_000;

/// The recurring tasks whose last run failed, and then the other failed runs that nobody has retried.
pub(crate) fn of_failures(v: &Visit, failing: &[TaskInfo], failures: &Failures) -> Vec<Finding> {
    let periods = of_periods(v, failures);
    let failing: Vec<&TaskInfo> = failing
        .iter()
        .filter(|task| periods.iter().all(|found| found.task.as_ref() != Some(&task.id)))
        .collect();
    let named = &failing[..failing.len().min(EACH_MAX)];
    let of_task = |task: &TaskInfo| {
        let last = runs_of(task).into_iter().rfind(|run| run.verdict == Verdict::Failed);
        let reason = v.reason(last.map_or("unknown", |last| &last.reason));
        let what = match task.consecutive_failures {
            ..=1 => v.t("{} failed on its last run: {}").with(title_of(task)),
            count => v
                .t("{} has failed {} times in a row: {}")
                .with(title_of(task))
                .with(grouped(count)),
        };
        let path = last.map_or_else(
            || v.task(&task.id, ""),
            |last| v.run_page(&task.id, last.fire_id.as_deref(), last.due_at),
        );
        Finding {
            quote: failures.quote(|run| run.task == task.id),
            task: Some(task.id.clone()),
            ..Finding::new(Severity::Error, what.with(reason), v.t("See why"), Remedy::Page(path))
        }
    };
    let mut found: Vec<Finding> = named.iter().copied().map(of_task).collect();
    if failing.len() > named.len() {
        let all = Remedy::Page(v.to("/schedules?health=failing"));
        found.push(Finding::new(
            Severity::Error,
            v.t("More schedules are failing."),
            v.t("View all"),
            all,
        ));
    }
    let others = failures.groups(|fire| {
        periods.iter().all(|found| found.task.as_ref() != Some(&fire.task))
            && named.iter().all(|task| task.id != fire.task)
    });
    found.extend(others.iter().take(EACH_MAX).map(|group| {
        let (latest, reason) = (group.fires[0], v.reason(group.reason));
        let more = if failures.list.is_complete() { "" } else { "+" };
        let is_single = group.fires.len() == 1 && more.is_empty();
        let (what, advice, path) = if is_single {
            let path = v.run_page(&latest.task, latest.outcome.fire_id.as_deref(), latest.outcome.due_at);
            (v.t("A run of {} failed: {}").with(&latest.task), v.t("See why"), path)
        } else {
            let what = v.t("{} runs to {} failed: {}").with(grouped(group.fires.len()) + more);
            let path = v.to(format!("/failed?target={}", encoded(group.target)));
            (what.with(group.target), v.t("Review and retry"), path)
        };
        Finding {
            quote: group.quote.clone(),
            task: is_single.then(|| latest.task.clone()),
            ..Finding::new(Severity::Error, what.with(reason), advice, Remedy::Page(path))
        }
    }));
    periods.into_iter().chain(found).collect()
}

/// The open periods of each task. A later success does not close them.
fn of_periods(v: &Visit, failures: &Failures) -> Vec<Finding> {
    let mut open: Vec<_> = failures
        .list
        .entries
        .iter()
        .filter_map(|fire| Some((&fire.task, fire.outcome.period.as_deref()?)))
        .collect();
    open.sort_unstable();
    let of_task = |own: &[(&String, &str)]| {
        let labels: Vec<_> = own
            .iter()
            .take(EACH_MAX)
            .map(|(_, label)| *label)
            .chain((own.len() > EACH_MAX).then_some("…"))
            .collect();
        let (task, what) = (own[0].0, v.t("{} has open periods: {}"));
        Finding {
            quote: failures.quote(|run| run.task == *task),
            task: Some(task.clone()),
            ..Finding::new(
                Severity::Error,
                what.with(task).with(labels.join(", ")),
                v.t("Review and retry"),
                Remedy::Page(v.task(task, "")),
            )
        }
    };
    open.chunk_by(|one, next| one.0 == next.0)
        .take(EACH_MAX)
        .map(of_task)
        .collect()
}

/// A failure stays open until its retry has succeeded.
pub(crate) fn of_retried(v: &Visit, failures: &Failures) -> Option<Finding> {
    let fire = failures.retried.first()?;
    let what = v
        .t("The retry of a failed run of {} has not succeeded yet.")
        .with(&fire.task);
    let path = v.run_page(&fire.task, fire.outcome.fire_id.as_deref(), fire.outcome.due_at);
    Some(Finding::new(
        Severity::Warning,
        what,
        v.t("View run"),
        Remedy::Page(path),
    ))
}

/// One finding for each target whose runs are being retried, apart from the tasks that are failing anyway.
pub(crate) fn of_retries(v: &Visit, retrying: &[Run], failing: &[TaskInfo]) -> Vec<Finding> {
    let mut runs: Vec<&Run> = retrying
        .iter()
        .filter(|run| failing.iter().all(|task| task.id != run.task))
        .collect();
    runs.sort_by_key(|run| &run.target);
    let of_target = |runs: &[&Run]| {
        let (run, target) = (runs[0], runs[0].target.as_deref().unwrap_or_default());
        let what = match runs.len() {
            1 => v.t("A run of {} is being retried: {}").with(&run.task),
            _ => v.t("Runs to {} are being retried: {}").with(target),
        };
        let what = what.with(v.reason(run.reason.as_deref().unwrap_or("unknown")));
        let path = v.run_page(&run.task, run.fire_id.as_deref(), run.due_at);
        Finding {
            quote: excerpt(run.excerpt.as_deref().unwrap_or_default()),
            ..Finding::new(Severity::Notice, what, v.t("See why"), Remedy::Page(path))
        }
    };
    runs.chunk_by(|a, b| a.target == b.target)
        .take(EACH_MAX)
        .map(of_target)
        .collect()
}

pub(crate) fn of_channel(v: &Visit, channel: &Channel) -> Option<Finding> {
    let what = v.t("Alerts are not reaching channel {}.").with(&channel.name);
    Some(Finding {
        quote: excerpt(&channel.failing.as_ref()?.error),
        ..Finding::new(
            Severity::Error,
            what,
            v.t("Check the channel"),
            Remedy::Page(v.to("/alerts")),
        )
    })
}

pub(crate) fn of_calendar(v: &Visit, calendar: &Calendar) -> Option<Finding> {
    let last_day = calendar.warning.as_ref().and(calendar.definition.valid_until)?;
    let what = v.t("Calendar {} has no holidays after {}: only its weekend counts then.");
    let what = what.with(&calendar.name).with(v.times.date(last_day.0));
    let page = Remedy::Page(v.to(format!("/calendars/{}", encoded(&calendar.name))));
    Some(Finding::new(Severity::Warning, what, v.t("Add holidays"), page))
}

pub(crate) fn of_overdue(v: &Visit, first: &TaskInfo) -> Option<Finding> {
    let start = first
        .next_start()
        .filter(|start| start.as_millis() + OVERDUE_MS < v.host.now_ms())?;
    let what = v.t("{} was due at {} and has no result yet.").with(title_of(first));
    let page = Remedy::Page(v.task(&first.id, ""));
    Some(Finding::new(
        Severity::Warning,
        what.with(v.times.absolute(start)),
        v.t("See why"),
        page,
    ))
}

pub(crate) fn of_flow(v: &Visit, flow: &Flow) -> Option<Finding> {
    let (severity, what, advice) = if flow.paused.is_some() {
        (
            Severity::Warning,
            v.t("{} is paused: its callbacks are queued."),
            v.t("Resume it"),
        )
    } else if flow.activity.as_ref()?.breaker == "open" {
        (
            Severity::Error,
            v.t("{} is not responding to callbacks."),
            v.t("View the target"),
        )
    } else {
        return None;
    };
    let page = Remedy::Page(v.to(format!("/flows?search={}", encoded(&flow.name))));
    Some(Finding::new(severity, what.with(&flow.name), advice, page))
}

pub(crate) fn of_other_namespaces(v: &Visit) -> Vec<Finding> {
    let others = v.activity.iter().flat_map(|activity| &activity.namespaces);
    let failing = others.filter(|other| other.failing && other.name != v.namespace());
    let finding = |name: &str| {
        let what = v.t("Callbacks are failing in namespace {}.").with(name);
        Finding::new(
            Severity::Notice,
            what,
            v.t("Switch"),
            Remedy::Page(format!("/?namespace={name}")),
        )
    };
    failing.take(EACH_MAX).map(|other| finding(&other.name)).collect()
}
