//! Updates the pages of a mailbox with each notice, and as they are sent.

use xxhash_rust::xxh3::xxh3_64;

use crate::features::alerts::paging::{IncidentPage, ListedIncident, PageState};
use crate::features::alerts::rows::Mailbox;

/// Maximum number of pages in a mailbox: more than twice the incidents that a log has room for.
const PAGES_MAX: usize = 240;

impl Mailbox {
    /// The pages that go with a new notice, which lists `incidents`. Bad news comes first.
    pub(crate) fn pages_for(&self, incidents: &[ListedIncident]) -> Vec<IncidentPage> {
        let mut left_over = self.pages.clone();
        let continued = take_continued_pages(&mut left_over, incidents);
        // A notice without news is a reminder. It repeats every page, in case a person has closed the alert too early.
        let is_reminder = left_over.is_empty() && !incidents.iter().any(|incident| incident.is_news);

        let mut pages = Vec::new();
        for (incident, old) in incidents.iter().zip(continued) {
            let page = match old {
                Some(old) => IncidentPage::of(incident, old.key, old.is_unsent || incident.is_news || is_reminder),
                None => IncidentPage::of(incident, self.new_key(incident, &pages), true),
            };
            pages.push(page);
        }

        // A page that is not open is left only if its message could not be delivered.
        left_over.retain(|old| pages.iter().all(|page| page.key != old.key));
        for mut page in left_over {
            if page.state == PageState::Open {
                page.state = PageState::Resolved;
                page.is_unsent = true;
                page.details.clear();
            }
            pages.push(page);
        }
        pages.truncate(PAGES_MAX);
        pages
    }

    /// The key of an open incident depends on no time, so that it is found again after a restore from an older backup.
    /// Something that has only happened gets a key of its own, because its alert stays open, and would hide an outage.
    fn new_key(&self, incident: &ListedIncident, new_pages: &[IncidentPage]) -> u64 {
        let mut seed = self.id.row().order;
        seed.extend(incident.subjects[0].to_le_bytes());
        if let Some(happened_ms) = incident.happened_ms {
            seed.extend(happened_ms.to_le_bytes());
            return xxh3_64(&seed);
        }

        // An incident that has moved to another target still has the key of this one.
        let mut key = xxh3_64(&seed);
        while self.pages.iter().chain(new_pages).any(|page| page.key == key) {
            key = key.wrapping_add(1);
        }
        key
    }

    /// The key of the page that a pager gets next, unless that page completes the message. A pager takes one page in
    /// each request.
    pub fn next_page_unless_last(&self) -> Option<u64> {
        let mut unsent = self.pages.iter().filter(|page| page.is_unsent);
        let next = unsent.next()?;
        unsent.next().map(|_| next.key)
    }

    /// Records that the page with this `key` was sent, or all pages if it is `None`.
    pub(crate) fn mark_pages_sent(&mut self, key: Option<u64>) {
        for page in &mut self.pages {
            if key.is_none_or(|key| key == page.key) {
                page.mark_sent();
            }
        }
        self.pages
            .retain(|page| page.is_unsent || page.state == PageState::Open);
    }
}

/// Removes from `pages`, and returns for each incident, the open page that it continues.
///
/// That is the page with the incident's own subject. Otherwise it is one with a part in common, because an incident
/// changes its subject when its task is moved or deleted.
fn take_continued_pages(pages: &mut Vec<IncidentPage>, incidents: &[ListedIncident]) -> Vec<Option<IncidentPage>> {
    let has_same_subject: fn(&[u64], &[u64]) -> bool = |old, new| old.first() == new.first();
    let has_common_part: fn(&[u64], &[u64]) -> bool = |old, new| old.iter().any(|subject| new.contains(subject));

    let mut continued = vec![None; incidents.len()];
    for is_related in [has_same_subject, has_common_part] {
        for (incident, found) in incidents.iter().zip(&mut continued) {
            if found.is_some() || incident.happened_ms.is_some() {
                continue;
            }
            let is_match =
                |page: &IncidentPage| page.state == PageState::Open && is_related(&page.subjects, &incident.subjects);
            *found = pages.iter().position(is_match).map(|index| pages.remove(index));
        }
    }
    continued
}
