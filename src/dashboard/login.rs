//! `/login`, `/language` and `/times`: the browser's cookies. Scripts cannot read the token. Other sites can use it only for links to pages:
//! the server rejects their other requests.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;
use axum::http::header::{HeaderValue, SET_COOKIE};
use axum::response::Response;

use crate::error::PageError;
use crate::frame::{LANGUAGE_COOKIE, redirect};
use crate::times::{TIMES_COOKIE, zone_named};
use crate::visit::{PageResult, Visit};
use xcron_types::language::Language;

/// The cookie that holds the token of a visitor who has logged in.
pub const TOKEN_COOKIE: &str = "xcron_token";

#[derive(Template)]
#[template(path = "login.html")]
struct Login<'a> {
    v: &'a Visit,
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    Ok(v.show(v.t("Log in"), &Login { v: &v }))
}

/// A form of the frame has no page of its own.
pub(crate) async fn failure(v: Arc<Visit>) -> PageResult {
    Ok(if v.error().is_some() {
        v.error_page()
    } else {
        v.redirect_to("/")
    })
}

/// Checks the token first, so that a mistyped one does not end a valid session.
pub(crate) async fn log_in(v: Arc<Visit>) -> PageResult {
    let token = v.fields.get("token");
    let is_token = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    if token.is_empty() || !token.bytes().all(is_token) {
        let detail = v.t("Invalid token: it must contain only letters, digits, - and _.");
        return Err(PageError::bad_request(detail).about("token"));
    }
    if let Err(problem) = v.server.check_token(token) {
        let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::UNAUTHORIZED);
        return Err(PageError::new(status, problem.detail));
    }

    let next_page = v
        .back()
        .filter(|path| !path.starts_with("/login") && !path.starts_with("/logout"));
    Ok(redirect_with(&v, next_page, &format!("{TOKEN_COOKIE}={token}")))
}

pub(crate) async fn log_out(v: Arc<Visit>) -> PageResult {
    Ok(back_with(&v, &format!("{TOKEN_COOKIE}=; Max-Age=0")))
}

pub(crate) async fn set_language(v: Arc<Visit>) -> PageResult {
    let tag = Language::of_tag(v.fields.get("language")).unwrap_or_default().tag();
    Ok(back_with(&v, &format!("{LANGUAGE_COOKIE}={tag}; Max-Age=31536000")))
}

/// `times` is `browser`, `task`, or the name of a zone.
pub(crate) async fn set_times(v: Arc<Visit>) -> PageResult {
    let choice = v.fields.given("times").or(v.fields.given("zone")).unwrap_or("browser");
    if !["browser", "task"].contains(&choice) && zone_named(choice).is_none() {
        let detail = v.t("Unknown time zone “{}”. Write a name such as Asia/Shanghai.");
        return Err(PageError::bad_request(detail.with(choice)));
    }
    Ok(back_with(&v, &format!("{TIMES_COOKIE}={choice}; Max-Age=31536000")))
}

/// Sets a cookie, and returns to the page that had the form.
fn back_with(v: &Visit, cookie: &str) -> Response {
    redirect_with(v, v.back(), cookie)
}

fn redirect_with(v: &Visit, path: Option<&str>, cookie: &str) -> Response {
    let mut response = redirect(path.unwrap_or("/"));
    let secure = if v.server.is_secure() { "; Secure" } else { "" };
    let cookie = HeaderValue::try_from(format!("{cookie}; Path=/; HttpOnly; SameSite=Lax{secure}"));
    response
        .headers_mut()
        .insert(SET_COOKIE, cookie.expect("the value was checked"));
    response
}
