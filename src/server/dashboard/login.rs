//! `/login` and `/language`: what a browser keeps in cookies. Scripts cannot read the token. Other sites can use it for links to pages,
//! and for nothing else (`guard.rs`).

use std::sync::Arc;

use askama::Template;
use axum::response::Response;
use hyper::header::{HeaderValue, SET_COOKIE};

use crate::auth::access::COOKIE_NAME;
use crate::dashboard::ask::Refused;
use crate::dashboard::frame::{LANGUAGE_COOKIE, see};
use crate::dashboard::visit::{Page, Visit};
use xcron_types::language::Language;

#[derive(Template)]
#[template(path = "login.html")]
struct Login<'a> {
    v: &'a Visit,
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    Ok(v.show(v.t("Log in"), &Login { v: &v }))
}

/// The next page says whether the token is good.
pub(super) async fn enter(v: Arc<Visit>) -> Page {
    let token = v.fields.get("token");
    let is_token = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    if token.is_empty() || !token.bytes().all(is_token) {
        return Err(Refused::new(
            v.t("That is no token: a token has only letters, digits, - and _."),
        ));
    }
    Ok(back_with(&v, &format!("{COOKIE_NAME}={token}")))
}

pub(super) async fn leave(v: Arc<Visit>) -> Page {
    Ok(back_with(&v, &format!("{COOKIE_NAME}=; Max-Age=0")))
}

pub(super) async fn set_language(v: Arc<Visit>) -> Page {
    let tag = Language::of_tag(v.fields.get("language")).unwrap_or_default().tag();
    Ok(back_with(&v, &format!("{LANGUAGE_COOKIE}={tag}; Max-Age=31536000")))
}

/// Sets a cookie, and returns to the page that had the form.
fn back_with(v: &Visit, cookie: &str) -> Response {
    let mut response = see(v.fields.given("back").filter(|path| is_own(path)).unwrap_or("/"));
    let secure = if v.api.context.is_secure { "; Secure" } else { "" };
    let cookie = HeaderValue::try_from(format!("{cookie}; Path=/; HttpOnly; SameSite=Lax{secure}"));
    response
        .headers_mut()
        .insert(SET_COOKIE, cookie.expect("the value was checked"));
    response
}

/// Whether a browser stays on this host with the path. It reads a backslash as a slash, and drops tabs.
fn is_own(path: &str) -> bool {
    path.starts_with('/') && !path.starts_with("//") && path.bytes().all(|b| b.is_ascii_graphic() && b != b'\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_form_leads_to_another_host() {
        assert!(is_own("/tasks?target=http://a"));
        for path in ["//a.example", "/\\a.example", "/\t/a.example", "https://a.example", ""] {
            assert!(!is_own(path), "{path}");
        }
    }
}
