//! `xcron cluster verify`: starts a verification of all replicas, waits for the results, and shows them.

use std::fmt::Write;
use std::time::Duration;

use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use crate::print;
use xcron_types::cluster::{ReplicaResult, Verification, VerifyQuery};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of extra polls when the only unverified Raft groups are those without a leader, to give their elections time
/// to finish.
const POLLS_WITHOUT_WORK_MAX: u32 = 20;

pub(super) async fn run(api: &Api, show: Show) -> anyhow::Result<()> {
    let (mut query, mut idle) = (VerifyQuery::default(), 0);
    let (body, found) = loop {
        let response = match api.sdk().verify_cluster().query(&query).send().await {
            Err(error) if error.status() == Some(hyper::StatusCode::NOT_FOUND) => {
                return Err(CliError::new(Exit::NotFound, "verification requires xcron 0.2.0 or later").into());
            }
            response => response?,
        };
        let found = response.value;
        idle = if found.pending == 0 { idle + 1 } else { 0 };
        if found.pending == 0 && (found.unverified.is_empty() || idle > POLLS_WITHOUT_WORK_MAX) {
            break (response.body, found);
        }
        query.run = Some(found.run);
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
        (Exit::Failed, "found damaged replicas; they are being repaired")
    } else if found.intact < found.groups {
        (Exit::Unavailable, "not every replica could be verified")
    } else {
        return Ok(());
    };
    Err(CliError::new(exit, text)
        .next("'xcron cluster status' shows the remaining problems")
        .into())
}

fn report(found: &Verification) -> String {
    let (unknown, faults): (Vec<_>, Vec<_>) =
        (found.findings.iter()).partition(|finding| finding.result == ReplicaResult::Unknown);
    let (intact, groups) = (found.intact, found.groups);
    let mut text = match faults.len() {
        0 if intact == groups => format!("all replicas are intact ({} groups and the directory)\n", groups - 1),
        0 => "no damage found, but the verification is incomplete\n".to_owned(),
        faults => format!("replicas that failed verification: {faults}\n"),
    };
    // Writing to a `String` cannot fail.
    for fault in faults {
        let _ = writeln!(text, "! group {} on node {}: {}", fault.group, fault.node, fault.cause);
    }
    if let Some(first) = unknown.first() {
        let (count, group, node, cause) = (unknown.len(), first.group, &first.node, &first.cause);
        let _ = writeln!(
            text,
            "? replicas without a result: {count}, such as group {group} on node {node}: {cause}"
        );
    }
    if !found.unverified.is_empty() {
        let count = found.unverified.len();
        let _ = writeln!(
            text,
            "? groups not checked (no leader, or a leader on an older release): {count}"
        );
    }
    text
}
