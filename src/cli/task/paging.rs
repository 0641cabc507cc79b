//! Fetches a paginated list up to `--limit`, and tells the user if the result is incomplete.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::output::Show;
use crate::output::table::{Row, Table, rows};
use xcron_client::Request;
use xcron_types::common::Page;
use xcron_types::json::JsonMembers;
use xcron_types::limits::LIST_TASKS_MAX;
use xcron_types::text::counted;

/// The items fetched from a paginated list, and whether any are missing.
pub(crate) struct Items<T> {
    pub(crate) rows: Vec<Row<T>>,
    pub(crate) has_more: bool,
    pub(crate) missing_groups: BTreeSet<u16>,
    first_page: Bytes,
}

impl<T: DeserializeOwned + Send> Items<T> {
    /// Fetches pages until `limit` items are read or the list ends. `field` is the name of the JSON array that holds
    /// the items in each page.
    pub(crate) async fn read<P>(request: Request<P>, field: &str, limit: u32) -> anyhow::Result<Self>
    where
        P: Page<Item = T> + Send + 'static,
    {
        Self::read_with(request, field, limit, |_| ()).await
    }

    /// Fetches pages until `limit` items are read or the list ends, and calls `on_page` with each. `field` is the name
    /// of the JSON array that holds the items in each page.
    pub(crate) async fn read_with<P>(
        request: Request<P>,
        field: &str,
        limit: u32,
        mut on_page: impl FnMut(&P),
    ) -> anyhow::Result<Self>
    where
        P: Page<Item = T> + Send + 'static,
    {
        let limit = limit as usize;
        let mut items = Vec::new();
        let mut missing_groups = BTreeSet::new();
        let mut first_page = None;

        let mut next_request = Some(request.page_size(limit.min(LIST_TASKS_MAX)));
        while items.len() < limit
            && let Some(request) = next_request.take()
        {
            let response = request.send().await?;
            items.extend(rows(&response.body, field)?);
            // Tasks are spread over Raft groups, and each page names the groups that did not respond.
            missing_groups.extend(response.value.incomplete().iter().map(|missing| missing.group));
            on_page(&response.value);

            if first_page.is_none() {
                first_page = Some(response.body);
            }
            next_request = response.next;
        }

        let has_more = next_request.is_some() || items.len() > limit;
        items.truncate(limit);
        Ok(Self {
            rows: items,
            has_more,
            missing_groups,
            first_page: first_page.unwrap_or_default(),
        })
    }

    /// Parses the JSON array named `field` that the first page has in addition to the listed items. Empty if the page
    /// has no such field.
    pub(super) fn beside<U: DeserializeOwned>(&self, field: &str) -> anyhow::Result<Vec<Row<U>>> {
        let members: JsonMembers<'_> = serde_json::from_slice(&self.first_page)?;
        if members.get(field).is_none() {
            return Ok(Vec::new());
        }
        rows(&self.first_page, field)
    }

    pub(super) fn print(&self, show: Show, table: &Table<T>) -> anyhow::Result<()> {
        show.table(&self.rows, table)?;
        self.finish()
    }

    /// Prints a note if `--limit` may have cut the list short, and fails if some Raft groups did not respond.
    pub(super) fn finish(&self) -> anyhow::Result<()> {
        if self.has_more {
            complain("there may be more: raise --limit to see them");
        }
        require_all_groups(self.missing_groups.len())
    }
}

/// Fails if any Raft groups did not respond (`missing` is their number), so that a partial result is not mistaken for
/// the whole.
pub(crate) fn require_all_groups(missing: usize) -> anyhow::Result<()> {
    if missing == 0 {
        return Ok(());
    }
    let error = CliError::new(
        Exit::Unavailable,
        format!(
            "incomplete result: {} did not respond",
            counted(missing as u64, "group")
        ),
    );
    Err(error.next("'xcron cluster status' shows what is wrong").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::online::scripted;

    #[tokio::test]
    async fn a_group_that_is_missing_from_several_pages_counts_once() {
        let first = r#"{"tasks":[],"next_page_token":"a","incomplete":[{"group":1,"reason":"down"}]}"#;
        let second = r#"{"tasks":[],"incomplete":[{"group":1,"reason":"down"},{"group":3,"reason":"down"}]}"#;
        let (api, _) = scripted::node(vec![Some(first), Some(second)]);

        let items = Items::read(api.sdk().tasks().list(), "tasks", 10)
            .await
            .expect("two pages");

        let error = items.finish().expect_err("incomplete");
        assert_eq!(error.to_string(), "incomplete result: 2 groups did not respond");
    }
}
