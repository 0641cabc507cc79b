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
use crate::deliver::endpoint::{Coming, Endpoint, Link};
use crate::deliver::failure::Failure;
use crate::deliver::limiter::Demand;
use crate::deliver::site::Site;
use xcron_types::id::TaskId;

/// The longest expected delay between a due time and the start of its attempt, on a node that is not busy.
const SLACK: Duration = Duration::from_millis(5);
/// A connection that was opened in advance is closed if it is still unused this long after the due time.
const UNUSED: Duration = Duration::from_millis(500);
/// Safety margin for connecting in advance. The lead time is at least three times the last connect time, plus this
/// margin, plus `HANDSHAKE` per connection.
const MARGIN: Duration = Duration::from_millis(25);

/// Number of TLS handshakes that may be timed to finish at the due time, even for an unknown target.
const TLS_WAVE: usize = 32;

const HANDSHAKE: Duration = Duration::from_millis(1);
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
pub(super) async fn connect(clients: &Clients, site: &Site, expected: &Expected) -> Result<(), Failure> {
    let (endpoint, due) = (
        clients.endpoint(expected.task_id.namespace(), site),
        clients.now() + expected.due_in,
    );
    let until = async |ahead: Duration| sleep(due.saturating_sub(clients.now() + ahead.min(expected.ahead_max))).await;
    until(expected.ahead_max).await;
    // Resolve the name first, so that the lookup does not inflate the measured connect time.
    clients.is_ready(&expected.url, expected.task_id.namespace()).await;
    let (last, is_recent) = endpoint.connect_time();
    // A test connection can do harm: some receivers, such as `nc -l`, accept only one connection.
    let may_try = site.has_tls() || endpoint.may_hold() > 0 || expected.ahead_max >= EARLY_WARNING;
    let is_untried = !is_recent && !may_try;
    // If the receiver accepts only one connection, closing it before a slightly late attempt would fail the run.
    let may_be_the_only = is_untried && expected.connections == 1;
    let ahead = Ahead {
        clients,
        site,
        endpoint: &endpoint,
        due,
        grace: if may_be_the_only { UNUSED } else { MARGIN },
    };
    let tries_two = site.has_tls() && endpoint.is_worth_a_trial();
    let connect_time = if !tries_two && (is_recent || !may_try) {
        last
    } else {
        let began = clients.now();
        let first = clients.open(site, &endpoint, || ()).await?;
        let took = clients.now().saturating_sub(began);
        // Try a second connection, because runs sent one at a time never reveal whether the target serves several.
        if tries_two && let Ok(Ok(second)) = timeout(2 * took + MARGIN, clients.open(site, &endpoint, || ())).await {
            endpoint.served_another();
            second.close();
        }
        ahead.offer(
            endpoint
                .lacking(1, due + SLACK)
                .pop()
                .filter(|_| endpoint.may_hold() > 0),
            first,
            Duration::ZERO,
        );
        took
    };
    let ([limit, most], held) = (
        endpoint.limits(Demand::ORDINARY),
        endpoint.may_hold().min(expected.connections),
    );
    if held > 0 {
        let [rounds, count] = [held.div_ceil(limit), held].map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        until((2 + rounds) * connect_time + MARGIN + HANDSHAKE * count).await;
        ahead.open(held, limit, connect_time).await?;
    }
    // With TLS, more connections than the current limit may be opened safely. A handshake completes only once the
    // server accepts the connection, so a small server gets no more requests than it has workers.
    let wave = if site.has_tls() {
        most.min(limit.max(TLS_WAVE))
    } else {
        limit
    }
    .min(expected.connections);
    if (held == 0 || site.has_tls() && held < wave) && (connect_time > SLACK || is_untried) {
        until(connect_time + SLACK + ahead.handshake_work(wave)).await;
        let closing = async {
            sleep((due + ahead.grace).saturating_sub(clients.now())).await;
            endpoint.close_expired();
            Ok(())
        };
        tokio::try_join!(ahead.open(wave, wave, connect_time), closing)?;
    }
    Ok(())
}

struct Ahead<'a> {
    clients: &'a Clients,
    site: &'a Site,
    endpoint: &'a Arc<Endpoint>,
    due: Duration,
    /// How long after the due time an unused connection stays open, if it might be occupying a worker that the target
    /// needs.
    grace: Duration,
}

impl Ahead<'_> {
    /// How much longer a wave of `count` connections takes than a single one.
    fn handshake_work(&self, count: usize) -> Duration {
        let further = if self.site.has_tls() {
            count.clamp(1, TLS_WAVE) - 1
        } else {
            0
        };
        HANDSHAKE * u32::try_from(further).unwrap_or(0)
    }

    /// Opens connections until the target has `count`. Returns an error only if all of them fail.
    async fn open(&self, count: usize, at_once: usize, connect_time: Duration) -> Result<(), Failure> {
        let Some(left) = self.due.checked_sub(self.clients.now()) else {
            return Ok(());
        };
        // Reserve pool capacity, to bound the sockets that no attempt owns yet.
        let lacking = self.endpoint.lacking(count, self.due + SLACK).into_iter();
        let lacking: Vec<_> = lacking
            .map_while(|coming| Some((coming, self.clients.pool().place()?)))
            .collect();
        let opening = stream::iter(lacking).map(|(coming, place)| async move {
            let began = self.clients.now();
            let connection = self.clients.open(self.site, self.endpoint, || ()).await?;
            drop(place);
            self.offer(
                Some(coming),
                connection,
                self.clients.now().saturating_sub(began) + self.handshake_work(count),
            );
            Ok(())
        });
        // Attempts wait for these connections instead of opening their own. So give up if the connections take much
        // longer than new ones would.
        let opening = opening.buffer_unordered(at_once.max(1)).collect::<Vec<_>>();
        let results = timeout(
            left + connect_time + self.grace + BUSY_FACTOR * self.handshake_work(count),
            opening,
        )
        .await
        .unwrap_or_default();
        results.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Pools a connection for the upcoming attempts, or closes it if it might block the target until the due time.
    /// `allowance` is how much earlier than planned the handshake may have finished.
    fn offer(&self, coming: Option<Coming>, connection: Connection, allowance: Duration) {
        let (now, may_hold) = (self.clients.now(), self.endpoint.may_hold() > 0);
        match coming
            .zip(self.clients.pool().place())
            .filter(|_| may_hold || now + MARGIN + allowance >= self.due)
        {
            Some((coming, place)) => {
                let until = now.max(self.due) + if may_hold { UNUSED } else { self.grace };
                coming.arrived(Link::new(connection, Some(place)), until);
            }
            None => connection.close(),
        }
    }
}
