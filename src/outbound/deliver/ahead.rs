//! Opens connections before their runs are due, so that the first callback reaches the receiver on time.
//!
//! The first connection shows whether the target is reachable. An idle connection blocks a single-worker server, so
//! connections are held open only to targets known to serve several at once. For other targets, handshakes are timed to
//! finish at the due time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::sleep;
use tokio::time::timeout;

use crate::deliver::clients::Clients;
use crate::deliver::connection::Connection;
use crate::deliver::endpoint::{Endpoint, Link, PendingConnection};
use crate::deliver::failure::Failure;
use crate::deliver::limiter::Demand;
use crate::deliver::site::Site;
use xcron_types::id::TaskId;

/// The longest expected delay between a due time and the start of its attempt, on a node that is not busy.
const SLACK: Duration = Duration::from_millis(5);
/// A connection that was opened in advance is closed if it is still unused this long after the due time.
const UNUSED_TIMEOUT: Duration = Duration::from_millis(500);
/// Safety margin for connecting in advance. The lead time is at least three times the last connect time, plus this
/// margin, plus `HANDSHAKE_COST` per connection.
const MARGIN: Duration = Duration::from_millis(25);

/// Number of TLS handshakes that may be timed to finish at the due time, even for an unknown target.
const TLS_WAVE: usize = 32;

const HANDSHAKE_COST: Duration = Duration::from_millis(1);
/// Factor by which handshakes may slow down on a busy machine before they are abandoned. Restarting them would only add
/// load.
const BUSY_FACTOR: u32 = 20;

/// If `fire.preconnect_ms` is at least this long, the operator wants early warning of unreachable targets, so a test
/// connection is allowed even without TLS.
const EARLY_WARNING: Duration = Duration::from_secs(2);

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
///
/// An idle connection blocks a server that has only one worker. So only as many are opened early as the target is known
/// to tolerate, and the others just before the due time.
pub(super) async fn connect(clients: &Clients, site: &Site, expected: &Expected) -> Result<(), Failure> {
    let namespace = expected.task_id.namespace();
    let endpoint = clients.endpoint(namespace, site);
    let due = clients.now() + expected.due_in;
    let sleep_until_before_due =
        |lead: Duration| sleep(due.saturating_sub(clients.now() + lead.min(expected.ahead_max)));

    // Resolve the name first, so that the lookup does not inflate the measured connect time.
    sleep_until_before_due(expected.ahead_max).await;
    clients.is_ready(&expected.url, namespace).await;

    // A test connection can do harm: some receivers, such as `nc -l`, accept only one connection.
    let (mut connect_time, is_reachable) = endpoint.connect_time();
    let may_test = site.has_tls() || endpoint.may_hold() > 0 || expected.ahead_max >= EARLY_WARNING;
    let is_untried = !is_reachable && !may_test;

    // If the receiver accepts only one connection, closing it before a slightly late attempt would fail the run.
    let may_accept_only_one = is_untried && expected.connections == 1;
    let opener = Preconnector {
        clients,
        site,
        endpoint: &endpoint,
        due,
        grace: if may_accept_only_one { UNUSED_TIMEOUT } else { MARGIN },
    };

    let tests_second_connection = site.has_tls() && endpoint.is_worth_a_trial();
    if tests_second_connection || (may_test && !is_reachable) {
        connect_time = opener.test_connection(tests_second_connection).await?;
    }

    // Open early as many connections as the target is known to tolerate idle.
    let [limit, ramped_limit] = endpoint.limits(Demand::ORDINARY);
    let early_count = endpoint.may_hold().min(expected.connections);
    if early_count > 0 {
        let rounds = u32::try_from(early_count.div_ceil(limit)).unwrap_or(u32::MAX);
        let handshakes = u32::try_from(early_count).unwrap_or(u32::MAX);
        sleep_until_before_due((2 + rounds) * connect_time + MARGIN + HANDSHAKE_COST * handshakes).await;
        opener.open(early_count, limit, connect_time).await?;
    }

    // With TLS, more connections than the current limit may be opened safely. A handshake completes only once the
    // server accepts the connection, so a small server gets no more requests than it has workers.
    let total_max = if site.has_tls() {
        ramped_limit.min(limit.max(TLS_WAVE))
    } else {
        limit
    };
    let total_count = total_max.min(expected.connections);

    // Time the remaining handshakes to finish at the due time.
    let needs_more = early_count == 0 || (site.has_tls() && early_count < total_count);
    let saves_time = connect_time > SLACK || is_untried;
    if needs_more && saves_time {
        sleep_until_before_due(connect_time + SLACK + opener.extra_handshake_time(total_count)).await;
        let close_unused = async {
            sleep((due + opener.grace).saturating_sub(clients.now())).await;
            endpoint.close_expired();
            Ok(())
        };
        tokio::try_join!(opener.open(total_count, total_count, connect_time), close_unused)?;
    }

    Ok(())
}

struct Preconnector<'a> {
    clients: &'a Clients,
    site: &'a Site,
    endpoint: &'a Arc<Endpoint>,
    due: Duration,
    /// How long after the due time an unused connection stays open, if it might be occupying a worker that the target
    /// needs.
    grace: Duration,
}

impl Preconnector<'_> {
    /// How much longer a wave of `count` connections takes than a single one.
    fn extra_handshake_time(&self, count: usize) -> Duration {
        let further = if self.site.has_tls() {
            count.clamp(1, TLS_WAVE) - 1
        } else {
            0
        };
        HANDSHAKE_COST * u32::try_from(further).unwrap_or(0)
    }

    /// Opens connections, `at_once` at a time, until the target has `count`. `connect_time` is how long one usually
    /// takes. Returns an error only if all of them fail.
    async fn open(&self, count: usize, at_once: usize, connect_time: Duration) -> Result<(), Failure> {
        let Some(until_due) = self.due.checked_sub(self.clients.now()) else {
            return Ok(());
        };

        // Reserve pool capacity, to bound the sockets that no attempt owns yet.
        let mut planned = Vec::new();
        for placeholder in self.endpoint.lacking(count, self.due + SLACK) {
            let Some(reservation) = self.clients.pool().reserve_connection() else {
                break;
            };
            planned.push((placeholder, reservation));
        }

        let handshakes = stream::iter(planned).map(|(placeholder, reservation)| async move {
            let began = self.clients.now();
            let connection = self.clients.open(self.site, self.endpoint, || ()).await?;
            drop(reservation);

            let took = self.clients.now().saturating_sub(began);
            self.pool_or_close(Some(placeholder), connection, took + self.extra_handshake_time(count));
            Ok(())
        });
        let opening = handshakes.buffer_unordered(at_once.max(1)).collect::<Vec<_>>();

        // Attempts wait for these connections instead of opening their own. So give up if the connections take much
        // longer than new ones would.
        let time_limit = until_due + connect_time + self.grace + BUSY_FACTOR * self.extra_handshake_time(count);
        let results = timeout(time_limit, opening).await.unwrap_or_default();
        results.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Opens one connection to see whether the target is reachable, and returns how long that took.
    async fn test_connection(&self, tests_second_connection: bool) -> Result<Duration, Failure> {
        let began = self.clients.now();
        let first = self.clients.open(self.site, self.endpoint, || ()).await?;
        let took = self.clients.now().saturating_sub(began);

        // Try a second connection, because runs sent one at a time never reveal whether the target serves several.
        if tests_second_connection
            && let Ok(Ok(second)) = timeout(2 * took + MARGIN, self.clients.open(self.site, self.endpoint, || ())).await
        {
            self.endpoint.served_another();
            second.close();
        }

        // Keep the connection only if the target lacks one, and is not blocked by an idle one.
        let mut placeholder = self.endpoint.lacking(1, self.due + SLACK).pop();
        if self.endpoint.may_hold() == 0 {
            placeholder = None;
        }
        let early_allowance = Duration::ZERO;
        self.pool_or_close(placeholder, first, early_allowance);

        Ok(took)
    }

    /// Pools a connection for the upcoming attempts, or closes it if it might block the target until the due time.
    /// `allowance` is how much earlier than planned the handshake may have finished.
    ///
    /// Without a `placeholder`, no attempt expects the connection, so it is closed.
    fn pool_or_close(&self, placeholder: Option<PendingConnection>, connection: Connection, allowance: Duration) {
        let now = self.clients.now();
        let may_hold = self.endpoint.may_hold() > 0;
        let is_nearly_due = now + MARGIN + allowance >= self.due;

        if let Some((placeholder, reservation)) = placeholder.zip(self.clients.pool().reserve_connection())
            && (may_hold || is_nearly_due)
        {
            let idle_time = if may_hold { UNUSED_TIMEOUT } else { self.grace };
            let link = Link::new(connection, Some(reservation));
            placeholder.arrived(link, now.max(self.due) + idle_time);
        } else {
            connection.close();
        }
    }
}
