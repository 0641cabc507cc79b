//! `xcron cluster verify`: has all replicas checked and compared, waits for the results, and shows them.

use std::fmt::Write;
use std::time::Duration;

use anyhow::Context;
use hyper::Method;

use crate::cli::exit::{CliError, Exit};
use crate::cli::online::Api;
use crate::cli::output::Show;
use crate::cli::print;
use xcron_cluster::admin::verify::{ReplicaResult, Verification};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How many times the command asks again for groups without a leader, which an election soon gives one.
const POLLS_WITHOUT_WORK_MAX: u32 = 20;

pub(super) async fn run(api: &Api, show: Show) -> anyhow::Result<()> {
    let (mut path, mut idle) = ("/v1/cluster/verify".to_owned(), 0);
    let (body, found) = loop {
        let body = api.send(Method::POST, &path, String::new()).await;
        let body = body.map_err(|error| match Exit::of_error(&error) {
            Exit::NotFound => CliError::new(Exit::NotFound, "this needs a node of release 0.2.0 or later").into(),
            _ => error,
        })?;
        let found: Verification = serde_json::from_slice(&body).context("the response is no verification")?;
        idle = if found.pending == 0 { idle + 1 } else { 0 };
        if found.pending == 0 && (found.unverified.is_empty() || idle > POLLS_WITHOUT_WORK_MAX) {
            break (body, found);
        }
        path = format!("/v1/cluster/verify?run={}", found.run);
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    if show.is_for_people() {
        print(&report(&found))?;
    } else {
        show.one(&body, "run")?;
    }
    let has = |result| found.findings.iter().any(|finding| finding.result == result);
    let (exit, text) = if has(ReplicaResult::Disputed) {
        (
            Exit::Failed,
            "some replicas cannot be repaired automatically: see doc/runbooks/replica-damaged.md",
        )
    } else if has(ReplicaResult::Damaged) {
        (
            Exit::Failed,
            "damaged replicas were found, and are being repaired from the others",
        )
    } else if found.intact < found.groups {
        (Exit::Unavailable, "not every replica could be verified")
    } else {
        return Ok(());
    };
    Err(CliError::new(exit, text)
        .next("'xcron cluster status' shows what is still wrong")
        .into())
}

fn report(found: &Verification) -> String {
    let (unknown, faults): (Vec<_>, Vec<_>) =
        (found.findings.iter()).partition(|finding| finding.result == ReplicaResult::Unknown);
    let (intact, groups) = (found.intact, found.groups);
    let mut text = match faults.len() {
        0 if intact == groups => format!(
            "all replicas of the {} groups and of the directory are intact\n",
            groups - 1
        ),
        0 => "no damage was found, but the verification is incomplete\n".to_owned(),
        faults => format!("replicas that have failed verification: {faults}\n"),
    };
    // Writing to a `String` cannot fail.
    for fault in faults {
        let _ = writeln!(text, "! group {} on node {}: {}", fault.group, fault.node, fault.cause);
    }
    if let Some(first) = unknown.first() {
        let (count, group, node, cause) = (unknown.len(), first.group, &first.node, &first.cause);
        let _ = writeln!(
            text,
            "? replicas without a result: {count}, the first of group {group} on node {node}: {cause}"
        );
    }
    if !found.unverified.is_empty() {
        let count = found.unverified.len();
        let _ = writeln!(
            text,
            "? groups without a leader of this release, which were not checked: {count}"
        );
    }
    text
}
