//! Finds the stored task that a new task resembles most, in a time that does not depend on the number of stored tasks.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};

use xcron_types::json::RawJson;
use xcron_types::json::merge::canonical;
use xcron_types::v1::{PeriodUnit, TaskInfo, TaskSpec};

/// Stands for a task's own id in a path. No URL contains it.
const OWN_ID: &str = "\0";

/// A combination of properties that a new task may share with a stored one.
#[derive(PartialEq, Eq, Hash)]
struct Resemblance {
    unit: Option<Discriminant<PeriodUnit>>,
    address: Address,
    /// `None` matches any body.
    body: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Address {
    Url(String),
    /// The URL's path, in which [`OWN_ID`] may replace the task's id.
    Path(String),
}

/// The stored tasks that a new task may replace under another id.
pub(super) struct Predecessors<'a>(HashMap<Resemblance, &'a TaskInfo>);

impl<'a> Predecessors<'a> {
    /// Among equally similar `tasks`, the last one wins.
    pub(super) fn new(tasks: impl Iterator<Item = &'a TaskInfo>) -> Self {
        let mut by_resemblance = HashMap::new();
        for task in tasks {
            for resemblance in resemblances(&task.id, &task.definition) {
                by_resemblance.insert(resemblance, task);
            }
        }
        Self(by_resemblance)
    }

    /// The stored task with the period unit and the path of the new task `id`. Paths that differ only in the task's own
    /// id count as the same. A task with the same URL is preferred, and then one with the same body.
    pub(super) fn likeliest(&self, id: &str, new: &TaskSpec) -> Option<&'a TaskInfo> {
        let closest_first = resemblances(id, new);
        closest_first.iter().find_map(|key| self.0.get(key).copied())
    }
}

/// All that another task may have in common with the task `id`, the closest resemblance first.
fn resemblances(id: &str, task: &TaskSpec) -> Vec<Resemblance> {
    let unit = task.period.as_ref().map(|period| discriminant(&period.unit));
    let urls = vec![Address::Url(task.callback.url.clone())];
    let paths = path_patterns(id, url_path(&task.callback.url));
    let bodies = [Some(callback_body(task)), None];

    let mut all = Vec::new();
    for addresses in [urls, paths] {
        for body in &bodies {
            all.extend(addresses.iter().map(|address| Resemblance {
                unit,
                address: address.clone(),
                body: body.clone(),
            }));
        }
    }
    all
}

/// The `path` as it is, with each `id` in it replaced, and with only the last one replaced. The last form serves an id
/// that is also part of an earlier word, as `bill` is in `billing/bill`.
fn path_patterns(id: &str, path: &str) -> Vec<Address> {
    let mut patterns = vec![path.to_owned()];
    if let Some((before, after)) = path.rsplit_once(id) {
        patterns.push(path.replace(id, OWN_ID));
        patterns.push([before, OWN_ID, after].concat());
    }
    patterns.into_iter().map(Address::Path).collect()
}

/// The part of a URL between its host and its query.
fn url_path(url: &str) -> &str {
    let without_query = url.split('?').next().unwrap_or_default();
    without_query.splitn(4, '/').nth(3).unwrap_or_default()
}

/// The callback's JSON body in canonical form, for comparison. A missing body counts as `{}`, which is what a node
/// stores.
pub(super) fn callback_body(task: &TaskSpec) -> String {
    canonical(task.callback.body.as_ref().map_or("{}", RawJson::as_str))
}
