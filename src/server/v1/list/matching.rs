//! Reads all tasks that match a filter, one page at a time, for a bulk operation.

use std::sync::Arc;

use futures_util::future::try_join_all;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::call::read_if_exists;
use crate::http::error::read_error;
use crate::v1::list::scan::start_of_group;
use crate::v1::list::{Filter, Position, find};
use xcron_cluster::router::{Cursor, Missing};
use xcron_core::task::TaskView;
use xcron_types::id::{Namespace, TaskId};
use xcron_types::problem::Code;
use xcron_types::tasks::{self, ListOrder};

/// The most tasks that are collected for one page from several groups.
const PAGE_SIZE: usize = 250;
const NAMED_PAGE_SIZE: usize = 50;

pub(in crate::v1) struct Matching {
    filter: Arc<Filter>,
    /// Where the next page begins; `None` at the end.
    next: Option<NextPage>,
    absent_ids: Vec<TaskId>,
}

#[derive(Clone)]
enum NextPage {
    InAllGroups(Position),
    InOneGroup(Cursor),
    Named(Vec<TaskId>),
}

impl Matching {
    /// With `ids`, only those tasks are read.
    pub(in crate::v1) fn new(
        namespace: Namespace,
        filter: tasks::Filter,
        ids: Option<Vec<TaskId>>,
    ) -> Result<Self, ApiError> {
        let filter = Arc::new(Filter::new(namespace, filter)?);
        let next = Some(match ids {
            Some(ids) => NextPage::Named(ids),
            None => NextPage::InAllGroups(filter.first()),
        });
        Ok(Self {
            filter,
            next,
            absent_ids: Vec::new(),
        })
    }

    /// Returns parts that can be read independently, each from its beginning: one for each group, unless the tasks
    /// are sorted or named.
    pub(in crate::v1) fn split_by_group(self, group_count: u16) -> Vec<Self> {
        if self.filter.order != ListOrder::Id || matches!(self.next, Some(NextPage::Named(_))) {
            return vec![self];
        }

        let part_of = |group| Self {
            filter: self.filter.clone(),
            next: Some(NextPage::InOneGroup(start_of_group(group))),
            absent_ids: Vec::new(),
        };
        (0..group_count).map(part_of).collect()
    }

    pub(in crate::v1) fn is_over(&self) -> bool {
        self.next.is_none()
    }

    /// Returns the given ids for which the last page has found no task.
    pub(in crate::v1) fn take_absent_ids(&mut self) -> Vec<TaskId> {
        std::mem::take(&mut self.absent_ids)
    }

    /// The next tasks; `None` at the end. After an error the same tasks can be read again.
    pub(in crate::v1) async fn next(&mut self, api: &ApiState) -> Result<Option<Vec<TaskView>>, ApiError> {
        match self.next.clone() {
            None => Ok(None),
            Some(NextPage::InAllGroups(from)) => self.read_all_groups(api, from).await.map(Some),
            Some(NextPage::InOneGroup(from)) => self.read_one_group(api, from).await.map(Some),
            Some(NextPage::Named(ids)) => self.read_named(api, ids).await.map(Some),
        }
    }

    /// Reads the first few of `ids`. Few, because their sizes are not known in advance.
    async fn read_named(&mut self, api: &ApiState, mut ids: Vec<TaskId>) -> Result<Vec<TaskView>, ApiError> {
        let later_ids = ids.split_off(ids.len().min(NAMED_PAGE_SIZE));
        let views = try_join_all(ids.iter().map(|id| read_if_exists(api, None, id))).await?;

        let mut tasks = Vec::new();
        for (id, view) in ids.into_iter().zip(views) {
            match view {
                Some(view) if self.filter.lists(&view) => tasks.push(view),
                Some(_) => {}
                None => self.absent_ids.push(id),
            }
        }
        self.next = (!later_ids.is_empty()).then_some(NextPage::Named(later_ids));
        Ok(tasks)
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
