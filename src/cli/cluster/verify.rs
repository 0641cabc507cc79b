//! `xcron cluster verify`: starts a verification of all replicas, waits for the results, and shows them.

use std::time::Duration;

use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use crate::print;
use xcron_types::cluster::{ReplicaResult, Verification, VerifyQuery};
use xcron_types::text::counted;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of extra polls when the only unverified Raft groups are those without a leader, to give their elections time
/// to finish.
const IDLE_POLLS_MAX: u32 = 20;

/// `xcron cluster verify`: asks the cluster to check all replicas, and prints the result. Fails if any replica is
/// damaged or could not be checked.
pub(super) async fn run(api: &Api, show: Show) -> anyhow::Result<()> {
    let (body, verification) = verify_and_wait(api).await?;
    if show.is_for_people() {
        print(&format_report(&verification))?;
    } else {
        // `-o id` prints the verification's id, which the response calls `run`.
        let id_field = "run";
        show.one(&body, id_field)?;
    }

    let has_result = |result| verification.findings.iter().any(|finding| finding.result == result);
    // "Disputed" means that the replicas differ, and the cluster cannot tell which one is right.
    let error = if has_result(ReplicaResult::Disputed) {
        CliError::new(
            Exit::Failed,
            "some replicas cannot be repaired automatically: see doc/runbooks/replica-damaged.md",
        )
    } else if has_result(ReplicaResult::Damaged) {
        CliError::new(Exit::Failed, "found damaged replicas; they are being repaired")
    } else if verification.intact < verification.groups {
        // No damage was found, but some Raft groups are not confirmed to be intact.
        CliError::new(Exit::Unavailable, "not every replica could be verified")
    } else {
        return Ok(());
    };

    Err(error.next("'xcron cluster status' shows the remaining problems").into())
}

/// Starts a verification, and polls until it has finished. Returns the last response, both raw and parsed.
async fn verify_and_wait(api: &Api) -> anyhow::Result<(bytes::Bytes, Verification)> {
    let mut query = VerifyQuery::default();
    let mut idle_polls = 0;

    loop {
        let response = api.sdk().verify_cluster().query(&query).send().await?;

        let verification = response.value;
        if verification.pending == 0 {
            // No group is queued or being checked. A group that still has no result may be electing a leader, so
            // poll a few more times before giving up on it.
            idle_polls += 1;
            if verification.unverified.is_empty() || idle_polls > IDLE_POLLS_MAX {
                return Ok((response.body, verification));
            }
        } else {
            idle_polls = 0;
        }

        // With the id, the next request continues this verification instead of starting another.
        query.run = Some(verification.run);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Formats the result of a verification: a summary line, a `!` line for each faulty replica, and `?` lines for
/// whatever could not be checked.
fn format_report(verification: &Verification) -> String {
    let (unknown, faults): (Vec<_>, Vec<_>) = verification
        .findings
        .iter()
        .partition(|finding| finding.result == ReplicaResult::Unknown);

    let summary = if !faults.is_empty() {
        format!("replicas that failed verification: {}", faults.len())
    } else if verification.intact == verification.groups {
        // One group is the directory, which holds the cluster's settings instead of tasks.
        let task_groups = counted(verification.groups as u64 - 1, "group");
        format!("all replicas are intact ({task_groups} and the directory)")
    } else {
        "no damage found, but the verification is incomplete".to_owned()
    };

    let mut lines = vec![summary];
    for fault in faults {
        lines.push(format!(
            "! group {} on node {}: {}",
            fault.group, fault.node, fault.cause
        ));
    }
    if let Some(example) = unknown.first() {
        lines.push(format!(
            "? replicas without a result: {}, such as group {} on node {}: {}",
            unknown.len(),
            example.group,
            example.node,
            example.cause
        ));
    }
    if !verification.unverified.is_empty() {
        let count = verification.unverified.len();
        lines.push(format!("? groups not checked (no leader): {count}"));
    }

    lines.join("\n") + "\n"
}
