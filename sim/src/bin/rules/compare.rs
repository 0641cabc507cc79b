//! Compares what a receiver and a chat have seen with the model.

use crate::case::{Case, MINUTE};
use crate::model::{self, Fate, OVERDUE_AFTER};
use crate::outside::Request;
use crate::play::Observed;

/// Describes each difference.
pub fn differences(case: &Case, observed: &Observed) -> Vec<String> {
    let mut found = Vec::new();
    let due_times = case.due_times();
    let seen = &observed.seen;

    for &due in &due_times {
        let requests: Vec<&Request> = seen.requests.iter().filter(|request| request.due == due).collect();
        let of_run = compare_run(case, due, &requests, seen.messages.first().copied());
        found.extend(
            of_run
                .into_iter()
                .map(|difference| format!("the run at {}: {difference}", clock(due))),
        );
    }

    if let Some(request) = seen.requests.iter().find(|request| !due_times.contains(&request.due)) {
        found.push(format!("a request for {}, which is no due time", clock(request.due)));
    }
    let is_untroubled = !due_times.iter().any(|due| case.times.covers(*due));
    if let Some(&time) = seen.messages.first().filter(|_| is_untroubled) {
        found.push(format!("a message at {}, although no run had trouble", clock(time)));
    }
    if observed.open_failures != model::open_failures(case) {
        found.push(format!("{} open failures at the end", observed.open_failures));
    }
    found
}

fn compare_run(case: &Case, due: u64, requests: &[&Request], first_message: Option<u64>) -> Vec<String> {
    let mut found = Vec::new();
    let fate = model::fate(case, due);
    let successes: Vec<u64> = requests
        .iter()
        .filter(|request| request.has_done_the_work)
        .map(|request| request.time)
        .collect();

    let is_as_predicted = match (fate, &successes[..]) {
        (Fate::DoneBy(limit), [time]) => *time <= limit,
        (Fate::Undone | Fate::Dropped | Fate::Open, []) | (Fate::Open, [_]) => true,
        _ => false,
    };
    if !is_as_predicted {
        let times: Vec<String> = requests.iter().map(|request| clock(request.time)).collect();
        let last = &times[times.len().saturating_sub(4)..];
        found.push(format!(
            "expected {}, but done {} times; last requests {last:?}",
            describe(fate),
            successes.len()
        ));
    }

    for (count, request) in (1..).zip(requests) {
        let is_allowed = model::may_send(case, due, request.time)
            && count <= model::requests_max(case, request.time - requests[0].time)
            && request.webhook_id == requests[0].webhook_id;
        if !is_allowed {
            found.push(format!("request {count} at {} is not allowed", clock(request.time)));
            break;
        }
    }

    let overdue_at = model::expected_from(case, due) + OVERDUE_AFTER;
    let is_on_time = successes.first().is_some_and(|time| *time <= overdue_at + MINUTE);
    let heard_by = model::heard_by(case, due);
    let must_hear = case.has_chat() && fate != Fate::Dropped && !is_on_time;
    if must_hear && first_message.is_none_or(|time| time > heard_by) {
        found.push(format!(
            "the chat has heard nothing by {}, but at {:?}",
            clock(heard_by),
            first_message.map(clock)
        ));
    }
    found
}

fn describe(fate: Fate) -> String {
    match fate {
        Fate::DoneBy(time) => format!("done by {}", clock(time)),
        other => format!("{other:?}"),
    }
}

pub fn clock(time: u64) -> String {
    format!("{:02}:{:02}:{:02}", time / 3_600, time / 60 % 60, time % 60)
}
