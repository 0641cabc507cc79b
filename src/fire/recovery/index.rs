//! Reads the indexes of parked runs of several Raft groups as if they were one.

use std::collections::BTreeMap;

use crate::recovery::scan::Scan;
use xcron_cluster::raft::Group;
use xcron_core::features::recovery::{ParkedOrder, ParkedRow};
use xcron_core::target::Target;
use xcron_core::task::parked::{ParkedRun, Route};
use xcron_storage::store::StoreError;

/// Most routes of one namespace that a node probes in one round. Further routes take turns.
pub(super) const ROUTES_PER_NAMESPACE_MAX: usize = 256;

/// A route that has parked runs.
pub(super) struct RouteWithParkedRuns {
    pub(super) route: Route,
    pub(super) flow: Target,
    /// The groups in which the route has parked runs.
    pub(super) groups: Vec<Group>,
}

/// The listed routes of one namespace, by their numbers, which are hashes.
type NamespaceRoutes = BTreeMap<u64, RouteWithParkedRuns>;

/// Lists the routes for each round.
#[derive(Debug, Default)]
pub(super) struct RouteLister {
    /// For each namespace with too many routes, the number of the route at which the next round continues.
    resume_at: BTreeMap<u64, u64>,
}

impl RouteLister {
    /// Lists the routes (receiver endpoints) for which any of the Raft groups has runs that wait for a distant retry. A
    /// namespace with too many routes gets one page of them, in the order of their hashes, and the next call continues
    /// with the following page.
    pub(super) async fn list(&mut self, groups: &[Group]) -> Result<Vec<RouteWithParkedRuns>, StoreError> {
        let mut namespaces = BTreeMap::new();
        for group in groups {
            self.add_routes_of(group, &mut namespaces).await?;
        }

        self.resume_at.clear();
        let mut listed = Vec::new();
        for (namespace, mut routes) in namespaces {
            // The one route beyond the limit is where the next page starts.
            if routes.len() > ROUTES_PER_NAMESPACE_MAX
                && let Some((route_hash, _)) = routes.pop_last()
            {
                self.resume_at.insert(namespace, route_hash);
            }
            listed.extend(routes.into_values());
        }
        Ok(listed)
    }

    /// Adds the routes (receiver endpoints) for which `group` has runs that wait for a distant retry to `namespaces`,
    /// which is keyed by namespace hash.
    ///
    /// The index of those runs is sorted by namespace and route number. So this reads only the first run of each route,
    /// and then seeks to the next route.
    async fn add_routes_of(
        &self,
        group: &Group,
        namespaces: &mut BTreeMap<u64, NamespaceRoutes>,
    ) -> Result<(), StoreError> {
        let mut next = Some(Route::default());
        while let Some(from) = next
            && let Some(ParkedRun { route, flow, .. }) = first_from(group, from).await?
        {
            // A namespace with too many routes is listed one page per call, so skip its earlier pages.
            let resume_at = self.resume_at.get(&route.namespace).copied().unwrap_or(0);
            if route.number < resume_at {
                next = Some(Route::new(route.namespace, resume_at));
                continue;
            }

            let routes = namespaces.entry(route.namespace).or_default();
            add_to_page(routes, route, flow, group);

            // If the route did not fit on the page, the namespace's later routes do not fit either.
            let has_fitted = routes.contains_key(&route.number);
            next = if has_fitted && route.number < u64::MAX {
                Some(Route::new(route.namespace, route.number + 1))
            } else {
                route.namespace.checked_add(1).map(|namespace| Route::new(namespace, 0))
            };
        }
        Ok(())
    }
}

/// Records that `group` has parked runs of `route`. Keeps only the namespace's lowest-numbered routes: one page, and
/// one more route at which the next page starts.
fn add_to_page(routes: &mut NamespaceRoutes, route: Route, flow: Target, group: &Group) {
    let listed = routes.entry(route.number).or_insert_with(|| RouteWithParkedRuns {
        route,
        flow,
        groups: Vec::new(),
    });
    listed.groups.push(group.clone());

    if routes.len() > ROUTES_PER_NAMESPACE_MAX + 1 {
        routes.pop_last();
    }
}

/// The group's first parked run whose route is `from` or a later one.
pub(super) async fn first_from(group: &Group, from: Route) -> Result<Option<ParkedRun>, StoreError> {
    let order = ParkedOrder::OldestFirst;
    let end = order.sort_key(Route::new(u64::MAX, u64::MAX), u128::MAX);
    Ok(read_group(group, order.sort_key(from, 0), &end, 1).await?.pop())
}

/// Reads a route's parked runs (failed runs whose next retry is far away) from all `groups`, and returns the first
/// `limit` in the order of `scan`: oldest or newest first. There may be fewer, but the result is empty only if the scan
/// has no runs left.
pub(super) async fn read(
    groups: &[Group],
    route: Route,
    scan: &Scan,
    limit: usize,
) -> Result<Vec<ParkedRun>, StoreError> {
    if scan.positions.is_empty() || groups.is_empty() {
        return Ok(Vec::new());
    }

    let (first, end) = index_key_range(route, scan);

    // Runs are spread about evenly over the groups. To allow for chance, ask each for twice its share and a few more.
    let limit_per_group = limit.min(2 * limit / groups.len() + 4);
    // The run with the lowest rank comes first in the scan, whichever its direction.
    let rank = |run: &ParkedRun| scan.order.rank(run.position());
    let mut last_gapless_rank = u128::MAX;
    let mut runs = Vec::new();
    for group in groups {
        let group_runs = read_group(group, first.clone(), &end, limit_per_group).await?;
        // A group that has filled its limit may have more runs, so the merged list has gaps after its last one.
        if let Some(last) = group_runs.get(limit_per_group - 1) {
            last_gapless_rank = last_gapless_rank.min(rank(last));
        }
        runs.extend(group_runs);
    }

    runs.retain(|run| rank(run) <= last_gapless_rank);
    runs.sort_by_cached_key(rank);
    runs.truncate(limit);
    Ok(runs)
}

/// Returns the index keys between which the runs of a nonempty `scan` are stored.
fn index_key_range(route: Route, scan: &Scan) -> (Vec<u8>, Vec<u8>) {
    let oldest_and_newest = [scan.positions.start, scan.positions.end - 1];
    let mut bounds = oldest_and_newest.map(|position| scan.order.sort_key(route, position));
    // The keys of a newest-first scan sort the other way round.
    bounds.sort_unstable();

    // A stored key ends with the 16 bytes of its task's key, so 17 maximal bytes sort after all of them.
    let [first, mut end] = bounds;
    end.extend([u8::MAX; 17]);
    (first, end)
}

/// Reads up to `limit` entries, between the keys `from` and `end`, from one group's index of parked runs (failed runs
/// whose next retry is far away).
async fn read_group(group: &Group, mut from: Vec<u8>, end: &[u8], limit: usize) -> Result<Vec<ParkedRun>, StoreError> {
    let mut runs = Vec::new();
    loop {
        // Callers make many short reads in a row, so let other tasks run now and then.
        tokio::task::consume_budget().await;
        let page = group
            .store()
            .rows_between::<ParkedRow>(&from, end, limit - runs.len())?;
        runs.extend(page.found.into_iter().map(|(_, row)| row.run));

        // The store stops a read early if it has had to skip too many deleted rows.
        match page.stopped_at {
            Some(position) if runs.len() < limit => from = position,
            _ => return Ok(runs),
        }
        // Such a read is slow, so always yield before the next.
        tokio::task::yield_now().await;
    }
}
