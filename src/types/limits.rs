//! All fixed limits of the product, as named constants. The compiler checks the relations between them.
//!
//! Only owns numbers. A limit that operators may want to change is a setting in `config.rs`; its default is here.

/// Number of shards of a cluster. It is part of every stored key, so it can never change.
pub const SHARDS: u16 = 10_240;
/// Default number of Raft groups of a new cluster. A divisor of [`SHARDS`]. See doc/design/replication.md#groups.
pub const GROUPS_DEFAULT: u16 = 64;
/// With more groups than this a node warns at its start. Each of them has a part in every heartbeat and in every list, whatever it holds.
pub const GROUPS_MAX: u16 = 1_024;

/// Default number of replicas of every group. Smaller clusters have fewer.
pub const REPLICAS_DEFAULT: u8 = 3;
/// Maximum number of replicas of a group.
pub const REPLICAS_MAX: u8 = 7;
/// Longest name of a zone, in bytes. It is part of the gossip.
pub const ZONE_BYTES_MAX: usize = 64;
/// Longest name of a node, in bytes. It is part of the gossip.
pub const NODE_NAME_BYTES_MAX: usize = 64;

/// Longest task id, in bytes.
pub const TASK_ID_BYTES_MAX: usize = 64;
/// Longest callback URL, in bytes.
pub const URL_BYTES_MAX: usize = 2_048;
/// Longest crontab line, in bytes.
pub const CRON_BYTES_MAX: usize = 256;
/// Longest time-zone name, in bytes.
pub const TIMEZONE_BYTES_MAX: usize = 64;
/// Largest text file that is read as a whole, in bytes.
pub const TEXT_FILE_BYTES_MAX: usize = 64 << 20;
/// Most holidays and workdays of one calendar together, and the last year in which they may be.
pub const CALENDAR_DATES_MAX: usize = 4_000;
pub const CALENDAR_YEAR_MAX: i16 = 2199;
/// A calendar keeps the versions that differ within so many days of their end, for that long, and at most so many.
pub const CALENDAR_RECENT_DAYS: i32 = 100;
pub const CALENDAR_VERSIONS_MAX: usize = 64;
/// How long after a group has got a change of a calendar it takes effect, in milliseconds. The clocks of two leaders differ by less.
pub const CALENDAR_DELAY_MS: u64 = 1_000;
/// So many days before `valid_until`, xcron begins to warn.
pub const CALENDAR_WARNING_DAYS: i32 = 30;
/// Most tasks that the dry run of a calendar reads, and most changes that it lists.
pub const CALENDAR_DRY_RUN_TASKS_MAX: usize = 1_000;
pub const CALENDAR_DRY_RUN_CHANGES_MAX: usize = 1_000;
/// The highest `business_day`, and the most business days in the offset of a placeholder.
pub const BUSINESS_DAYS_MAX: i8 = 31;
/// Most placeholders of one callback, and the bytes of one, before and after it is replaced.
pub const PLACEHOLDERS_MAX: usize = 64;
pub const PLACEHOLDER_BYTES_MAX: usize = 128;
/// Largest callback body, in bytes.
pub const BODY_BYTES_MAX: usize = 64 << 10;
/// Most headers that a client can set for a callback, and the bytes of their names and values together.
pub const HEADERS_MAX: usize = 32;
pub const HEADER_BYTES_MAX: usize = 8 << 10;
/// Longest `content_type` of a callback, in bytes. A multipart type with all its parameters has about 300.
pub const CONTENT_TYPE_BYTES_MAX: usize = 1_024;
/// Longest name of a task for people, in characters.
pub const NAME_CHARS_MAX: usize = 128;
/// Most labels of a task, and the longest name or value of one, in characters.
pub const LABELS_MAX: usize = 8;
pub const LABEL_CHARS_MAX: usize = 63;
/// Largest request to the API, in bytes.
pub const REQUEST_BYTES_MAX: usize = 256 << 10;
/// Largest request to `/v1/tasks:batch` with a JSON array, in bytes. Lines of JSON have no such limit.
pub const BATCH_REQUEST_BYTES_MAX: usize = 4 << 20;
/// Longest item of a batch, in bytes.
pub const BATCH_ITEM_BYTES_MAX: usize = 128 << 10;
/// Most items of one request that are done at the same time, and their bytes.
pub const BATCH_ITEMS_AT_ONCE: usize = 1_000;
pub const BATCH_BYTES_AT_ONCE: usize = 1 << 20;
/// Removed or replaced rows that one scan steps over, before it tells its caller where to continue. This takes about a millisecond.
pub const SCAN_SKIPPED_ROWS_MAX: usize = 4_096;
/// Operations on many tasks of one namespace that run on a node at the same time, and those that it can show.
pub const OPERATIONS_RUNNING_MAX: usize = 8;
pub const OPERATIONS_KEPT: usize = 100;
/// The same for all namespaces together.
pub const OPERATIONS_RUNNING_IN_ALL_MAX: usize = OPERATIONS_RUNNING_MAX * (FREE_PER_PLACE_HELD + 1);
pub const OPERATIONS_KEPT_IN_ALL: usize = 1_000;
/// Most tasks that a bulk request can name by their ids.
pub const BULK_IDS_MAX: usize = 100;
/// A kept operation counts once for each so many bytes of its filter.
pub const OPERATION_FILTER_BYTES: usize = 16 << 10;
/// How long a dry run confirms the real call, in milliseconds: one hour.
pub const BULK_CONFIRM_MS: u64 = 3_600_000;

/// Maximum size of the patch in a bulk update, which is copied into thousands of tasks at a time.
pub const BULK_PATCH_BYTES_MAX: usize = 8 << 10;
/// Latest instant in a task, in milliseconds since the Unix epoch: the end of the year 9999 in UTC.
pub const INSTANT_MS_MAX: u64 = 253_402_300_799_999;
/// Latest due time of a crontab line: 9999-12-30T22:00:00Z. It is the last one that can be shown in every time zone.
pub const CRON_MS_MAX: u64 = 253_402_207_200_000;

/// Largest encoded command of one log entry, in bytes. A batch is closed before it exceeds this.
pub const ENTRY_BYTES_MAX: usize = 512 << 10;
/// Maximum number of bytes of entries in one message to a follower. A single entry may be larger. It is small because a
/// heartbeat may have to wait until such a message is sent, and the lease depends on the heartbeat.
pub const APPEND_BYTES_MAX: usize = 512 << 10;
/// Maximum number of bytes that the encodings of an entry and of its message add to the command.
pub const ENTRY_OVERHEAD_BYTES_MAX: usize = 4 << 10;
/// Maximum number of operations in one log entry.
pub const ENTRY_OPS_MAX: usize = 512;
/// Largest request or answer between nodes that is sent as one frame, in bytes.
pub const PEER_MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Most bytes of larger requests, or of larger answers, that wait on one connection between nodes. They are sent in parts.
pub const PEER_PARTS_BYTES_MAX: usize = 128 << 20;
/// Maximum number of proposals that wait in one group. Further ones are refused.
pub const PROPOSALS_PER_GROUP_MAX: usize = 4_096;

/// Most tokens of the API in the directory, and the longest name of one, in characters.
pub const TOKENS_MAX: usize = 1_000;
pub const TOKEN_NAME_CHARS_MAX: usize = 64;
/// Most flows with limits of their own.
pub const FLOWS_MAX: usize = 1_000;
/// Longest name of a flow that gets limits, in bytes, and the most bytes of all such names that a namespace can add up.
pub const FLOW_NAME_BYTES_MAX: usize = 2_048;
pub const FLOW_NAMES_BYTES_MAX: usize = 128 << 10;
/// For each flow, token or running operation that a namespace has, so many places must stay free for others.
pub const FREE_PER_PLACE_HELD: usize = 3;
/// Most channels, and most alert rules: of one namespace, and in all.
pub const ALERTING_ENTRIES_PER_NAMESPACE_MAX: usize = 100;
pub const ALERTING_ENTRIES_MAX: usize = 1_000;
/// The same for their stored bytes. All rules fit into one log entry.
pub const ALERTING_BYTES_PER_NAMESPACE_MAX: usize = 64 << 10;
pub const ALERTING_BYTES_MAX: usize = 256 << 10;
/// Most channels and most task ids of one alert rule.
pub const RULE_CHANNELS_MAX: usize = 8;
pub const RULE_TASKS_MAX: usize = 100;
/// Most consecutive failures that an alert rule can wait for.
pub const ALERT_AFTER_MAX: u64 = 1_000;
/// Longest duration in a condition of an alert rule, and longest time between two of its digests, in milliseconds.
pub const ALERT_CONDITION_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1_000;
pub const ALERT_DIGEST_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// Longest signing secret, user name or password of a channel, in bytes.
pub const CHANNEL_SECRET_BYTES_MAX: usize = 512;
/// Most recipients of an email channel.
pub const MAIL_RECIPIENTS_MAX: usize = 20;
/// Most bytes of a service's reply to an alert message that are read, and that are shown.
pub const CHANNEL_REPLY_BYTES_MAX: usize = 16 << 10;
pub const CHANNEL_REPLY_SHOWN_BYTES_MAX: usize = 300;
/// Most namespaces with quotas.
pub const QUOTAS_MAX: usize = 1_000;
/// Most idle namespaces under the default quota whose counts a node keeps, and how many of them it counts again in a second.
pub const IDLE_NAMESPACES_KEPT: usize = 20_000;
pub const IDLE_NAMESPACES_PER_ROUND: usize = 64;
/// For the forecast of a namespace: the most keys that are read in a group, and the most pending tasks. The rest is estimated.
pub const FORECAST_KEYS_MAX: usize = 4_096;
pub const FORECAST_TASKS_MAX: u64 = 500;
/// How far ahead the runs of a minute can be counted, in days, and how many minutes at once.
pub const FORECAST_DAYS_MAX: u64 = 7;
pub const FORECAST_SPAN_MINUTES_MAX: u64 = 15;
/// Most forecasts that a node caches.
pub const FORECASTS_KEPT: usize = 64;
/// A node's copy of the directory is reported as out of date if its leader has not confirmed it for so long, in milliseconds.
pub const DIRECTORY_OUTDATED_MS: u64 = 30_000;
/// How long a node accepts tokens after it has last heard of the directory's majority, in milliseconds. After it, a token may have been
/// revoked without this node's knowledge.
pub const DIRECTORY_STALE_MS_MAX: u64 = 5 * 60 * 1_000;

/// Longest note of a client for a pause, in characters.
pub const NOTE_CHARS_MAX: usize = 256;
/// The number of edits that a recurring task remembers.
pub const EDITS_KEPT: usize = 20;
/// The largest body that a client can give to one run.
pub const RUN_BODY_BYTES_MAX: usize = 16 << 10;
/// Maximum number of live fires of one task. When the limit is reached, further due times are skipped.
pub const LIVE_FIRES_MAX: usize = 8;
/// Maximum number of due times of the past that one task repeats at the same time, for a backfill and for failed fires.
pub const REPLAYS_MAX: usize = 100;
/// Most failed fires that one call sends again.
pub const REDRIVES_MAX: usize = 1_000;
/// If a task wants each missed due time fired, and there are more than this number, only the latest is.
pub const MISFIRES_FIRED_MAX: u64 = 1_000;
/// Most schedules in one list, and most exclusions of a task.
pub const SCHEDULES_MAX: usize = 8;
pub const EXCLUSIONS_MAX: usize = 32;
/// Steps of searches in schedules that any thread may take for one request or fire. Longer ones wait for their turn: see
/// doc/design/schedules.md#search-budgets.
pub const QUICK_STEPS_MAX: u64 = 25_000;
/// Steps in which the first due times of a new schedule must be found.
pub const SCHEDULE_STEPS_MAX: u64 = 500_000;
/// Steps of a preview, an explanation, a dry run or a backfill.
pub const REQUEST_STEPS_MAX: u64 = 10_000_000;
/// Steps of the items of a batch that one leader decides at the same time.
pub const BATCH_STEPS_MAX: u64 = 50_000_000;
/// Steps of the forecast of one group. The tasks that are not read then are estimated.
pub const FORECAST_STEPS_MAX: u64 = 4_000_000;
/// How long a request waits for its turn to search, in milliseconds.
pub const SEARCH_WAIT_MS_MAX: u64 = 1_000;
/// Work of the search day by day, for a stored schedule beyond [`SCHEDULE_STEPS_MAX`]: a day costs 1, and 1 for each line that has a
/// match on it. It reaches over nine years of a daily task with one such line. Frozen: stored tasks end where it ends.
pub const EXCLUDED_WORK_MAX: usize = 10_000;
/// Longest jitter of a task, in milliseconds: a day.
pub const JITTER_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// Shortest interval between two due times of a task, in milliseconds.
pub const INTERVAL_MS_MIN: u64 = 1_000;
/// Longest time that a task can ask to be kept after its end, in milliseconds: a year.
pub const RETENTION_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1_000;
/// Number of recent writes that are stored with a task. If a client repeats one of them, it gets the same answer, and
/// the write is not done again.
pub const IDEMPOTENCY_RECORDS_KEPT: usize = 16;
/// How long deletes wait for the result of an attempt in flight, in milliseconds. After that they answer `maybe`.
pub const DELETE_WAIT_MS: u64 = 500;
/// Most pages of a task's history that a delete reads to find the latest run. Beyond them it answers `maybe`.
pub const DELETE_PAGES_MAX: u32 = 32;
/// Most tasks of a group whose unrecorded attempts a leader remembers one by one. Beyond it, all tasks that were due are in doubt.
pub const UNRECORDED_TASKS_MAX: usize = 256;
/// Maximum age of a request when the leader handles it, in milliseconds. It covers the search for the leader and the
/// difference between two clocks. If a request seems to be older, a clock is wrong.
pub const RECEIVED_BEFORE_MS_MAX: u64 = 3_000;
/// Most final outcomes in the state of a task. Older ones are in the pages of its history. The counts include all outcomes.
pub const OUTCOMES_KEPT: usize = 6;
/// Number of outcomes in a page of the history. Stored: it never changes, because the fires of a task are numbered by it.
pub const HISTORY_PAGE_OUTCOMES: usize = 4;
/// A due time that starts at most so late, in milliseconds, is no misfire: leaderships move without anything being wrong.
pub const MISFIRE_MS_MIN: u64 = 10_000;
/// Outcomes in the history of a task that does not set `history.max_fires`.
pub const HISTORY_FIRES: u32 = 1_000;
/// Most outcomes that a task can ask for.
pub const HISTORY_FIRES_MAX: u32 = 10_000;
/// How long the history of a task that does not set `history.for` reaches back, in milliseconds: one week.
pub const HISTORY_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Most calls of a task's `on_result` that wait. Outcomes beyond it have none; the history shows them.
pub const RESULTS_MAX: usize = 8;
/// Most attempts in the state of a task. Of a fire with more attempts, the newest are shown.
pub const ATTEMPTS_KEPT: usize = 32;
/// Most attempts of a task whose responses and job reports are kept.
pub const ATTEMPT_DETAILS_KEPT: usize = 20;
/// Bytes that are kept of a response's body or of an error's text, and of a `content-type`.
pub const CAPTURED_BYTES_MAX: usize = 1 << 10;
pub const CAPTURED_TYPE_BYTES_MAX: usize = 128;
/// Most addresses that the error of an attempt names.
pub const CAPTURED_ADDRESSES_MAX: usize = 4;
/// A page of a history ends once its responses and reports have this many bytes.
pub const HISTORY_DETAIL_BYTES_MAX: usize = 256 << 10;
/// Longest pointer of `success_if` in bytes, the most values in its list, and the longest of them.
pub const POINTER_BYTES_MAX: usize = 256;
pub const SUCCESS_VALUES_MAX: usize = 32;
pub const SUCCESS_VALUE_BYTES_MAX: usize = 256;
/// Shortest timeout or heartbeat interval of a long job, and its longest timeout, in milliseconds: one week.
pub const JOB_INTERVAL_MS_MIN: u64 = 1_000;
pub const JOB_TIMEOUT_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Longest `message` and `output` of a job's report, in bytes.
pub const JOB_MESSAGE_BYTES_MAX: usize = 1 << 10;
pub const JOB_OUTPUT_BYTES_MAX: usize = 16 << 10;
/// Most memory that a node uses for the output of running jobs, in bytes.
pub const LIVE_OUTPUT_BYTES_MAX: usize = 32 << 20;
/// Most jobs of one task whose live output is listed.
pub const LIVE_OUTPUTS_LISTED: usize = 32;
/// Largest request with a report, in bytes. Far more than is kept, so that long output is cut instead of refused.
pub const REPORT_BYTES_MAX: usize = 1 << 20;
/// How much of its last message a running job keeps in the state of its task, in bytes.
pub const RUNNING_MESSAGE_BYTES_MAX: usize = 256;
/// Shortest time between two stored heartbeats of a job, in milliseconds.
pub const HEARTBEAT_STORED_EVERY_MS: u64 = 1_000;
/// Most heartbeats, and most final reports, that a node accepts for one report URL in a second.
pub const REPORTS_PER_SECOND_MAX: u32 = 100;
/// How long a report URL stays valid after the timeout of its job, in milliseconds: one week.
pub const REPORT_LATE_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Most former origins whose secrets sign a request.
pub const FORMER_ORIGINS_MAX: usize = 16;
/// Most bulk moves that a namespace, and the whole cluster, remembers for signatures.
pub const NAMESPACE_MOVES_MAX: usize = 64;
pub const MOVES_MAX: usize = 512;
/// The silence after which a job of the worker or of an SDK counts as dead, unless its task sets one, in milliseconds.
pub const DECLARED_HEARTBEAT_MS: u64 = 60_000;
/// Most origins in `public_url`, and in the header that lists them.
pub const REPORT_ORIGINS_MAX: usize = 16;
/// How long a new leader waits at least for a report of a job, in milliseconds.
pub const JOB_TAKEOVER_MS: u64 = 30_000;
/// After so much silence, a job without `heartbeat` that was told to stop counts as stopped, in milliseconds.
pub const STOPPING_SILENCE_MS: u64 = 30_000;
/// How long a job that was told to stop holds `overlap` and its flow at most, in milliseconds.
pub const STOPPING_MS_MAX: u64 = 600_000;
/// Executions of a task that are remembered although they hold nothing, to recognise their late reports.
pub const EXECUTIONS_KEPT: usize = 8;
/// Executions of a task that count for `overlap` and their flow after their job has ended.
pub const HOLDERS_MAX: usize = 128;
/// Maximum length of a report's `claimant`.
pub const CLAIMANT_BYTES_MAX: usize = 64;
/// Due times ahead that a task remembers as skipped or run early, through changes of its schedule and its calendar.
pub const SPENT_DUES_MAX: usize = 366;
/// Outcomes that a recurring task without `history` keeps however old they are.
pub const HISTORY_FIRES_MIN: usize = 24;
/// Ended jobs that a task remembers, to answer their late reports. Those of runs that are being retried may exceed it.
pub const JOBS_ENDED_KEPT: usize = 16;
/// Largest file of `xcron worker`, in bytes.
pub const WORKER_CONFIG_BYTES_MAX: usize = 4 << 20;
/// Most open connections to a worker: far below the usual limit of open files, which its commands inherit.
pub const WORKER_CONNECTIONS_MAX: usize = 128;
/// Most runs of a worker that are running, or whose result is not reported yet.
pub const WORKER_RUNS_MAX: usize = 1_000;
/// Most report URLs that a worker keeps for one run: the newest.
pub const WORKER_REPORT_URLS_MAX: usize = 4;
/// How many runs a worker remembers to recognise repeats, and for how long in milliseconds: as long as they can be retried.
pub const WORKER_REMEMBERED_MAX: usize = 20_000;
pub const WORKER_REMEMBERED_MS: u64 = 14 * 24 * 60 * 60 * 1_000;
/// Most open failures that a task keeps with all details: the newest.
pub const FAILED_KEPT: usize = 32;
/// Periods of one task that are waiting, running or failed. Further ones become `missed`, which takes two bits each.
pub const PERIODS_UNFINISHED_MAX: usize = 1_000;
/// How far back a ledger may begin, in days: ten years.
pub const PERIOD_FIRST_DAYS_MAX: i64 = 3_653;
/// The number of retired ledgers from which a namespace can begin no further ledger. Each group enforces an equal share.
pub const RETIRED_LEDGERS_MAX: usize = 16_384;
/// How long a ledger outlives its task, in milliseconds.
pub const LEDGER_KEPT_MS: u64 = 90 * 24 * 60 * 60 * 1_000;
/// The tasks that one task needs; and all that it needs directly or indirectly.
pub const PARENTS_MAX: usize = 8;
pub const ANCESTORS_MAX: usize = 256;
/// How long an open failure is kept at least, in milliseconds: two weeks.
pub const FAILED_MS_MAX: u64 = 14 * 24 * 60 * 60 * 1_000;
/// If a group has more tasks than this with one target, a list for this target reads all tasks of the group, and a create writes
/// nothing for it: see doc/design/storage.md#secondary-indexes.
pub const TARGET_ROWS_MAX: u64 = 512;

const _: () = assert!(HISTORY_PAGE_OUTCOMES < OUTCOMES_KEPT, "some outcomes stay in the state");
/// Maximum number of bytes that are kept of a target's answer. The rest is read and discarded.
pub const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Maximum number of headers in a target's answer. An answer with more headers, or with a head above the buffer of the
/// HTTP client (at least 400 KiB), counts as no answer, whatever its status is.
pub const ANSWER_HEADERS_MAX: usize = 512;
/// Maximum number of bytes in a row that a response may have without any content: heads, trailers, and the framing of chunks.
pub const ANSWER_WIRE_BYTES_MAX: usize = 512 << 10;
/// How long an address may be silent before the next one of its name is tried too, in milliseconds (RFC 8305).
pub const NEXT_ADDRESS_MS: u64 = 250;
/// Maximum number of addresses that one attempt connects to at the same time. `open_files.rs` counts on it.
pub const ADDRESSES_AT_ONCE_MAX: usize = 2;
/// How long the list of this machine's addresses is used before it is read again, in milliseconds.
pub const OWN_ADDRESSES_MS: u64 = 1_000;
/// Maximum size of the head of a proxy's answer to CONNECT, in bytes.
pub const PROXY_ANSWER_BYTES_MAX: usize = 16 << 10;
/// Maximum size of the answer of an OAuth token endpoint, in bytes.
pub const OAUTH_ANSWER_BYTES_MAX: usize = 64 << 10;
/// Minimum time between two requests for an OAuth token of one entry of the credentials, in milliseconds.
pub const OAUTH_PAUSE_MS: u64 = 1_000;
/// The longest pause after failed requests for a token, and the longest that the endpoint can ask for, in milliseconds.
pub const OAUTH_BACKOFF_MS_MAX: u64 = 30_000;
pub const OAUTH_RETRY_AFTER_MS_MAX: u64 = 5 * 60_000;
/// How long an unused connection to a target is kept, in milliseconds. Most servers close theirs after 2 s or later. A
/// request that is sent while the server closes the connection is lost.
pub const KEPT_CONNECTION_IDLE_MS: u64 = 1_000;
/// How long an attempt waits for a target to accept earlier connections, in milliseconds. Then its run is queued again.
pub const TARGET_QUEUE_MS_MAX: u64 = 5_000;

/// Maximum number of runs in one callback request.
pub const BATCHED_RUNS_MAX: u16 = 1_000;
/// Maximum size of the body of such a request, in bytes.
pub const BATCHED_BYTES_MAX: usize = 4 << 20;
/// Maximum size of all such bodies on one node, in bytes. Beyond it, each further request has one run.
pub const BATCHED_BYTES_IN_FLIGHT_MAX: usize = 64 << 20;
/// How long the outcome of a delivered one-shot may wait for the end of a burst before it is proposed, in milliseconds.
pub const OUTCOME_HELD_MS_MAX: u64 = 1_000;
/// Maximum number of flows for which a node opens connections in advance in one second, and whose speed it remembers.
pub const WATCHED_FLOWS_MAX: usize = 1_024;
/// Minimum time after which a connection to a target is replaced, in milliseconds, so that a changed address is noticed.
pub const KEPT_CONNECTION_MS_MIN: u64 = 45_000;
/// Maximum of the same time.
pub const KEPT_CONNECTION_MS_MAX: u64 = 60_000;
/// Timeout of a lookup of a target's name, in milliseconds. The lookup continues even if no attempt waits for it.
pub const LOOKUP_MS_MAX: u64 = 8_000;
/// How long an attempt waits for a lookup, in milliseconds. It is limited to four fifths of the timeout for a connection.
pub const LOOKUP_PATIENCE_MS: u64 = 4_000;
/// How long a new lookup may delay an attempt that could do something else, in milliseconds. After that, lookups of
/// other names come first.
pub const LOOKUP_PROMPT_MS: u64 = 300;
/// Pause before the next request to a name server, in milliseconds. Each further pause is twice as long.
pub const LOOKUP_REPEAT_MS_MIN: u64 = 300;
/// Maximum of the same pause.
pub const LOOKUP_REPEAT_MS_MAX: u64 = 1_200;
/// How long a name server that was passed over has to answer before the next one is asked, in milliseconds.
pub const LOOKUP_HEAD_START_MS: u64 = 100;
/// How long a name server has to answer under `options use-vc` before the next one is asked, in milliseconds.
pub const LOOKUP_TCP_MS: u64 = 3_000;
/// How long the addresses of one IP version wait for those of the other, in milliseconds.
pub const OTHER_KIND_MS: u64 = 100;
/// Maximum number of names whose addresses are cached, besides those that are being looked up.
pub const NAMES_MAX: usize = 4_096;
/// Minimum time for which an address is used before its name is looked up again, in milliseconds. It applies even if
/// the name server gives a shorter one.
pub const NAME_FRESH_MS_MIN: u64 = 1_000;
/// Maximum of the same time, so that a changed address is noticed.
pub const NAME_FRESH_MS_MAX: u64 = 60_000;
/// How long an address is still used after that if no name server answers, in milliseconds.
pub const NAME_STALE_MS: u64 = 3_600_000;
/// How long a lookup must have been without an answer before an expired address is used, in milliseconds (RFC 8767).
pub const NAME_STALE_AFTER_MS: u64 = 1_800;
/// For so long after a failed lookup, an expired address waits only [`LOOKUP_PROMPT_MS`], in milliseconds.
pub const NAME_RECHECK_MS: u64 = 30_000;
/// Longest time for which `/etc/hosts` and `/etc/resolv.conf` are used without a check for changes, in milliseconds.
pub const NAME_FILES_CHECK_MS: u64 = 1_000;
/// Pause before a name is looked up again after a failed lookup, in milliseconds.
pub const NAME_FAILED_MS: u64 = 1_000;
/// How much longer a failed lookup is remembered for an attempt that was postponed because of it, in milliseconds.
pub const NAME_AWAITED_MS: u64 = 60_000;
/// Maximum offset of a node's wall clock from the median of its peers, in milliseconds. Above it the clock is not trusted.
pub const CLOCK_OFFSET_MS_MAX: u64 = 500;
/// A change of the wall clock against the monotonic clock by more than this is a large jump, in milliseconds. It is
/// held until it is confirmed, or until the waiting time is over. At a start, the clock may be at most this much before
/// the last trusted time.
pub const CLOCK_STEP_MS_MAX: u64 = 5 * 60_000;
/// At a start, the clock may be at most this much after the last trusted time, in milliseconds. So a node can be
/// stopped for this long without a confirmation of its clock.
pub const CLOCK_LATE_START_MS: u64 = 24 * 3_600_000;
/// Default waiting time for a large jump of the clock that nobody can confirm, in seconds.
pub const CLOCK_HOLD_SECS_DEFAULT: u64 = 15 * 60;
/// Maximum number of connections that wait to be accepted. With the usual 128, a burst of clients would lose their
/// first packets and repeat them only after one second.
pub const ACCEPT_BACKLOG: u32 = 4_096;
/// Maximum number of idle connections that are being closed to make room for new ones. Together they can exceed the
/// limit of connections by this number.
pub const CONNECTIONS_LEAVING_MAX: usize = 16;
/// One in so many connections to the API is kept for health checks and revocations.
pub const CONNECTIONS_PER_RESERVED: usize = 16;
/// A token of the whole cluster gets another connection while it holds fewer than so many times the free ones. For a namespace the
/// factor is 1.
pub const CLUSTER_SHARE_FACTOR: usize = 7;
/// Most event streams on a node: of one token, of one namespace, and in all.
pub const STREAMS_PER_TOKEN_MAX: usize = 128;
pub const STREAMS_PER_NAMESPACE_MAX: usize = 256;
pub const STREAMS_MAX: usize = 1_024;
/// Changes in the audit log that a node lists.
pub const AUDIT_CHANGES_KEPT: usize = 10_000;
/// Reads in the audit log that a node lists, and as many refused requests.
pub const AUDIT_ENTRIES_KEPT: usize = 1_000;
/// The listed entries of each of these kinds, in bytes of JSON.
pub const AUDIT_KEPT_BYTES_MAX: usize = 8 << 20;
/// A node ends its part of a page of the audit log once it has this many bytes.
pub const AUDIT_PAGE_BYTES_MAX: usize = 1 << 20;
/// Size of each file of the audit log, in bytes.
pub const AUDIT_FILE_BYTES_MAX: u64 = 64 << 20;
/// Entries that wait for each of these files, in bytes.
pub const AUDIT_QUEUE_BYTES_MAX: usize = 32 << 20;
/// Largest batch that an import sends, in bytes: less than the 1 MiB that nginx accepts by default.
pub const IMPORT_REQUEST_BYTES_MAX: usize = 1_000_000;
/// Memory for the bodies of all requests together, in bytes. Each body counts from its first byte until the request is
/// answered.
pub const REQUEST_BODIES_BYTES_MAX: usize = 64 << 20;
/// One namespace may use so many percent of what the others leave of it.
pub const REQUEST_BODIES_SHARE_PERCENT: usize = 75;
/// Memory for all answers together, in bytes. An answer counts until its client has read it.
pub const ANSWERS_BYTES_MAX: usize = 256 << 20;
/// One namespace may use so many percent of what the others leave of it.
pub const ANSWERS_SHARE_PERCENT: usize = 25;
/// An answer of at most this many bytes is not counted: a connection has one at a time, and larger buffers.
pub const ANSWER_UNCOUNTED_BYTES_MAX: usize = 16 << 10;
/// Largest configuration file, in bytes.
pub const CONFIG_BYTES_MAX: usize = 1 << 20;

/// Events that a slow listener may still read. Older ones are dropped, and counted for it.
pub const EVENTS_KEPT: usize = 1_024;

/// Events that an alert message has in full. Further ones are only counted.
pub const ALERT_SAMPLES_MAX: usize = 10;
/// Combinations of kind, target and reason that an alert message counts separately.
pub const ALERT_COUNTS_MAX: usize = 20;
/// Different sets of rules whose events share a row: in the group of their tasks, and in the home of their namespace.
pub const ALERT_AUDIENCES_MAX: usize = 16;
pub const ALERT_INBOX_AUDIENCES_MAX: usize = 64;
/// Mailboxes of one namespace that get new events in a second. There is one for each rule and channel.
pub const ALERT_MAILBOXES_PER_SECOND: u32 = 100;
/// How long a message that fails may hold back later events, in milliseconds.
pub const ALERT_BLOCKING_MS_MAX: u64 = 60 * 60_000;
/// How long a channel counts as failing after a message was given up, unless a later one is sent, in milliseconds.
pub const ALERT_GIVEN_UP_SHOWN_MS: u64 = 24 * 60 * 60_000;
/// Sent messages that a rule keeps, and the events and counts that each of them keeps.
pub const ALERT_MESSAGES_KEPT: usize = 20;
pub const ALERT_SAMPLES_KEPT: usize = 3;
/// Longest quote of a response or a job's output in an alert, in bytes.
pub const ALERT_EXCERPT_BYTES_MAX: usize = 512;
/// Longest target that an alert shows, in bytes.
pub const ALERT_TARGET_BYTES_MAX: usize = 128;
/// Shortest duration in a condition of an alert rule, in milliseconds. A run that is quicker is checked against no rule.
pub const ALERT_DURATION_MS_MIN: u64 = 1_000;
/// The first pause before an alert message is sent again, and the pause after a permanent error, in milliseconds.
pub const ALERT_RETRY_MS_MIN: u64 = 1_000;
pub const ALERT_RETRY_MS_MAX: u64 = 5 * 60_000;
/// Longest pause that a channel's service can ask for, in milliseconds.
pub const ALERT_RETRY_AFTER_MS_MAX: u64 = 60 * 60_000;
/// Tasks that a node checks in a second for each time-based condition of alert rules.
pub const ALERT_SWEEP_TASKS_PER_SECOND: usize = 4_096;
/// Entries of the due index that a node passes over for each task that it may check.
pub const ALERT_SWEEP_ROWS_PER_TASK: usize = 32;
/// Longest pause between two checks of all candidates, in milliseconds.
pub const ALERT_SWEEP_PAUSE_MS_MAX: u64 = 30_000;

/// How long before its due time a task can still be touched, in milliseconds: longer than a commit usually takes.
pub const TOUCH_BEFORE_MS: u64 = 100;

/// Number of tasks in one answer of a list: the default, and the maximum.
pub const LIST_TASKS_DEFAULT: usize = 50;
pub const LIST_TASKS_MAX: usize = 1_000;
/// A page of a list ends before its tasks have more bytes than this. It has at least one task.
pub const LIST_PAGE_BYTES_MAX: usize = 4 << 20;
/// What a page counts in [`ANSWERS_BYTES_MAX`] while it is collected: its tasks, the replies of groups, and its text.
pub const LIST_COLLECTING_BYTES: usize = 4 * LIST_PAGE_BYTES_MAX;
/// Up to this many tasks of a namespace in one group, a list needs no index that the namespace shares with others.
pub const LIST_OWN_TASKS_MAX: usize = 2_048;

/// Most tasks that are read for a count, or for one page of a list that has no index for its order.
pub const SORTED_TASKS_MAX: usize = 10_000;
/// Most outcomes that a list adds to a task, and most tasks in a page that has such details.
pub const LISTED_OUTCOMES_MAX: u64 = 10;
pub const DETAILED_TASKS_MAX: usize = 100;

/// Test calls in flight on a node, and of one namespace. Each counts for at least a second.
pub const TEST_CALLS_MAX: usize = 32;
pub const TEST_CALLS_PER_NAMESPACE_MAX: usize = 4;

/// How long a run stays in the list of runs and in the counts, in milliseconds: one week.
pub const RUNS_KEPT_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Most listed runs of one namespace with one verdict, and their bytes. Each group has an equal share.
pub const RUNS_KEPT_MAX: u64 = 2_000_000;
pub const RUNS_KEPT_BYTES_MAX: u64 = 512 << 20;
/// How much of its last response or output a listed run keeps, in bytes.
pub const RUN_EXCERPT_BYTES_MAX: usize = 256;
/// Most runs, or hours of counts, that one log entry removes.
pub const RUNS_REMOVED_AT_ONCE: usize = 512;
/// Rows of one verdict that all groups together read in one round of a filtered list of runs, and the most rounds for a page.
pub const RUN_LIST_ROWS_MAX: usize = 32_768;
pub const RUN_LIST_ROUNDS_MAX: usize = 16;

/// Longest timeout of one attempt, in milliseconds.
pub const ATTEMPT_TIMEOUT_MS_MAX: u64 = 600_000;
/// Maximum number of idle connections to one target.
pub const IDLE_PER_TARGET_MAX: usize = 1_024;

const _: () = assert!(BODY_BYTES_MAX + URL_BYTES_MAX + CRON_BYTES_MAX + 1_024 < ENTRY_BYTES_MAX);
const _: () = assert!(BODY_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(64 * REQUEST_BYTES_MAX <= REQUEST_BODIES_BYTES_MAX);
// The largest entry fits into one message, and so does the largest number of entries that are read at a time.
const _: () = assert!(ENTRY_BYTES_MAX + ENTRY_OVERHEAD_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
const _: () = assert!(APPEND_BYTES_MAX + ENTRY_OVERHEAD_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
// A forwarded request fits into one message, and so does an answer with a whole task.
const _: () = assert!(REQUEST_BYTES_MAX + ENTRY_OVERHEAD_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
// The items that are done at the same time fit into one message. An id that the node makes adds less than 64 bytes.
const _: () = assert!(
    BATCH_BYTES_AT_ONCE + BATCH_ITEM_BYTES_MAX + BATCH_ITEMS_AT_ONCE * 256 + ENTRY_OVERHEAD_BYTES_MAX
        < PEER_MESSAGE_BYTES_MAX
);
const _: () = assert!(BODY_BYTES_MAX < BATCH_ITEM_BYTES_MAX && BATCH_REQUEST_BYTES_MAX < REQUEST_BODIES_BYTES_MAX);
const _: () = assert!(OPERATIONS_RUNNING_MAX < OPERATIONS_KEPT);
// Three name servers can be asked before an attempt stops waiting.
const _: () =
    assert!(LOOKUP_REPEAT_MS_MIN + LOOKUP_REPEAT_MS_MAX < LOOKUP_PATIENCE_MS && LOOKUP_PATIENCE_MS < LOOKUP_MS_MAX);
const _: () = assert!(OTHER_KIND_MS < LOOKUP_PROMPT_MS && LOOKUP_PROMPT_MS < LOOKUP_PATIENCE_MS);
const _: () = assert!(NAME_FRESH_MS_MIN < NAME_FRESH_MS_MAX && NAME_FRESH_MS_MAX < NAME_STALE_MS);
const _: () = assert!(CLOCK_OFFSET_MS_MAX < CLOCK_STEP_MS_MAX && CLOCK_STEP_MS_MAX < CLOCK_LATE_START_MS);
const _: () = assert!(SHARDS.is_multiple_of(GROUPS_DEFAULT));
const _: () = assert!(CRON_MS_MAX < INSTANT_MS_MAX);
const _: () =
    assert!(KEPT_CONNECTION_IDLE_MS < KEPT_CONNECTION_MS_MIN && KEPT_CONNECTION_MS_MIN <= KEPT_CONNECTION_MS_MAX);
