# shellcheck shell=bash
# shellcheck disable=SC2034 # The scripts that source this file use its lists.
# The tests that scripts/test.sh skips and scripts/check.sh runs, on an optimised build. Each entry is a filter for `cargo test`, so
# it matches any part of a test's path. A test belongs here if it needs more than about two seconds of CPU time without optimisation,
# and a module of tests/it if its tests start many nodes or commands, for a feature that the quick start does not use.

# The campaigns in tests/it. Each keeps several processes busy. The gate runs the short ones, and `scripts/full.sh campaigns` runs all.
campaign_tests=(backup::s3::errors judge:: linear:: fuzz:: every_machine_is_replaced a_crash_at_any_step_of_a_migration)
short_campaign_tests=(judge::each_run judge::deploys:: linear:: fuzz::)

long_process_tests=(
    # Failures and replacement of machines, backups, and the data of past releases.
    backup:: cluster:: damage:: disk:: first_start:: power:: releases:: sdk::kills:: setup::
    # Load.
    bursts:: delete_race:: memory:: teams:: among_idle_connections a_large_backlog_of_one_target
    a_late_run_is_told_before_the_backlog no_failure_is_lost_or_counted_twice every_stuck_run_is_counted_once
    a_sampled_forecast_has_every_recurring_task the_limits_of_a_flow_hold
    # Hundreds of commands.
    apply::ageing:: apply::plans:: a_second_apply_plans_nothing commands_have_forms_exit_codes
    # Features whose tests each start a cluster, or run many commands.
    access:: apply::later_fields:: apply::periods:: calls:: channels:: clearing:: commands::logs:: deletes::undo:: fields::
    followers:: front::balancer:: pages::states::every_page incidents:: jobs::fixed_delay:: jobs::output:: lists:: overdue:: periods::deploys:: periods::nodes::
    periods::retries:: persistent:: responses:: retry_many:: runs:: sdk::examples_of_ targets:: watching::
    due_times_from_a_wrong_clock edits::bulk:: edits::every_state:: edits::revisions:: edits::run_body::
    # A search through all source files, in tests/tidy.rs.
    files_have_no_circular_dependencies
)

# The long process tests that scripts/test.sh runs anyway, and scripts/check.sh therefore skips: a cluster that loses its busiest
# node, and the data of every release.
sample_tests=(killing_the_leader_of_most_groups a_killed_node_of_)

# Unit tests compile their crate a second time, so scripts/test.sh runs only those of these crates.
core_crates=(xcron-core xcron-schedule)

# Property tests and exhaustive searches.
long_unit_tests=(
    plan::tests:: jobs::tests::laws:: a_group_reaches_its_plan the_size_of_batches_changes_no_row
    no_and_yes_are_true max_wait_bounds_each_series every_failure_is_in_exactly_one_message
    gossip::tests::cluster:: replicas_at_different_positions nodes_that_are_told_at_the_same_time
    tests::damage:: tests::stress:: wal::tests::crash:: an_interrupted_ a_flush_that_breaks_off the_store_and_its_views_are_ordered
    tests::mixed:: dues_match_a_slow windows_have_the_due_times clocks_show_what_the_zone_database_says
    tests::at_random:: tests::corpus:: periods::tests::year::
    users_text_stays_text_and_fits no_field_stores_an_endless_text lasting_work_is_told_within the_chain_neither_stops_nor_forks
    the_backlog_of_a_target_does_not_affect each_way_finds_each_task_once missed_over_years missed_dues_are_counted
    the_names_of_one_namespace_do_not_push window::tests::nothing_is_lost shares::laws_hold it_starts_what_finish_and_pop_would
    every_example_works no_example_expires unread_pages_of_one_namespace
)
