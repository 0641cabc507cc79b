//! Opens connections before their runs are due, so that the first callback reaches the receiver on time.
//!
//! The first connection shows whether the target is reachable. An idle connection blocks a single-worker server, so
//! connections are held open only to targets known to serve several at once. For other targets, handshakes are timed to
//! finish at the due time.
//!
//! A node holds idle connections only to a server that has shown keep-alive. Concurrent responses are not enough: a
//! server with four workers gives those too, and four idle connections would block it. An HTTPS target that gets only
//! single runs proves itself by completing a second handshake while the trial connection is open.
//!
//! A node that has stopped reusing connections to a target resumes later. Otherwise one restart of a receiver would
//! cost a handshake for every later request.
//!
//! The slow-start limit keeps room for connections that were opened in advance. Otherwise, if their handshakes end
//! just after the due time, later attempts would take their places and shrink the first wave.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Sleep, sleep, timeout};

use crate::deliver::clients::Clients;
use crate::deliver::connection::Connection;
use crate::deliver::endpoint::{Endpoint, PendingConnection};
use crate::deliver::failure::Failure;
use crate::deliver::limiter::{InFlightLimits, RequestClass};
use crate::deliver::link::{Link, Reservation};
use crate::deliver::site::Site;
use xcron_core::target::path_hash;
use xcron_types::id::TaskId;

/// The longest expected delay between a due time and the start of its attempt, on a node that is not busy.
const DISPATCH_DELAY_MAX: Duration = Duration::from_millis(5);
/// A connection that was opened in advance is closed if it is still unused this long after the due time.
const UNUSED_TIMEOUT: Duration = Duration::from_millis(500);
/// Safety margin for connecting in advance. The lead time is at least three times the last connect time, plus this
/// margin, plus `HANDSHAKE_COST` per connection.
const SAFETY_MARGIN: Duration = Duration::from_millis(25);

/// Number of TLS handshakes that may be timed to finish at the due time, even for an unknown target.
const PARALLEL_HANDSHAKES_MAX: usize = 32;

/// The processing time that one handshake is assumed to need.
const HANDSHAKE_COST: Duration = Duration::from_millis(1);
/// Factor by which handshakes may slow down on a busy machine before they are abandoned. Restarting them would only add
/// load.
const BUSY_SLOWDOWN_MAX: u32 = 20;

/// If `fire.preconnect_ms` is at least this long, the operator wants early warning of unreachable targets, so a test
/// connection is allowed even without TLS.
const EARLY_WARNING_LEAD: Duration = Duration::from_secs(2);

/// Attempts that will begin at the same moment, at one target.
#[derive(Clone, Debug)]
pub struct Expected {
    /// A sample task among the attempts. `url` is its callback URL.
    pub task_id: TaskId,
    pub url: Arc<str>,
    pub connections: usize,
    pub due_in: Duration,
    /// No connection is opened longer than this before the due time.
    pub ahead_max: Duration,
}

/// Opens connections in time for the `expected` attempts. Returns once they are open, or with the failure if the target
/// is unreachable.
pub(super) async fn connect(clients: &Clients, site: &Site, expected: &Expected) -> Result<(), Failure> {
    let endpoint = clients.endpoint(expected.task_id.namespace(), site);
    let mut preconnector = Preconnector {
        clients,
        site,
        endpoint: &endpoint,
        expected,
        attempts_due_at: clients.now() + expected.due_in,
        // An idle connection can block a small server, so close it if no attempt takes it just after the due time.
        close_unused_after: SAFETY_MARGIN,
    };

    let longest_allowed_lead_time = expected.ahead_max;
    preconnector.sleep_until_before_due(longest_allowed_lead_time).await;
    preconnector.fill_dns_cache().await;
    let target = preconnector.check_target().await?;

    // An untested receiver may accept only one connection in its life, as `nc -l` does. Keep that connection open much
    // longer, because closing it before a slightly late attempt would fail the run.
    if target.is_untested && expected.connections == 1 {
        preconnector.close_unused_after = UNUSED_TIMEOUT;
    }

    preconnector.open_connections(&target).await
}

/// What is known about a target before connections are opened for its attempts.
struct TargetCheck {
    /// How long the latest connection to the target took to open. Zero if there has been none.
    connect_time: Duration,
    /// Whether the target's reachability is unknown, because a test could have used up its only connection.
    is_untested: bool,
}

impl TargetCheck {
    /// Whether connecting may take so long that it is worth starting before the due time. It is not if a connection
    /// opens faster than this node starts a due attempt.
    fn may_connect_slowly(&self) -> bool {
        self.is_untested || self.connect_time > DISPATCH_DELAY_MAX
    }
}

/// How a target is tested before connections are opened for its attempts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TargetTest {
    /// The target is known to be reachable.
    NotNeeded,
    /// The target stays untested, because a test could use up the only connection that it accepts.
    TooRisky,
    /// One connection shows whether the target is reachable.
    Reachability,
    /// A second connection also shows whether the target accepts one while the first is idle. Requests that are sent
    /// one at a time never reveal that.
    Parallelism,
}

/// How long before the due time to start opening `count` connections, `at_once` at a time, so that all are ready with
/// time to spare.
fn early_lead_time(count: usize, at_once: usize, connect_time: Duration) -> Duration {
    const SPARE_ROUNDS: u32 = 2;

    let rounds = u32::try_from(count.div_ceil(at_once)).unwrap_or(u32::MAX);
    let handshakes = u32::try_from(count).unwrap_or(u32::MAX);
    (SPARE_ROUNDS + rounds) * connect_time + SAFETY_MARGIN + HANDSHAKE_COST * handshakes
}

/// A connection that is about to be opened in advance.
struct PlannedConnection {
    /// Makes an attempt wait for this connection instead of opening its own.
    pending_connection: PendingConnection,
    /// Counts the socket against the pool's limit while it connects.
    place_in_pool: Reservation,
}

struct Preconnector<'a> {
    clients: &'a Clients,
    site: &'a Site,
    endpoint: &'a Arc<Endpoint>,
    expected: &'a Expected,
    attempts_due_at: Duration,
    /// How long after the due time an unused connection stays open, if it might be occupying a worker that the target
    /// needs.
    close_unused_after: Duration,
}

impl Preconnector<'_> {
    /// How much longer `count` simultaneous connections take than a single one, as their TLS handshakes compete for
    /// processor time.
    fn tls_contention_delay(&self, count: usize) -> Duration {
        let further = if self.site.has_tls() {
            count.clamp(1, PARALLEL_HANDSHAKES_MAX) - 1
        } else {
            0
        };
        HANDSHAKE_COST * u32::try_from(further).unwrap_or(0)
    }

    /// Sleeps until the attempts are due in `lead`, or in the configured maximum if that is shorter.
    fn sleep_until_before_due(&self, lead: Duration) -> Sleep {
        let lead = lead.min(self.expected.ahead_max);
        sleep(self.attempts_due_at.saturating_sub(self.clients.now() + lead))
    }

    /// Looks up the target's host name now, so that the lookup does not inflate the measured connect time.
    async fn fill_dns_cache(&self) {
        let namespace = self.expected.task_id.namespace();
        // Ignore the result: if the lookup is still running, connecting waits for it.
        self.clients.is_host_resolved(&self.expected.url, namespace).await;
    }

    /// Opens the connections for the expected attempts in two stages.
    ///
    /// An idle connection blocks a server that has only one worker. So only as many are opened early as the target is
    /// known to tolerate, and the others just before the due time.
    async fn open_connections(&self, target: &TargetCheck) -> Result<(), Failure> {
        let wanted_count = self.expected.connections;
        let concurrency_limits = self
            .endpoint
            .limits(RequestClass::ORDINARY.on_path(path_hash(&self.expected.url)));

        let early_count = wanted_count.min(self.endpoint.tolerated_idle_connections());
        if early_count > 0 {
            let at_once = concurrency_limits.current;
            self.open_early(early_count, at_once, target.connect_time).await?;
        }

        // The second stage pays off only if connecting is slow. If the first stage has opened any connections,
        // `should_open_more` also requires TLS: only a TLS handshake shows that the server has room for another.
        let total_count = wanted_count.min(self.connections_max(concurrency_limits));
        if target.may_connect_slowly() && self.should_open_more(early_count, total_count) {
            self.open_just_in_time(total_count, target.connect_time).await?;
        }
        Ok(())
    }

    /// The time by which the attempts will have started: their due time, plus this node's delay in starting them.
    fn latest_start_time(&self) -> Duration {
        self.attempts_due_at + DISPATCH_DELAY_MAX
    }

    /// Opens a test connection if that is useful and safe, and returns what is then known about the target. Fails if
    /// the test connection does.
    async fn check_target(&self) -> Result<TargetCheck, Failure> {
        let (previous_connect_time, is_known_reachable) = self.endpoint.connect_time();
        let test = self.claim_test(is_known_reachable);

        let connect_time = match test {
            TargetTest::Reachability | TargetTest::Parallelism => self.run_test(test).await?,
            TargetTest::TooRisky | TargetTest::NotNeeded => previous_connect_time,
        };
        Ok(TargetCheck {
            connect_time,
            is_untested: test == TargetTest::TooRisky,
        })
    }

    /// Chooses how to test the target. If the target is due for a test of whether it accepts two connections at once,
    /// claims that test, so that no concurrent caller repeats it.
    fn claim_test(&self, is_known_reachable: bool) -> TargetTest {
        // That test needs TLS. The kernel completes a TCP handshake by itself, so only a TLS handshake proves that the
        // server has accepted the second connection.
        let has_claimed_parallelism_test = self.site.has_tls() && self.endpoint.claim_parallelism_test();
        if has_claimed_parallelism_test {
            return TargetTest::Parallelism;
        }

        if is_known_reachable {
            TargetTest::NotNeeded
        } else if self.may_open_test_connection() {
            TargetTest::Reachability
        } else {
            // The receiver may accept only one connection in its life, as `nc -l` does, and a test would use it up.
            TargetTest::TooRisky
        }
    }

    /// Whether to open connections at the last moment, after `early_count` of `total_count` were opened early. Early
    /// connections are supplemented only with TLS, where a handshake shows that the server has room for another.
    fn should_open_more(&self, early_count: usize, total_count: usize) -> bool {
        early_count == 0 || (self.site.has_tls() && early_count < total_count)
    }

    /// Whether a connection may be opened only to test the target. That would use up a receiver such as `nc -l`, which
    /// accepts a single connection.
    fn may_open_test_connection(&self) -> bool {
        let is_real_server = self.site.has_tls() || self.endpoint.tolerated_idle_connections() > 0;
        let operator_wants_early_warning = self.expected.ahead_max >= EARLY_WARNING_LEAD;
        is_real_server || operator_wants_early_warning
    }

    /// How many connections may be opened for the due time. With TLS, this may exceed the current limit: a handshake
    /// completes only once the server accepts the connection, so a small server gets no more than it has workers.
    fn connections_max(&self, limits: InFlightLimits) -> usize {
        if self.site.has_tls() {
            limits.after_slow_start.min(limits.current.max(PARALLEL_HANDSHAKES_MAX))
        } else {
            limits.current
        }
    }

    /// Brings the target to `count` connections, `at_once` at a time, early enough that all are ready with time to
    /// spare.
    async fn open_early(&self, count: usize, at_once: usize, connect_time: Duration) -> Result<(), Failure> {
        let lead = early_lead_time(count, at_once, connect_time);
        self.sleep_until_before_due(lead).await;
        self.open_up_to(count, at_once, connect_time).await
    }

    /// Brings the target to `count` connections, with handshakes timed to finish when the attempts are due. Soon after
    /// that, closes the unused ones that may be occupying a worker of the target.
    async fn open_just_in_time(&self, count: usize, connect_time: Duration) -> Result<(), Failure> {
        let lead = connect_time + DISPATCH_DELAY_MAX + self.tls_contention_delay(count);
        self.sleep_until_before_due(lead).await;

        let close_unused = async {
            let close_at = self.attempts_due_at + self.close_unused_after;
            sleep(close_at.saturating_sub(self.clients.now())).await;
            self.endpoint.close_expired();
            Ok(())
        };
        let at_once = count;
        tokio::try_join!(self.open_up_to(count, at_once, connect_time), close_unused)?;
        Ok(())
    }

    /// Opens connections, `at_once` at a time, until the target has `count`. `connect_time` is how long one usually
    /// takes. Returns an error only if every connection fails. Running out of time is no error, because the attempts
    /// can still connect by themselves.
    async fn open_up_to(&self, count: usize, at_once: usize, connect_time: Duration) -> Result<(), Failure> {
        let Some(until_due) = self.attempts_due_at.checked_sub(self.clients.now()) else {
            return Ok(());
        };

        let planned = self.plan_missing_connections(count);
        let handshakes = stream::iter(planned).map(|connection| self.open_planned(connection, count));
        let opening = handshakes.buffer_unordered(at_once.max(1)).collect::<Vec<_>>();

        let time_limit = until_due + self.lateness_max(count, connect_time);
        let results = timeout(time_limit, opening).await.unwrap_or_default();
        results.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Opens a planned connection, one of `count`, and puts it in the pool for the upcoming attempts. If it is ready
    /// much too early, it may be closed instead, because an idle connection can block a small server.
    async fn open_planned(&self, planned: PlannedConnection, count: usize) -> Result<(), Failure> {
        let PlannedConnection {
            pending_connection,
            place_in_pool,
        } = planned;

        let began = self.clients.now();
        let connection = self.open_one().await?;
        // This reservation only covered the socket while it was connecting. `pool_or_close` makes a new one.
        drop(place_in_pool);

        let connect_time = self.clients.now().saturating_sub(began);
        // Connect times vary, and `count` concurrent handshakes slow each other down, so some earliness is normal.
        let allowed_earliness = self.timing_tolerance(connect_time, count);
        // `pending_connection` is the placeholder that an attempt may be waiting on. The real connection replaces it.
        self.pool_or_close(Some(pending_connection), connection, allowed_earliness);
        Ok(())
    }

    /// How early one of `count` connections may be ready, although all were timed to finish at the due time. Connect
    /// times vary, so this allows one whole `connect_time`, plus the spread between the first and last handshake.
    fn timing_tolerance(&self, connect_time: Duration, count: usize) -> Duration {
        connect_time + self.tls_contention_delay(count)
    }

    fn open_one(&self) -> impl Future<Output = Result<Connection, Failure>> {
        let on_tcp_connected = || ();
        self.clients.open(self.site, self.endpoint, on_tcp_connected)
    }

    /// Plans the further connections that the target needs to have `count` when the attempts start. Plans fewer if this
    /// node's connection pool has no room for them.
    fn plan_missing_connections(&self, count: usize) -> Vec<PlannedConnection> {
        // A pending connection is a placeholder that tells one attempt to wait, instead of opening its own connection.
        let pending_connections = self
            .endpoint
            .announce_missing_connections(count, self.latest_start_time());

        let mut planned = Vec::new();
        for pending_connection in pending_connections {
            let Some(place_in_pool) = self.clients.pool().reserve_connection() else {
                // The pool is full. Dropping the remaining placeholders withdraws them.
                break;
            };
            planned.push(PlannedConnection {
                pending_connection,
                place_in_pool,
            });
        }
        planned
    }

    /// How long after the due time `count` unfinished handshakes are abandoned. Attempts wait for them instead of
    /// opening their own connections, so they must not take much longer than new ones would.
    fn lateness_max(&self, count: usize, connect_time: Duration) -> Duration {
        connect_time + self.close_unused_after + BUSY_SLOWDOWN_MAX * self.tls_contention_delay(count)
    }

    /// Opens one connection to see whether the target is reachable, and returns how long that took. For
    /// `TargetTest::Parallelism`, also tries a second connection while the first is idle.
    async fn run_test(&self, test: TargetTest) -> Result<Duration, Failure> {
        let began = self.clients.now();
        let first = self.open_one().await?;
        let connect_time = self.clients.now().saturating_sub(began);

        if test == TargetTest::Parallelism {
            self.try_second_connection(connect_time).await;
        }

        self.pool_or_close_test_connection(first);
        Ok(connect_time)
    }

    /// Tries to connect while the caller holds an idle connection, and records a success. A server with one worker is
    /// blocked by the idle connection, so this gives up after about twice the usual `connect_time`.
    async fn try_second_connection(&self, connect_time: Duration) {
        let time_limit = 2 * connect_time + SAFETY_MARGIN;
        if let Ok(Ok(second)) = timeout(time_limit, self.open_one()).await {
            self.endpoint.note_idle_connection_tolerated();
            second.close();
        }
    }

    /// Pools a test connection if the target has no other and tolerates an idle one. Otherwise closes it.
    fn pool_or_close_test_connection(&self, connection: Connection) {
        let needed_at = self.latest_start_time();
        let mut pending = self.endpoint.announce_missing_connections(1, needed_at).pop();
        if self.endpoint.tolerated_idle_connections() == 0 {
            pending = None;
        }

        let allowed_earliness = Duration::ZERO;
        self.pool_or_close(pending, connection, allowed_earliness);
    }

    /// Hands a new connection to the upcoming attempts, which wait for it through `pending`. Closes it instead if no
    /// attempt expects it (`None`), the pool is full, or leaving it idle could harm the target.
    fn pool_or_close(&self, pending: Option<PendingConnection>, connection: Connection, allowed_earliness: Duration) {
        let idle_deadline = self.safe_idle_deadline(allowed_earliness);

        if let Some((pending, reservation)) = pending.zip(self.clients.pool().reserve_connection())
            && let Some(idle_deadline) = idle_deadline
        {
            pending.fulfil(Link::new(connection, Some(reservation)), idle_deadline);
        } else {
            connection.close();
        }
    }

    /// Returns until when a connection that is ready now may stay unused, or `None` if it must be closed at once.
    ///
    /// A server with one worker serves nobody else while it waits for a request on an idle connection. So unless the
    /// target is known to tolerate idle connections, the attempts must be due within about `allowed_earliness`.
    fn safe_idle_deadline(&self, allowed_earliness: Duration) -> Option<Duration> {
        let now = self.clients.now();
        let expected_use_at = now.max(self.attempts_due_at);
        if self.endpoint.tolerated_idle_connections() > 0 {
            return Some(expected_use_at + UNUSED_TIMEOUT);
        }

        let is_nearly_due = now + SAFETY_MARGIN + allowed_earliness >= self.attempts_due_at;
        is_nearly_due.then(|| expected_use_at + self.close_unused_after)
    }
}
