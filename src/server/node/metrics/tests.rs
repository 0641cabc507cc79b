//! The metrics: their names are a public interface, and each handle changes its own numbers.

use std::time::Duration;

use super::*;
use xcron_core::apply::Tally;
use xcron_fire::AnswerClass;

/// Dashboards and alerts rely on these lines. The series of a counter have `_total` after the name.
const DESCRIBED: &str = "\
HELP process_start_time_seconds Start time of the process since the Unix epoch, in seconds.
TYPE process_start_time_seconds gauge
HELP process_virtual_memory_bytes Virtual memory size in bytes.
TYPE process_virtual_memory_bytes gauge
HELP process_resident_memory_bytes Resident memory size in bytes.
TYPE process_resident_memory_bytes gauge
HELP process_open_fds Number of open file descriptors.
TYPE process_open_fds gauge
HELP process_max_fds Maximum number of open file descriptors.
TYPE process_max_fds gauge
HELP process_cpu_seconds Total user and system CPU time, in seconds.
TYPE process_cpu_seconds counter
HELP xcron_build Build information.
TYPE xcron_build info
HELP xcron_ready 1 while the node serves requests, else 0.
TYPE xcron_ready gauge
HELP xcron_groups Number of Raft groups in the cluster.
TYPE xcron_groups gauge
HELP xcron_groups_led Groups that this node leads.
TYPE xcron_groups_led gauge
HELP xcron_groups_without_leader Groups with no working leader known to this node. Their tasks do not run.
TYPE xcron_groups_without_leader gauge
HELP xcron_groups_under_replicated Groups led by this node that have too few live, caught-up replicas.
TYPE xcron_groups_under_replicated gauge
HELP xcron_replication_lag_entries Log entries by which the slowest replica lags, among the groups led by this node.
TYPE xcron_replication_lag_entries gauge
HELP xcron_directory_age_seconds Time since the directory leader last confirmed this node's cached tokens, flows and quotas.
TYPE xcron_directory_age_seconds gauge
HELP xcron_nodes_dead Nodes that stopped responding without leaving gracefully.
TYPE xcron_nodes_dead gauge
HELP xcron_nodes_draining Live nodes that are being drained.
TYPE xcron_nodes_draining gauge
HELP xcron_store_backlog Compaction backlog of the store. Above 0, batches are throttled; at 12, creates are refused.
TYPE xcron_store_backlog gauge
HELP xcron_store_bytes Size of the store's tables in bytes, excluding logs.
TYPE xcron_store_bytes gauge
HELP xcron_reload_failures Failed reloads of a secret, certificate or credentials file.
TYPE xcron_reload_failures counter
HELP xcron_fire_lateness_seconds Delay from a run's scheduled time to the start of its first attempt.
TYPE xcron_fire_lateness_seconds histogram
HELP xcron_attempts Callback requests started, including retries.
TYPE xcron_attempts counter
HELP xcron_attempt_answers Callback requests completed, by response class.
TYPE xcron_attempt_answers counter
HELP xcron_attempt_failures Callback requests without a 2xx response, by reason.
TYPE xcron_attempt_failures counter
HELP xcron_attempts_not_tried Callback requests deferred because this node ran out of a local resource, by resource.
TYPE xcron_attempts_not_tried counter
HELP xcron_callback_duration_seconds Time from the start of a callback request to its response or failure.
TYPE xcron_callback_duration_seconds histogram
HELP xcron_fires_overdue Due runs waiting to start: those in memory, plus all in groups without a leader.
TYPE xcron_fires_overdue gauge
HELP xcron_fires_behind_seconds Age of the oldest due run without an outcome, in groups led by this node or without a leader, in seconds.
TYPE xcron_fires_behind_seconds gauge
HELP xcron_fires_in_flight Callback requests in progress.
TYPE xcron_fires_in_flight gauge
HELP xcron_fires_queued Due runs that wait for a limit of their flow, their target or this node, or for a paused flow.
TYPE xcron_fires_queued gauge
HELP xcron_low_water_healed Replicas whose low-water mark hid due runs and was lowered on becoming leader. Each indicates a bug.
TYPE xcron_low_water_healed counter
HELP xcron_firing_held 1 while runs are held after a restore or recovery, or by a freeze, else 0.
TYPE xcron_firing_held gauge
HELP xcron_last_backup_timestamp_seconds Unix time of the last completed cluster backup, or 0 if none is recorded.
TYPE xcron_last_backup_timestamp_seconds gauge
HELP xcron_continuous_backup_timestamp_seconds Unix time up to which the continuous backup can be restored, or 0 without one. It is up to 25 seconds behind.
TYPE xcron_continuous_backup_timestamp_seconds gauge
HELP xcron_targets_blocked Targets of this node's tasks that its settings would refuse to call.
TYPE xcron_targets_blocked gauge
HELP xcron_alert_channels_failing Alert channels with a message that this node has failed to send and is retrying.
TYPE xcron_alert_channels_failing gauge
HELP xcron_tasks_pending Tasks with an upcoming run or retry.
TYPE xcron_tasks_pending gauge
HELP xcron_creates Tasks created.
TYPE xcron_creates counter
HELP xcron_updates Tasks replaced by clients.
TYPE xcron_updates counter
HELP xcron_deletes Tasks deleted by clients.
TYPE xcron_deletes counter
HELP xcron_outcomes Runs that reached a final outcome.
TYPE xcron_outcomes counter
HELP xcron_dues_corrected Next run times that were corrected to match their schedules.
TYPE xcron_dues_corrected counter
HELP xcron_tasks_failed Tasks with failed runs that can be retried.
TYPE xcron_tasks_failed gauge
HELP xcron_breakers_open Unresponsive targets with queued or in-flight runs.
TYPE xcron_breakers_open gauge
HELP xcron_refill_duration_seconds Time to read the next part of a due index.
TYPE xcron_refill_duration_seconds histogram
HELP xcron_fire_rounds Increases about once a second while every group led by this node is polling for due tasks.
TYPE xcron_fire_rounds counter
HELP xcron_retries_scheduled Retries scheduled after an attempt.
TYPE xcron_retries_scheduled counter
HELP xcron_fires_throttled Runs that had to wait for a permit from their flow.
TYPE xcron_fires_throttled counter
HELP xcron_early_attempts_prevented Attempts deferred just before sending because they would have been early.
TYPE xcron_early_attempts_prevented counter
HELP xcron_stale_reports Claims and outcomes rejected because the leader had changed.
TYPE xcron_stale_reports counter
HELP xcron_window_entries Upcoming runs held in memory.
TYPE xcron_window_entries gauge
HELP xcron_prepared_bytes Memory of the tasks that were read before their due time, or are kept until their outcome is recorded.
TYPE xcron_prepared_bytes gauge
HELP xcron_fires_prepared Due tasks that had been read in advance.
TYPE xcron_fires_prepared counter
HELP xcron_outcomes_unrecorded Outcomes of delivered runs that were held back during a burst, and are not recorded yet. A crash would repeat these runs.
TYPE xcron_outcomes_unrecorded gauge
HELP xcron_callback_batches Callback requests that carried a batch. The metrics of attempts count each of their runs.
TYPE xcron_callback_batches counter
HELP xcron_targets_unreachable Flows whose target could not be reached before a due time in the last minute, and has not been reached since.
TYPE xcron_targets_unreachable gauge
HELP xcron_preconnect_failures Times that a target could not be reached before a due time, by reason.
TYPE xcron_preconnect_failures counter
HELP xcron_tasks_paused Paused tasks. The count is capped at a few thousand.
TYPE xcron_tasks_paused gauge
HELP xcron_jobs_running Long jobs that are running, in groups led by this node.
TYPE xcron_jobs_running gauge
HELP xcron_periods_open Periods that are failed or missed, in groups led by this node.
TYPE xcron_periods_open gauge
HELP xcron_periods_oldest_open_seconds Time since the oldest of these periods has ended, by its date in UTC.
TYPE xcron_periods_oldest_open_seconds gauge
HELP xcron_work_overdue Runs and periods that are unfinished after their task's `overdue_after`, in groups led by this node.
TYPE xcron_work_overdue gauge
HELP xcron_job_failures Long jobs that failed, timed out or lost their heartbeat, by reason.
TYPE xcron_job_failures counter
HELP xcron_api_answers API responses, by operation and code.
TYPE xcron_api_answers counter
HELP xcron_api_duration_seconds Time to respond to a request, by operation.
TYPE xcron_api_duration_seconds histogram
HELP xcron_api_connections Open connections to the API.
TYPE xcron_api_connections gauge
HELP xcron_api_requests_in_flight Requests whose response has not started.
TYPE xcron_api_requests_in_flight gauge
HELP xcron_api_batch_pause_seconds Time that batches were throttled for the store, in seconds.
TYPE xcron_api_batch_pause_seconds counter
HELP xcron_api_give_way_seconds Time that creates and batches were throttled because runs were late, in seconds.
TYPE xcron_api_give_way_seconds counter
HELP xcron_api_batch_failures Batch items that failed.
TYPE xcron_api_batch_failures counter
HELP xcron_api_refusals Requests refused for their token, their origin or a limit, by HTTP status.
TYPE xcron_api_refusals counter
HELP xcron_job_reports Reports of long jobs, by result. `forged` and `expired` count the report URLs that were refused.
TYPE xcron_job_reports counter
HELP xcron_api_certificate_expiry_seconds When the certificate of the API expires, in seconds since the Unix epoch; 0 without TLS.
TYPE xcron_api_certificate_expiry_seconds gauge
HELP xcron_api_tls_failures Failed TLS handshakes, such as when a client rejects an expired certificate.
TYPE xcron_api_tls_failures counter
HELP xcron_log_batch_jobs Writes per log sync, across all groups.
TYPE xcron_log_batch_jobs histogram
HELP xcron_log_batch_bytes Bytes written per log sync.
TYPE xcron_log_batch_bytes histogram
HELP xcron_log_sync_seconds Duration of a log sync.
TYPE xcron_log_sync_seconds histogram
HELP xcron_log_latest_sync_seconds Duration of the latest log sync, in seconds.
TYPE xcron_log_latest_sync_seconds gauge
HELP xcron_proposal_batch_ops Operations per log entry.
TYPE xcron_proposal_batch_ops histogram
HELP xcron_apply_seconds Time to apply one batch of entries to the state.
TYPE xcron_apply_seconds histogram
HELP xcron_snapshots_sent Snapshots sent to and installed by other nodes.
TYPE xcron_snapshots_sent counter
HELP xcron_snapshot_sent_bytes Bytes of snapshots sent to other nodes.
TYPE xcron_snapshot_sent_bytes counter
HELP xcron_elections Raft terms started in groups with a replica on this node.
TYPE xcron_elections counter
HELP xcron_leaderships Times this node became the leader of a group.
TYPE xcron_leaderships counter
HELP xcron_unsafe_changes_refused Voter changes refused because they would have made a group less safe.
TYPE xcron_unsafe_changes_refused counter
HELP xcron_replica_checks Replica consistency checks completed by this node.
TYPE xcron_replica_checks counter
HELP xcron_replica_faults Times a replica on this node was found damaged or diverged.
TYPE xcron_replica_faults counter
HELP xcron_replica_repairs Damaged replicas on this node that were replaced by a snapshot.
TYPE xcron_replica_repairs counter
HELP xcron_replicas_damaged Replicas on this node that are damaged or diverged.
TYPE xcron_replicas_damaged gauge
HELP xcron_replica_check_step_seconds Duration of one step of a replica check.
TYPE xcron_replica_check_step_seconds histogram
HELP xcron_proposal_duration_seconds Time from proposing a client's write to its result.
TYPE xcron_proposal_duration_seconds histogram
HELP xcron_snapshot_duration_seconds Time to send a snapshot and have it installed.
TYPE xcron_snapshot_duration_seconds histogram
HELP xcron_peer_connections Open connections between nodes.
TYPE xcron_peer_connections gauge
HELP xcron_peer_refusals Peer connections and messages refused or dropped, by reason.
TYPE xcron_peer_refusals counter
HELP xcron_gossip_dropped Gossip datagrams dropped before they were read, by reason.
TYPE xcron_gossip_dropped counter
HELP xcron_nodes_alive Nodes that are alive according to gossip, including this one.
TYPE xcron_nodes_alive gauge
HELP xcron_clock_offset_seconds Offset of this node's wall clock from the median of its peers, in seconds.
TYPE xcron_clock_offset_seconds gauge
HELP xcron_clock_held 1 while runs are held after a large, unconfirmed wall clock jump.
TYPE xcron_clock_held gauge
HELP xcron_disk_in_reserve 1 while only the reserve of the disk is free.
TYPE xcron_disk_in_reserve gauge
HELP xcron_store_stalled 1 while this node is not applying its pending log entries.
TYPE xcron_store_stalled gauge
HELP xcron_peers_unreachable Live nodes to which this node has no working TCP connection.
TYPE xcron_peers_unreachable gauge
HELP xcron_clock_jumps_accepted Large wall clock jumps accepted, by source of confirmation.
TYPE xcron_clock_jumps_accepted counter
HELP xcron_disk_free_bytes Free bytes on the data disk.
TYPE xcron_disk_free_bytes gauge
HELP xcron_disk_used_bytes Used bytes on the data disk, including files of other programs.
TYPE xcron_disk_used_bytes gauge
HELP xcron_busy_responses Requests that a busy receiver declined, and that used up no attempt.
TYPE xcron_busy_responses counter";

fn value_of(metrics: &AllMetrics, series: &str) -> String {
    let text = metrics.encode();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no series {series} in\n{text}"))
        .to_owned()
}

#[track_caller]
fn assert_values(metrics: &AllMetrics, expected: &[(&str, &str)]) {
    for (series, value) in expected {
        assert_eq!(value_of(metrics, series), *value, "{series}");
    }
}

/// Metrics with a series in each family that [`DESCRIBED`] lists.
fn with_series() -> AllMetrics {
    let metrics = AllMetrics::default();
    // A family without a series is not written.
    metrics.api.answered("createTask", 0, Duration::ZERO);
    metrics.fire.failures.inc("dns");
    metrics.fire.not_tried.inc("files");
    metrics.api.refusals.inc("401");
    metrics.fire.job_failures.inc("job_failed");
    metrics.api.job_reports.inc("ok");
    metrics.net.refusals.inc("secret");
    metrics.membership.dropped.inc("magic");
    metrics.trusted_clock.accepted.inc("time");
    metrics.fire.preconnect_failures.inc("refused");
    metrics
}

#[test]
fn names_types_and_help_are_stable() {
    let text = with_series().encode();
    let described: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# "))
        .filter(|line| *line != "EOF")
        .collect();
    assert_eq!(described.join("\n"), DESCRIBED);
}

#[test]
fn lateness_counts_first_attempts_and_attempts_count_all() {
    let metrics = AllMetrics::default();
    metrics.fire.attempted(3, 1);
    metrics.fire.attempted(70_000, 1);
    metrics.fire.attempted(5_000, 2);
    let expected = [
        ("xcron_attempts_total", "3"),
        ("xcron_fire_lateness_seconds_count", "2"),
        ("xcron_fire_lateness_seconds_bucket{le=\"0.002\"}", "0"),
        ("xcron_fire_lateness_seconds_bucket{le=\"0.005\"}", "1"),
        ("xcron_fire_lateness_seconds_bucket{le=\"60.0\"}", "1"),
    ];
    assert_values(&metrics, &expected);
}

#[test]
fn a_tally_moves_creates_deletes_and_outcomes() {
    let metrics = AllMetrics::default();
    metrics.fire.count(&Tally {
        created: 1,
        deleted: 2,
        delivered: 3,
        failed: 4,
        skipped_misfire: 5,
        skipped_overlap: 9,
        cancelled: 6,
        skipped_unknown: 7,
        skipped_paused: 11,
        skipped_asked: 12,
        updated: 8,
        rescheduled: 9,
    });
    metrics.fire.count(&Tally {
        delivered: 10,
        ..Tally::default()
    });
    let expected = [
        ("xcron_creates_total", "1"),
        ("xcron_deletes_total", "2"),
        ("xcron_updates_total", "8"),
        ("xcron_dues_corrected_total", "9"),
        ("xcron_outcomes_total{verdict=\"delivered\"}", "13"),
        ("xcron_outcomes_total{verdict=\"failed\"}", "4"),
        ("xcron_outcomes_total{verdict=\"skipped_misfire\"}", "5"),
        ("xcron_outcomes_total{verdict=\"skipped_overlap\"}", "9"),
        ("xcron_outcomes_total{verdict=\"cancelled\"}", "6"),
        ("xcron_outcomes_total{verdict=\"skipped_unknown\"}", "7"),
        ("xcron_outcomes_total{verdict=\"skipped_paused\"}", "11"),
        ("xcron_outcomes_total{verdict=\"skipped_asked\"}", "12"),
    ];
    assert_values(&metrics, &expected);
}

#[test]
fn answers_are_counted_by_class() {
    let metrics = AllMetrics::default();
    for status in [200, 204, 301, 404, 410, 503, 0, 101, 600] {
        metrics.fire.answers.inc(AnswerClass::of_status(status));
    }
    metrics.fire.answers.inc(AnswerClass::Timeout);
    let expected = [
        ("xcron_attempt_answers_total{class=\"2xx\"}", "2"),
        ("xcron_attempt_answers_total{class=\"3xx\"}", "1"),
        ("xcron_attempt_answers_total{class=\"4xx\"}", "2"),
        ("xcron_attempt_answers_total{class=\"5xx\"}", "1"),
        ("xcron_attempt_answers_total{class=\"connect\"}", "0"),
        ("xcron_attempt_answers_total{class=\"timeout\"}", "1"),
        ("xcron_attempt_answers_total{class=\"reset\"}", "0"),
        ("xcron_attempt_answers_total{class=\"other\"}", "3"),
    ];
    assert_values(&metrics, &expected);
}

#[test]
fn labels_are_shown_by_their_names() {
    let metrics = AllMetrics::default();
    metrics.api.answered("createTask", 0, Duration::from_micros(700));
    metrics.api.answered("createTask", 1_003, Duration::from_secs(20));
    metrics.fire.failures.inc("dns");
    metrics.fire.failures.inc("dns");
    metrics.fire.not_tried.inc("files");
    metrics.net.refusals.inc("secret");
    metrics.membership.dropped.inc("magic");
    metrics.trusted_clock.accepted.inc("time");
    let expected = [
        ("xcron_api_answers_total{call=\"createTask\",code=\"1003\"}", "1"),
        ("xcron_api_duration_seconds_count{call=\"createTask\"}", "2"),
        (
            "xcron_api_duration_seconds_bucket{le=\"0.001\",call=\"createTask\"}",
            "1",
        ),
        ("xcron_attempt_failures_total{reason=\"dns\"}", "2"),
        ("xcron_attempts_not_tried_total{lacks=\"files\"}", "1"),
        ("xcron_peer_refusals_total{reason=\"secret\"}", "1"),
        ("xcron_gossip_dropped_total{reason=\"magic\"}", "1"),
        ("xcron_clock_jumps_accepted_total{by=\"time\"}", "1"),
    ];
    assert_values(&metrics, &expected);
}

#[test]
fn gauges_and_histograms_show_what_they_were_given() {
    let metrics = AllMetrics::default();
    assert_eq!(value_of(&metrics, "xcron_ready"), "0");
    metrics.node.ready.set(true);
    metrics.fire.tasks_pending.set(u64::MAX);
    metrics.fire.overdue.set(2_usize);
    metrics.cluster.clock_offset.set_millis(-5);
    let connection = metrics.api.connections.hold();
    drop(metrics.api.connections.hold());
    metrics.wal.batch_jobs.observe_size(3);
    metrics.wal.sync.observe(Duration::from_millis(4));
    metrics.fire.callback.observe(Duration::from_millis(300));
    let expected = [
        ("xcron_ready", "1"),
        ("xcron_tasks_pending", "9223372036854775807"),
        ("xcron_fires_overdue", "2"),
        ("xcron_clock_offset_seconds", "-0.005"),
        ("xcron_api_connections", "1"),
        ("xcron_log_batch_jobs_sum", "3.0"),
        ("xcron_log_sync_seconds_sum", "0.004"),
        ("xcron_callback_duration_seconds_bucket{le=\"0.5\"}", "1"),
        ("xcron_callback_duration_seconds_bucket{le=\"0.2\"}", "0"),
        (
            &format!(
                "xcron_build_info{{version=\"{}\",commit=\"{}\",tzdata=\"{}\"}}",
                env!("CARGO_PKG_VERSION"),
                xcron_runtime::version::commit().unwrap_or_default(),
                xcron_runtime::version::tzdata()
            ),
            "1",
        ),
    ];
    assert_values(&metrics, &expected);
    drop(connection);
    assert_eq!(value_of(&metrics, "xcron_api_connections"), "0");
}

#[test]
fn the_page_of_metrics_is_current() {
    let declarations = AllMetrics::default().registry.encode_declarations();
    let page = xcron_runtime::metrics::PageFormat::OpenMetrics.page(&declarations);

    let mut rows = Vec::new();
    for metric in page.split("# HELP ").skip(1) {
        let (name, rest) = metric.split_once(' ').expect("a name");
        let (help, rest) = rest.split_once(&format!("\n# TYPE {name} ")).expect("a type");
        let kind = rest.lines().next().expect("a type");
        let suffix = match kind {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        rows.push(format!("| `{name}{suffix}` | {kind} | {help} |\n"));
    }
    rows.sort();
    let head = "# Metrics\n\n<!-- Generated by scripts/renew.sh -->\n[Monitoring](../operate/monitoring.md) says which to watch.\n\n| Metric | Type | Meaning |\n|---|---|---|\n";
    xcron_testkit::generated::assert_current("doc/reference/metrics.md", &(head.to_owned() + &rows.concat()));
}

#[test]
fn each_metric_is_declared_once_with_or_without_a_series() {
    let declarations = AllMetrics::default().registry.encode_declarations();
    for line in ["# TYPE xcron_flow_waiting gauge\n", "# TYPE xcron_ready gauge\n"] {
        assert_eq!(declarations.matches(line).count(), 1, "{line}");
    }
}
