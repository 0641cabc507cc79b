//! Asks one group for tasks of one namespace. `selection.rs` reads them there.

use crate::router::call::Router;
use crate::router::selection::{PageOf, shared_index};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Consistency, Cursor, Failed, NotDone, Page};
use xcron_core::release::Feature;
use xcron_core::secondary_index::{Facet, FoundBy};
use xcron_types::id::Namespace;

impl Router {
    pub(super) async fn page_of(
        &self,
        namespace: &Namespace,
        facet: Option<Facet>,
        from: Cursor,
        consistency: Consistency,
    ) -> CallResult<Page> {
        let (group, groups) = (from.group, self.groups().count());
        if group.0 >= groups.get() {
            return Ok(Page::default());
        }
        if !self.supports(Feature::NamespaceLists) {
            return match shared_index(namespace.as_str(), facet, consistency) {
                Some(facet) => self.find(FoundBy::Facet(facet), from).await,
                None => self.page(from, consistency).await,
            };
        }
        let call = GroupCall::PageOf(PageOf {
            group,
            namespace: namespace.to_string(),
            facet,
            from: from.row,
            is_linearizable: consistency == Consistency::Linearizable,
        });
        let reply = match consistency {
            Consistency::Linearizable => self.search(group, &call).await,
            Consistency::Stale => self.ask_newest(group, &call).await,
        };
        let why = match reply {
            Ok(GroupReply::Page(rows)) => return Ok(rows.page(group, groups)),
            Ok(_) => "unexpected response".to_owned(),
            Err(Failed::NotDone(NotDone::Unavailable(why))) => why,
            Err(failed) => return Err(failed),
        };
        Err(Failed::NotDone(NotDone::Unavailable(format!(
            "group {}: {why}",
            group.0
        ))))
    }
}
