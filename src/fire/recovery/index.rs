//! Reads the indexes of parked runs of several Raft groups as if they were one.

use std::collections::BTreeMap;

use crate::recovery::scan::Scan;
use xcron_cluster::raft::Group;
use xcron_core::features::recovery::{ParkedOrder, ParkedRow};
use xcron_core::target::Target;
use xcron_core::task::parked::{ParkedRun, Route};
use xcron_storage::store::StoreError;

/// Most routes of one namespace that a node tests in one round. Further routes take turns.
pub(super) const ROUTES_PER_NAMESPACE_MAX: usize = 256;

/// A route that has parked runs.
pub(super) struct RouteWithParkedRuns {
    pub(super) route: Route,
    pub(super) flow: Target,
    /// The groups in which the route has parked runs.
    pub(super) groups: Vec<Group>,
}

/// One page of a namespace's routes: the [`ROUTES_PER_NAMESPACE_MAX`] lowest-numbered ones that were added. Also keeps
/// one more route, at which the next page starts.
#[derive(Default)]
struct RoutePage {
    by_number: BTreeMap<u64, RouteWithParkedRuns>,
}

impl RoutePage {
    /// Records that `group` has parked runs of `route`. Returns `false` if the page is full of lower-numbered routes.
    fn try_add(&mut self, route: Route, flow: Target, group: &Group) -> bool {
        let listed = self
            .by_number
            .entry(route.number)
            .or_insert_with(|| RouteWithParkedRuns {
                route,
                flow,
                groups: Vec::new(),
            });
        listed.groups.push(group.clone());

        // Keep one route more than a page lists. The next page starts at that route.
        let routes_kept_max = ROUTES_PER_NAMESPACE_MAX + 1;
        if self.by_number.len() > routes_kept_max {
            self.by_number.pop_last();
        }
        self.by_number.contains_key(&route.number)
    }

    /// Removes the one extra route that is kept beyond a full page, if there is one, and returns its number.
    fn take_start_of_next_page(&mut self) -> Option<u64> {
        if self.by_number.len() <= ROUTES_PER_NAMESPACE_MAX {
            return None;
        }
        self.by_number.pop_last().map(|(number, _)| number)
    }
}

/// A page of routes for each namespace, by the hash of its name.
type PagesByNamespace = BTreeMap<u64, RoutePage>;

/// Lists the routes for each round.
#[derive(Debug, Default)]
pub(super) struct RouteLister {
    /// For each namespace with too many routes, the number of the route at which the next round continues.
    resume_at: BTreeMap<u64, u64>,
}

impl RouteLister {
    /// Lists the routes (receiver endpoints) for which any of the Raft groups has runs that wait for a distant retry.
    ///
    /// A namespace with too many routes gets one page of them, and the next call continues with the following page.
    pub(super) async fn list(&mut self, groups: &[Group]) -> Result<Vec<RouteWithParkedRuns>, StoreError> {
        let mut pages = PagesByNamespace::new();
        for group in groups {
            self.add_routes_of(group, &mut pages).await?;
        }

        // A namespace that has no further page starts at its first route again.
        self.resume_at.clear();
        let mut listed = Vec::new();
        for (namespace, mut page) in pages {
            if let Some(route_number) = page.take_start_of_next_page() {
                self.resume_at.insert(namespace, route_number);
            }
            listed.extend(page.by_number.into_values());
        }
        Ok(listed)
    }

    /// Adds to `pages` the routes (receiver endpoints) for which `group` has runs that wait for a distant retry.
    ///
    /// The index of those runs is sorted by namespace and route. So this reads only the first run of a route, and then
    /// seeks past the others.
    async fn add_routes_of(&self, group: &Group, pages: &mut PagesByNamespace) -> Result<(), StoreError> {
        let lowest_route = Route::default();
        let mut seek_to = Some(lowest_route);

        while let Some(from) = seek_to
            && let Some(run) = first_from(group, from).await?
        {
            seek_to = self.visit_route_of(&run, group, pages);
        }
        Ok(())
    }

    /// Adds the route (receiver endpoint) of `run` to its namespace's page, if it belongs there. A page is the range of
    /// a namespace's routes that one call of `list` returns.
    ///
    /// Returns the route at which the caller continues to read the index, or `None` if there can be no later route.
    fn visit_route_of(&self, run: &ParkedRun, group: &Group, pages: &mut PagesByNamespace) -> Option<Route> {
        let route = run.route;
        let page_start = self.page_start_of(route.namespace);
        let was_on_earlier_page = route.number < page_start.number;
        if was_on_earlier_page {
            return Some(page_start);
        }

        let has_fitted = pages
            .entry(route.namespace)
            .or_default()
            .try_add(route, run.flow, group);
        if has_fitted {
            route_after(route)
        } else {
            // The namespace's later routes would not fit on the page either.
            first_route_of_next_namespace(route)
        }
    }

    /// The route at which the namespace's current page starts. Earlier rounds have listed those before it.
    fn page_start_of(&self, namespace: u64) -> Route {
        let number = self.resume_at.get(&namespace).copied().unwrap_or(0);
        Route::new(namespace, number)
    }
}

/// The lowest possible route that sorts after `route`, if any.
fn route_after(route: Route) -> Option<Route> {
    match route.number.checked_add(1) {
        Some(number) => Some(Route::new(route.namespace, number)),
        None => first_route_of_next_namespace(route),
    }
}

/// The lowest possible route that sorts after the whole namespace of `route`, if any.
fn first_route_of_next_namespace(route: Route) -> Option<Route> {
    let namespace = route.namespace.checked_add(1)?;
    Some(Route::new(namespace, 0))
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

    // The index lists each run twice, once in each order, so either kind of scan reads its keys forwards.
    let (first, end) = index_key_range(route, scan);
    // Runs are spread about evenly over the groups. To allow for chance, ask each for twice its share and a few more.
    let limit_per_group = limit.min(2 * limit / groups.len() + 4);

    let mut merged = MergedRuns::new(scan.order);
    for group in groups {
        let group_runs = read_group(group, first.clone(), &end, limit_per_group).await?;
        let may_have_more = group_runs.len() >= limit_per_group;
        merged.add(group_runs, may_have_more);
    }
    Ok(merged.into_first(limit))
}

/// Merges the first runs of several Raft groups into one list that skips no run.
///
/// For example, one group returns runs 1 and 4 and may have more, and another returns only run 7. The first might also
/// have a run 5, so the merged list has to end at 4.
struct MergedRuns {
    order: ParkedOrder,
    runs: Vec<ParkedRun>,
    /// Up to this rank, the runs of all groups are known. A rank is a run's place in `order`, lowest first.
    complete_to_rank: u128,
}

impl MergedRuns {
    fn new(order: ParkedOrder) -> Self {
        Self {
            order,
            runs: Vec::new(),
            complete_to_rank: u128::MAX,
        }
    }

    /// Adds the first runs of one group. If the group `may_have_more`, nothing is known of it after the last of them.
    fn add(&mut self, group_runs: Vec<ParkedRun>, may_have_more: bool) {
        if may_have_more && let Some(last) = group_runs.last() {
            let last_rank = self.order.rank(last.position());
            self.complete_to_rank = self.complete_to_rank.min(last_rank);
        }
        self.runs.extend(group_runs);
    }

    /// Returns up to `limit` runs in order, and ends before the first place at which one might be missing.
    fn into_first(self, limit: usize) -> Vec<ParkedRun> {
        let Self {
            order,
            mut runs,
            complete_to_rank,
        } = self;
        let rank = |run: &ParkedRun| order.rank(run.position());

        runs.retain(|run| rank(run) <= complete_to_rank);
        runs.sort_by_cached_key(rank);
        runs.truncate(limit);
        runs
    }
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
