//! The requests that a pager gets as incidents come and go.

use super::*;
use crate::auxiliary::AuxRow;
use crate::features::alerts::incidents::{IncidentLog, IncidentUpdate};
use crate::features::alerts::rows::{Mailbox, MailboxId};
use crate::features::alerts::shared::SharedOp;
use crate::task::RuleId;
use PageState::{Happened, Open, Resolved};
use xcron_types::id::FireId;

const SHOP: u64 = 1;
const LEDGER: u64 = 2;
const TASK: u64 = 3;

fn mailbox() -> Mailbox {
    Mailbox::new(MailboxId {
        namespace: "n".to_owned(),
        channel: "c".to_owned(),
        rule: RuleId([1; 8]),
    })
}

fn known(subjects: &[u64]) -> ListedIncident {
    ListedIncident {
        subjects: subjects.to_vec(),
        happened_ms: None,
        is_news: false,
        summary: "s".to_owned(),
        details: vec!["d".to_owned()],
    }
}

fn news(subjects: &[u64]) -> ListedIncident {
    ListedIncident {
        is_news: true,
        ..known(subjects)
    }
}

/// Delivers a notice with these incidents, and returns the key and the state of each page that the pager gets.
fn notify(mailbox: &mut Mailbox, incidents: &[ListedIncident]) -> Vec<(u64, PageState)> {
    mailbox.pages = mailbox.pages_for(incidents);
    let unsent = mailbox.pages.iter().filter(|page| page.is_unsent);
    let sent = unsent.map(|page| (page.key, page.state)).collect();
    mailbox.mark_pages_sent(None);
    sent
}

#[test]
fn each_incident_is_opened_and_resolved_once() {
    let mut mailbox = mailbox();
    let [(shop, Open)] = notify(&mut mailbox, &[news(&[SHOP])])[..] else {
        panic!("one open page");
    };
    let [(ledger, Open)] = notify(&mut mailbox, &[news(&[LEDGER]), known(&[SHOP])])[..] else {
        panic!("only the news");
    };

    assert_eq!(notify(&mut mailbox, &[known(&[LEDGER])]), [(shop, Resolved)]);
    assert_eq!(notify(&mut mailbox, &[]), [(ledger, Resolved)]);
    assert_eq!(mailbox.pages, []);
}

#[test]
fn a_reminder_repeats_the_page() {
    let mut mailbox = mailbox();
    let first = notify(&mut mailbox, &[news(&[SHOP])]);
    assert_eq!(notify(&mut mailbox, &[known(&[SHOP])]), first);
}

#[test]
fn a_moved_task_keeps_its_key_and_its_old_target_gets_another() {
    let mut mailbox = mailbox();
    let first = notify(&mut mailbox, &[news(&[SHOP, TASK])]);
    assert_eq!(notify(&mut mailbox, &[news(&[LEDGER, TASK])]), first);

    let second = notify(&mut mailbox, &[news(&[SHOP]), known(&[LEDGER, TASK])]);
    assert!(second.len() == 1 && second != first, "{second:?}");
}

#[test]
fn an_all_clear_that_was_not_delivered_goes_with_the_next_notice() {
    let mut mailbox = mailbox();
    let (shop, _) = notify(&mut mailbox, &[news(&[SHOP])])[0];
    mailbox.pages = mailbox.pages_for(&[]);
    assert_eq!(notify(&mut mailbox, &[news(&[LEDGER])])[1..], [(shop, Resolved)]);
}

#[test]
fn a_lost_run_does_not_hide_a_later_outage_of_its_target() {
    let mut mailbox = mailbox();
    let lost = ListedIncident {
        happened_ms: Some(7),
        ..news(&[SHOP])
    };
    let [(lost, Happened)] = notify(&mut mailbox, &[lost])[..] else {
        panic!("one page");
    };
    let outage = notify(&mut mailbox, &[news(&[SHOP])]);
    assert!(matches!(outage[..], [(key, Open)] if key != lost), "{outage:?}");
}

#[test]
fn a_pager_gets_the_pages_of_a_notice_one_by_one() {
    let mut mailbox = mailbox();
    mailbox.pages = mailbox.pages_for(&[news(&[SHOP]), news(&[LEDGER])]);
    assert_eq!(mailbox.next_page_unless_last(), Some(mailbox.pages[0].key));

    mailbox.mark_pages_sent(mailbox.next_page_unless_last());
    assert_eq!(mailbox.next_page_unless_last(), None);
    assert!(mailbox.pages[1].is_unsent);
}

#[test]
fn the_bytes_of_pages_are_frozen() {
    let mut mailbox = mailbox();
    let without_pages = mailbox.encode();
    mailbox.pages = [Open, Resolved, Happened]
        .map(|state| IncidentPage {
            state,
            ..IncidentPage::of(&news(&[SHOP]), 9, true)
        })
        .into();

    let pages = postcard::to_vec(&mailbox.pages).expect("it encodes");
    let page = |state: u8| [9, state, 1, 1, 1, 1, b's', 2, b'd', b'\n'];
    assert_eq!(pages, [&[3][..], &page(0), &page(1), &page(2)].concat());

    let row = mailbox.encode();
    assert!(row.starts_with(&without_pages) && row.ends_with(&pages), "{row:?}");
    assert_eq!(Mailbox::decode(&row).expect("it decodes"), mailbox);
}

#[test]
fn the_bytes_of_the_operations_on_pages_are_frozen() {
    let id = mailbox().id;
    let update = IncidentUpdate::new(id.clone(), IncidentLog::default(), None);
    let message = FireId::parse(&"77".repeat(16)).expect("valid");
    let inner = (postcard::to_vec(&update), postcard::to_vec(&(&id, message)));

    let update_pages = SharedOp::UpdateIncidentsAndPages {
        update: Box::new(update),
        is_for_team: true,
        pages: Vec::new(),
    };
    let sent = SharedOp::PageSent {
        mailbox: id,
        message,
        key: 5,
    };
    for (op, tag, inner, end) in [(update_pages, 8, inner.0, &[1, 0][..]), (sent, 9, inner.1, &[5][..])] {
        let wanted = [&[tag][..], &inner.expect("it encodes"), end].concat();
        assert_eq!(postcard::to_vec(&op).expect("it encodes"), wanted);
    }
}
