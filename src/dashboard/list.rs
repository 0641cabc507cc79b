//! Combines several pages of an API list. A page can be empty although more entries follow, because the API scans a
//! limited number of entries per request.

use std::convert::identity;
use std::time::Duration;

use tokio::time::timeout;

use crate::error::PageError;
use xcron_client::Request;
use xcron_types::common::{MissingGroup, Page};
use xcron_types::v1::{Callback, TaskInfo, TaskPage};

/// Maximum number of API pages fetched after the first. `PAGES_TIMEOUT` limits the total time for them.
const PAGES_MAX: usize = 40;
const PAGES_TIMEOUT: Duration = Duration::from_millis(500);

/// The entries of one or more consecutive pages.
pub(crate) struct List<T> {
    pub(crate) entries: Vec<T>,
    pub(crate) next_page_token: Option<String>,
    /// The Raft groups that did not respond, so their entries are missing.
    pub(crate) incomplete: Vec<MissingGroup>,
}

impl<T> Default for List<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            next_page_token: None,
            incomplete: Vec::new(),
        }
    }
}

impl<T> List<T> {
    pub(crate) fn of(page: impl Page<Item = T>) -> Self {
        let mut list = Self::default();
        list.append(page, identity);
        list
    }

    /// Whether the API has no entries other than these.
    pub(crate) fn is_complete(&self) -> bool {
        self.next_page_token.is_none() && self.incomplete.is_empty()
    }

    /// Appends the list that follows this one.
    pub(crate) fn extend(&mut self, next: Self) {
        self.add_missing(&next.incomplete);
        self.next_page_token = next.next_page_token;
        self.entries.extend(next.entries);
    }

    pub(crate) fn add_missing(&mut self, groups: &[MissingGroup]) {
        for missing in groups {
            if self.incomplete.iter().all(|known| known.group != missing.group) {
                self.incomplete.push(missing.clone());
            }
        }
    }

    fn append<P: Page<Item = T>>(&mut self, page: P, shrink: fn(T) -> T) {
        self.add_missing(page.incomplete());
        self.next_page_token = page.next_page_token().map(str::to_owned);
        self.entries.extend(page.into_items().into_iter().map(shrink));
    }
}

/// Reads the page with this token, and more pages until the list has `wanted_entries` or a limit is reached.
pub(crate) async fn read<P: Page + Send + 'static>(
    request: Request<P>,
    token: Option<&str>,
    wanted_entries: usize,
) -> Result<List<P::Item>, PageError> {
    read_with(request, token, wanted_entries, identity).await
}

/// Like [`read`], but begins at the list's first page.
pub(crate) async fn read_from_start<P: Page + Send + 'static>(
    request: Request<P>,
    wanted_entries: usize,
) -> Result<List<P::Item>, PageError> {
    read(request, None, wanted_entries).await
}

/// Like [`read`] for tasks, but keeps only the URL of each callback. Lists do not show callback bodies, which would
/// take most of the memory.
pub(crate) async fn tasks(
    request: Request<TaskPage>,
    token: Option<&str>,
    wanted_entries: usize,
) -> Result<List<TaskInfo>, PageError> {
    let url_only = |mut task: TaskInfo| {
        task.definition.callback = Callback::new(task.definition.callback.url);
        task
    };
    read_with(request, token, wanted_entries, url_only).await
}

/// Reads consecutive API pages into one list, starting at the page `token`. Stops once the list has `wanted_entries`,
/// the pages run out, or `PAGES_MAX` or `PAGES_TIMEOUT` is reached.
///
/// `shrink` drops the unneeded parts of each entry as soon as its page arrives, to save memory.
async fn read_with<P: Page + Send + 'static>(
    request: Request<P>,
    token: Option<&str>,
    wanted_entries: usize,
    shrink: fn(P::Item) -> P::Item,
) -> Result<List<P::Item>, PageError> {
    let request_for = |token: Option<&str>| match token {
        Some(token) => request.clone().param("page_token", token),
        None => request.clone(),
    };

    // The first page is always read. `PAGES_MAX` and `PAGES_TIMEOUT` limit only the further pages.
    let mut list = List::default();
    list.append(request_for(token).await?, shrink);

    let further_pages = async {
        for _ in 0..PAGES_MAX {
            if list.next_page_token.is_none() || list.entries.len() >= wanted_entries {
                break;
            }
            let next = request_for(list.next_page_token.as_deref()).await?;
            list.append(next, shrink);
        }
        Ok::<_, PageError>(())
    };

    // A timeout is not an error: the list just ends early, and its `next_page_token` leads to the rest.
    if let Ok(Err(api_error)) = timeout(PAGES_TIMEOUT, further_pages).await {
        return Err(api_error);
    }
    Ok(list)
}

/// Appends those of the `candidates` that `tasks` does not have yet.
pub(crate) fn add_distinct(tasks: &mut Vec<TaskInfo>, candidates: Vec<TaskInfo>) {
    for candidate in candidates {
        if tasks.iter().all(|task| task.id != candidate.id) {
            tasks.push(candidate);
        }
    }
}
