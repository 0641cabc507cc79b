//! The response to a form that has saved a flow, a quota, a channel or an alert rule.

use askama::Template;
use axum::response::Response;

use crate::visit::Visit;

#[derive(Template)]
#[template(path = "saved.html")]
struct Saved<'a> {
    v: &'a Visit,
    notes: &'a [String],
    next_page: &'a str,
}

/// Shows the API's notes on the write, or goes straight to `next_page` if there are none. The notes are not passed on
/// in a URL, with which anyone could put words on a page.
pub(crate) fn respond(v: &Visit, notes: &[String], next_page: &str) -> Response {
    if notes.is_empty() {
        return v.redirect_to(next_page);
    }
    v.show(v.t("Saved."), &Saved { v, notes, next_page })
}
