//! One request for a page: the visitor, their language and namespace, and their input. Every template has it as `v`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use askama::Template;
use axum::RequestExt;
use axum::extract::{Path, Request};
use axum::http::header::HOST;
use axum::http::{Method, StatusCode};
use axum::response::Response;

use crate::arg::Arg;
use crate::error::PageError;
use crate::fields::{Fields, encoded, flag, with_parameter};
use crate::frame::{html, is_own, locale_of, redirect};
use crate::host::{ACCEPTS_RECENT, Host};
use crate::language::Locale;
use crate::times::{Times, TimesIn};
use xcron_client::Client;
use xcron_types::cluster::Activity;
use xcron_types::id::{DEFAULT, Namespace};
use xcron_types::json::Timestamp;
use xcron_types::language::Phrase;
use xcron_types::tokens::{Identity, Scope};

pub(crate) type PageResult = Result<Response, PageError>;

pub(crate) struct Visit {
    pub(crate) host: Box<dyn Host>,
    /// Has no namespace: see [`Self::scoped`].
    pub(crate) api: Client,
    pub(crate) locale: Locale,
    pub(crate) times: Times,
    pub(crate) who: Result<Identity, PageError>,
    /// `None` for a visitor who may not see the cluster.
    pub(crate) activity: Option<Activity>,
    /// Those of the query string, then those of the form.
    pub(crate) fields: Fields,
    /// The `{id}` of the path.
    pub(crate) id: String,
    /// The `{run}` of the path.
    pub(crate) run: String,
    /// Path and query string.
    pub(crate) here: String,
    /// Scheme, host and port, as the browser knows them.
    pub(crate) origin: String,
    /// The request came through the proxy of `xcron dev`, which adds its own buttons.
    pub(crate) is_dev: bool,
    /// The page's script has sent the request, to renew the parts that move.
    pub(crate) is_refresh: bool,
    pub(crate) is_post: bool,
    error: OnceLock<PageError>,
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    title: &'a Phrase<'a>,
    v: &'a Visit,
}

#[derive(Template)]
#[template(path = "frame.html")]
struct Frame<'a> {
    v: &'a Visit,
    title: &'a dyn Display,
    /// The entry of the navigation that is highlighted.
    section: &'a str,
    /// A template, which has escaped its values.
    main: &'a dyn Display,
}

impl Visit {
    pub(crate) async fn new(host: Box<dyn Host>, mut request: Request) -> Arc<Self> {
        let api = host.client();
        let path = request.extract_parts::<Path<BTreeMap<String, String>>>().await;
        let mut path = path.map(|Path(path)| path).unwrap_or_default();
        let locale = locale_of(request.headers());
        let who = api.whoami().await.map_err(PageError::from);
        let authority = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let scheme = if host.is_secure() { "https" } else { "http" };
        let mut visit = Self {
            times: Times::new(request.headers(), locale, host.now_ms()),
            host,
            api,
            locale,
            who,
            activity: None,
            fields: Fields::default(),
            id: path.remove("id").unwrap_or_default(),
            run: path.remove("run").unwrap_or_default(),
            here: request
                .uri()
                .path_and_query()
                .map(ToString::to_string)
                .unwrap_or_default(),
            origin: format!("{scheme}://{}", authority.unwrap_or_default()),
            is_dev: request.headers().contains_key("xcron-dev"),
            is_refresh: request.headers().contains_key("xcron-refresh"),
            is_post: request.method() == Method::POST,
            error: OnceLock::new(),
        };
        visit.fields.add(request.uri().query().unwrap_or_default().as_bytes());
        if visit.is_post {
            match visit.host.read_body(request).await {
                Ok(form) => visit.fields.add(&form),
                Err(detail) => visit.fail(PageError::bad_request(detail)),
            }
        }
        if visit.sees_cluster() {
            visit.activity = visit.api.activity().await.ok();
        }
        Arc::new(visit)
    }

    pub(crate) fn t<'a>(&self, english: &'a str) -> Phrase<'a> {
        self.locale.t(english)
    }

    /// Whether to show controls that need this scope. Only the API enforces it.
    pub(crate) fn may(&self, scope: Scope) -> bool {
        self.who.as_ref().is_ok_and(|who| who.has(scope))
    }

    pub(crate) fn sees_cluster(&self) -> bool {
        self.who.as_ref().is_ok_and(|who| who.namespace.is_none())
    }

    pub(crate) fn namespace(&self) -> &str {
        let own = || self.who.as_ref().ok()?.namespace.as_deref();
        self.fields.given("namespace").or_else(own).unwrap_or(DEFAULT)
    }

    /// Puts a request into the namespace of this visit. The API validates the name, and the visitor's access to it.
    pub(crate) fn scoped<T>(&self, request: xcron_client::Request<T>) -> xcron_client::Request<T> {
        // Many people watch these, and no form leads to them, so they need not show a change at once.
        let request = if self.is_refresh || self.section() == "/" {
            request.header("cache-control", ACCEPTS_RECENT)
        } else {
            request
        };
        match self.fields.given("namespace") {
            Some(name) => request.param("namespace", name),
            None => request,
        }
    }

    /// Like [`Self::scoped`], and adds the idempotency key that the form has sent, if any.
    pub(crate) fn keyed<T>(&self, request: xcron_client::Request<T>) -> xcron_client::Request<T> {
        match self.fields.given("key") {
            Some(key) => self.scoped(request).idempotency_key(key),
            None => self.scoped(request),
        }
    }

    /// The path of a page, in the namespace of this visit.
    pub(crate) fn to(&self, path: impl Display) -> String {
        let path = path.to_string();
        // Even `default` is passed on: for a token of another namespace it is not the same as none.
        match self.fields.given("namespace") {
            None => path,
            Some(name) => with_parameter(&path, "namespace", name),
        }
    }

    /// The same for the navigation, which must lead out of a namespace that is invalid or forbidden.
    pub(crate) fn away_to(&self, path: &str) -> String {
        if self.sees_cluster() && Namespace::parse(self.namespace()).is_ok() {
            self.to(path)
        } else {
            path.to_owned()
        }
    }

    /// The page of a task. `rest` follows its id.
    pub(crate) fn task(&self, id: &str, rest: &str) -> String {
        self.to(format!("/tasks/{}{rest}", encoded(id)))
    }

    /// The page of a run. One without an attempt has no id, and goes by its due time.
    pub(crate) fn run_page(&self, task: &str, fire_id: Option<&str>, due_at: impl Arg<Timestamp>) -> String {
        let run = fire_id.map_or_else(|| due_at.value().as_millis().to_string(), encoded);
        self.task(task, &format!("/runs/{run}"))
    }

    /// This page without these parameters, and without the result of a form.
    pub(crate) fn here_without(&self, names: &[&str]) -> String {
        let (path, query) = self.here.split_once('?').unwrap_or((&self.here, ""));
        let is_kept = |pair: &&str| {
            let name = pair.split('=').next().unwrap_or_default();
            !names.contains(&name) && !["", "done", "sent", "refused"].contains(&name)
        };
        match query.split('&').filter(is_kept).collect::<Vec<_>>().join("&") {
            query if query.is_empty() => path.to_owned(),
            query => format!("{path}?{query}"),
        }
    }

    /// The first page of this list with another value of a parameter. It replaces the `others` too.
    pub(crate) fn here_with(&self, name: &str, value: impl Display, others: &[&str]) -> String {
        let path = self.here_without(&[&[name, "page_token"], others].concat());
        match value.to_string() {
            value if value.is_empty() => path,
            value => with_parameter(&path, name, &value),
        }
    }

    /// The page that had the form, if it has named itself.
    pub(crate) fn back(&self) -> Option<&str> {
        self.fields.given("back").filter(|path| is_own(path))
    }

    /// Sends the browser back, or else to `path`, which then says what was done.
    pub(crate) fn done(&self, what: &str, path: &str) -> Response {
        redirect(&with_parameter(self.back().unwrap_or(path), "done", what))
    }

    /// Reads a field with a time. One without an offset is in the viewer's zone.
    pub(crate) fn instant(&self, name: &str) -> Result<Option<Timestamp>, PageError> {
        let read = self.fields.given(name).map(|text| self.times.read(text)).transpose();
        read.map_err(|error| PageError::bad_request(format!("`{name}` {error}")))
    }

    /// The name of the visitor's token. `None` if no token is needed.
    pub(crate) fn token_name(&self) -> Option<&str> {
        let name = self.who.as_ref().ok().map(|who| who.name.as_str());
        name.filter(|name| *name != "anybody")
    }

    /// The page of the tasks that one filter finds.
    pub(crate) fn tasks(&self, filter: &str, value: impl Display) -> String {
        self.to(format!("/tasks?{filter}={}", encoded(&value.to_string())))
    }

    /// The flag that points a command at this node.
    pub(crate) fn api_flag(&self) -> String {
        flag("api", &self.origin).trim_start().to_owned()
    }

    /// The same with the namespace.
    pub(crate) fn flags(&self) -> String {
        match self.namespace() {
            DEFAULT => self.api_flag(),
            other => self.api_flag() + &flag("namespace", other),
        }
    }

    pub(crate) fn path(&self) -> &str {
        self.here.split('?').next().unwrap_or_default()
    }

    /// The first part of the path.
    pub(crate) fn section(&self) -> &str {
        let end = self.here.match_indices(['/', '?']).nth(1);
        end.map_or(&self.here, |(end, _)| &self.here[..end])
    }

    /// The idempotency key of a form: submitting it twice has the effect of once.
    pub(crate) fn key(&self) -> String {
        self.fields
            .given("key")
            .map_or_else(|| self.host.request_id(), str::to_owned)
    }

    /// The first error wins: that of a form says whether anything has changed.
    pub(crate) fn fail(&self, error: PageError) {
        self.error.get_or_init(|| error);
    }

    pub(crate) fn error(&self) -> Option<&PageError> {
        self.error.get()
    }

    pub(crate) fn error_page(&self) -> Response {
        let title = if self.who.is_ok() {
            self.t("Cannot load this page")
        } else {
            self.t("Log in")
        };
        self.titled_error_page(&title)
    }

    pub(crate) fn titled_error_page(&self, title: &Phrase<'_>) -> Response {
        self.show(title, &ErrorPage { v: self, title })
    }

    pub(crate) fn show(&self, title: impl Display, main: &impl Template) -> Response {
        self.show_in(self.section(), title, main)
    }

    /// The same for a page that belongs to another section than its path says.
    pub(crate) fn show_in(&self, section: &str, title: impl Display, main: &impl Template) -> Response {
        let page = Frame {
            v: self,
            section,
            title: &title,
            main,
        };
        html(self.error().map_or(StatusCode::OK, |error| error.status), &page)
    }

    pub(crate) async fn reserve(&self, page: Response) -> PageResult {
        let page = self.host.reserve(page).await;
        page.map_err(|detail| PageError::new(StatusCode::TOO_MANY_REQUESTS, detail))
    }

    /// Sends the browser to another page of this namespace.
    pub(crate) fn go(&self, path: impl Display) -> Response {
        redirect(&self.to(path))
    }

    pub(crate) fn unknown_action(&self) -> PageError {
        PageError::bad_request(self.t("Unknown action. Reload the page."))
    }
}
