//! The list of runs, and their counts.

use http::Method;

use crate::client::Client;
use crate::request::Request;
use xcron_types::runs::{RunFilter, RunPage, Stats, StatsQuery};

mod retry;

impl Client {
    /// Lists the finished runs of all tasks, newest first, or the runs in progress.
    pub fn list_runs(&self, filter: &RunFilter) -> Request<RunPage> {
        self.scoped(Method::GET, "/v1/runs").query(filter)
    }

    /// Counts the runs of the last 7 days, by time and by verdict (how they ended).
    pub fn stats(&self, query: &StatsQuery) -> Request<Stats> {
        self.scoped(Method::GET, "/v1/stats").query(query)
    }
}
