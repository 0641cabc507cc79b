//! Reads all tasks that match a filter, one page at a time, for a bulk operation.

use std::sync::Arc;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::error::read_error;
use crate::v1::list::scan::start_of_group;
use crate::v1::list::{Filter, Position, find};
use xcron_cluster::router::{Cursor, Missing};
use xcron_core::task::TaskView;
use xcron_types::id::Namespace;
use xcron_types::problem::Code;
use xcron_types::tasks::{self, ListOrder};

/// The most tasks that are collected for one page from several groups.
const PAGE_SIZE: usize = 250;

pub(in crate::v1) struct Matching {
    filter: Arc<Filter>,
    /// Where the next page begins; `None` at the end.
    next: Option<NextPage>,
}

#[derive(Clone)]
enum NextPage {
    InAllGroups(Position),
    InOneGroup(Cursor),
}

impl Matching {
    pub(in crate::v1) fn new(namespace: Namespace, filter: tasks::Filter) -> Result<Self, ApiError> {
        let filter = Arc::new(Filter::new(namespace, filter)?);
        let next = Some(NextPage::InAllGroups(filter.first()));
        Ok(Self { filter, next })
    }

    /// Returns parts that can be read independently, each from its beginning: one for each group, unless the tasks
    /// are sorted.
    pub(in crate::v1) fn split_by_group(self, group_count: u16) -> Vec<Self> {
        if self.filter.order != ListOrder::Id {
            return vec![self];
        }

        let part_of = |group| Self {
            filter: self.filter.clone(),
            next: Some(NextPage::InOneGroup(start_of_group(group))),
        };
        (0..group_count).map(part_of).collect()
    }

    pub(in crate::v1) fn is_over(&self) -> bool {
        self.next.is_none()
    }

    /// The next tasks; `None` at the end. After an error the same tasks can be read again.
    pub(in crate::v1) async fn next(&mut self, api: &ApiState) -> Result<Option<Vec<TaskView>>, ApiError> {
        match self.next.clone() {
            None => Ok(None),
            Some(NextPage::InAllGroups(from)) => self.read_all_groups(api, from).await.map(Some),
            Some(NextPage::InOneGroup(from)) => self.read_one_group(api, from).await.map(Some),
        }
    }

    async fn read_all_groups(&mut self, api: &ApiState, from: Position) -> Result<Vec<TaskView>, ApiError> {
        let page = find(api, &self.filter, from, PAGE_SIZE).await?;
        if let Some(Missing { group, reason }) = page.missing.first() {
            let message = format!("could not read the tasks of group {}: {reason}", group.0);
            return Err(ApiError::new(Code::Unavailable, message));
        }

        self.next = page.next.map(NextPage::InAllGroups);
        Ok(page.tasks.into_iter().map(|(_, view)| view).collect())
    }

    async fn read_one_group(&mut self, api: &ApiState, from: Cursor) -> Result<Vec<TaskView>, ApiError> {
        let group = from.group;
        let read = self.filter.read(api, from).await;
        let mut page = read.map_err(|failed| read_error(failed, "id"))?;

        // After a group's last page, `next` points into the following group.
        self.next = page.next.filter(|next| next.group == group).map(NextPage::InOneGroup);
        page.tasks.retain(|view| self.filter.matches(view));
        Ok(page.tasks)
    }
}
