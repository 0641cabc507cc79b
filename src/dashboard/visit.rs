//! One request for a page: the visitor, their language and namespace, and their input. Every template has it as `v`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use askama::Template;
use axum::RequestExt;
use axum::extract::{Path, Request};
use axum::http::header::HOST;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;

use crate::arg::Arg;
use crate::error::PageError;
use crate::fields::{Fields, encoded, flag, with_parameter, without_parameter};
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
    /// The server that embeds the dashboard.
    pub(crate) server: Box<dyn Host>,
    /// An API client with the visitor's permissions. It selects no namespace, so pass requests through
    /// [`Self::in_namespace`].
    pub(crate) api: Client,
    pub(crate) locale: Locale,
    pub(crate) times: Times,
    pub(crate) who: Result<Identity, PageError>,
    /// The cluster's current activity. `None` if the visitor is limited to one namespace, or the request failed.
    pub(crate) cluster_activity: Option<Activity>,
    /// The query parameters, followed by the fields of a submitted form.
    pub(crate) fields: Fields,
    /// The `{id}` segment of the URL path. Empty if the route has none.
    pub(crate) id: String,
    /// The `{run}` segment of the URL path. Empty if the route has none.
    pub(crate) run: String,
    /// The path and query string of the current page.
    pub(crate) here: String,
    /// The dashboard's scheme, host and port, as the browser sees them.
    pub(crate) origin: String,
    /// Whether the request came through the proxy of `xcron dev`, which adds its own buttons.
    pub(crate) is_behind_dev_proxy: bool,
    /// Whether this is a background request from the page's script, to refresh the live parts of the page.
    pub(crate) is_refresh: bool,
    pub(crate) is_post: bool,
    /// The labels of the page's `Form`, each with a path or a name by which the API's texts refer to its field.
    pub(crate) form_labels: OnceLock<Vec<(&'static str, String)>>,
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
    /// The path of the navigation entry to highlight.
    section: &'a str,
    /// The page's main content: a template whose output is already HTML-escaped.
    main: &'a dyn Display,
}

/// Returns the named segments of the request's route, such as `{id}`. The map is empty if they cannot be extracted.
async fn extract_path_parameters(request: &mut Request) -> BTreeMap<String, String> {
    let extracted = request.extract_parts::<Path<BTreeMap<String, String>>>().await;
    extracted.map_or_default(|Path(parameters)| parameters)
}

/// The dashboard's scheme, host and port, as the browser sees them.
fn origin_of(server: &dyn Host, headers: &HeaderMap) -> String {
    let authority = headers.get(HOST).and_then(|header| header.to_str().ok());
    let scheme = if server.is_secure() { "https" } else { "http" };
    format!("{scheme}://{}", authority.unwrap_or_default())
}

impl Visit {
    /// Collects what every page needs to know about a request: who sent it, their preferences, and their input.
    ///
    /// This never fails. An unidentified visitor is recorded in `who`, and an unreadable form as the page's error.
    pub(crate) async fn new(server: Box<dyn Host>, mut request: Request) -> Arc<Self> {
        let api = server.client();
        let mut path_parameters = extract_path_parameters(&mut request).await;
        let locale = locale_of(request.headers());
        let who = api.whoami().await.map_err(PageError::from);
        let origin = origin_of(&*server, request.headers());

        let mut visit = Self {
            times: Times::new(request.headers(), locale, server.now_ms()),
            server,
            api,
            locale,
            who,
            cluster_activity: None,
            fields: Fields::default(),
            // These two come from a route such as `/tasks/{id}/runs/{run}`. Each is empty if the route lacks it.
            id: path_parameters.remove("id").unwrap_or_default(),
            run: path_parameters.remove("run").unwrap_or_default(),
            here: request.uri().path_and_query().map_or_default(ToString::to_string),
            origin,
            // The proxy of the command `xcron dev` adds this header.
            is_behind_dev_proxy: request.headers().contains_key("xcron-dev"),
            // The page's script adds this header when it refreshes the live parts of the page.
            is_refresh: request.headers().contains_key("xcron-refresh"),
            is_post: request.method() == Method::POST,
            form_labels: OnceLock::new(),
            error: OnceLock::new(),
        };

        visit.read_fields(request).await;
        if visit.has_cluster_wide_access() {
            // Pages can be shown without the cluster's activity, so ignore an error.
            visit.cluster_activity = visit.api.activity().await.ok();
        }
        Arc::new(visit)
    }

    /// Adds the query parameters, and the form in a POST request's body, to `fields`. If the body cannot be read, sets
    /// the page's error.
    async fn read_fields(&mut self, request: Request) {
        self.fields.add(request.uri().query().unwrap_or_default().as_bytes());
        if self.is_post {
            match self.server.read_body(request).await {
                Ok(form) => self.fields.add(&form),
                Err(detail) => self.set_page_error(PageError::bad_request(detail)),
            }
        }
    }

    /// Fails if the API could not identify the visitor, for example because they have not logged in.
    pub(crate) fn require_identity(&self) -> Result<&Identity, PageError> {
        self.who.as_ref().map_err(Clone::clone)
    }

    /// Translates a text into the visitor's language. [`Phrase::with`] fills its `{}` placeholders.
    pub(crate) fn t<'a>(&self, english: &'a str) -> Phrase<'a> {
        self.locale.t(english)
    }

    /// Whether the visitor has this scope, for deciding which controls to show. The API does the actual enforcement.
    pub(crate) fn may(&self, scope: Scope) -> bool {
        self.who.as_ref().is_ok_and(|who| who.has(scope))
    }

    pub(crate) fn has_cluster_wide_access(&self) -> bool {
        self.who.as_ref().is_ok_and(|who| who.namespace.is_none())
    }

    pub(crate) fn namespace(&self) -> &str {
        let own = || self.who.as_ref().ok()?.namespace.as_deref();
        self.fields.given("namespace").or_else(own).unwrap_or(DEFAULT)
    }

    /// Adds the page's namespace to an API request. The API validates the name, and the visitor's access to it.
    pub(crate) fn in_namespace<T>(&self, request: xcron_client::Request<T>) -> xcron_client::Request<T> {
        // Allow cached responses for the overview and for live refreshes. Many people watch them, and no form redirects
        // to them, so they need not show a change at once.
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

    /// Like [`Self::in_namespace`], and adds the idempotency key that the form has sent, if any.
    pub(crate) fn with_idempotency_key<T>(&self, request: xcron_client::Request<T>) -> xcron_client::Request<T> {
        match self.fields.given("key") {
            Some(key) => self.in_namespace(request).idempotency_key(key),
            None => self.in_namespace(request),
        }
    }

    /// Builds a link to `path` that stays in the current namespace.
    pub(crate) fn link_to(&self, path: impl Display) -> String {
        let path = path.to_string();
        // Keep the parameter even if it is `namespace=default`. Without it, a visitor whose token is bound to another
        // namespace would be taken to that namespace.
        match self.fields.given("namespace") {
            None => path,
            Some(name) => with_parameter(&path, "namespace", name),
        }
    }

    /// Builds a link to `path` like [`Self::link_to`], but omits the current namespace if its name is invalid or the
    /// visitor may lack access to it, so that navigation links lead to working pages.
    pub(crate) fn away_to(&self, path: &str) -> String {
        if self.has_cluster_wide_access() && Namespace::parse(self.namespace()).is_ok() {
            self.link_to(path)
        } else {
            path.to_owned()
        }
    }

    pub(crate) fn task_url(&self, id: &str) -> String {
        self.task_url_with(id, "")
    }

    /// The link to a task's page, with `rest` appended after the task id.
    pub(crate) fn task_url_with(&self, id: &str, rest: &str) -> String {
        self.link_to(format!("/tasks/{}{rest}", encoded(id)))
    }

    /// The link to a run's page. A run without an attempt has no id, so its due time identifies it.
    pub(crate) fn run_page(&self, task: &str, fire_id: Option<&str>, due_at: impl Arg<Timestamp>) -> String {
        let run = match fire_id {
            Some(id) => encoded(id),
            None => due_at.value().as_millis().to_string(),
        };
        self.task_url_with(task, &format!("/runs/{run}"))
    }

    /// The current page's URL without the query parameters `names`. Also removes the parameters with which a redirect
    /// reports a form's result, such as `done=pause`, so that a link does not show that message again.
    pub(crate) fn here_without(&self, names: &[&str]) -> String {
        let mut url = self.here.clone();
        for name in ["done", "sent", "refused"].iter().chain(names) {
            url = without_parameter(&url, name);
        }
        url
    }

    /// The URL of the current list's first page, with the parameter `name` set to `value` and the parameters `others`
    /// removed. An empty value removes `name` too.
    pub(crate) fn here_with(&self, name: &str, value: impl Display, others: &[&str]) -> String {
        let path = self.here_without(&[&[name, "page_token", "selected"], others].concat());
        match value.to_string() {
            value if value.is_empty() => path,
            value => with_parameter(&path, name, &value),
        }
    }

    /// The page to return to after a form, from its `back` field. `None` unless that is a path on this site.
    pub(crate) fn back(&self) -> Option<&str> {
        self.fields.given("back").filter(|path| is_own(path))
    }

    /// Redirects after a successful action to the form's `back` page, or else to `path`. `what` selects the success
    /// message.
    pub(crate) fn redirect_with_success(&self, what: &str, path: &str) -> Response {
        redirect(&with_parameter(self.back().unwrap_or(path), "done", what))
    }

    /// Parses the named field as a timestamp. A time without an offset is in the viewer's time zone.
    pub(crate) fn instant(&self, name: &str) -> Result<Option<Timestamp>, PageError> {
        let read = self.fields.given(name).map(|text| self.times.read(text)).transpose();
        read.map_err(|error| PageError::invalid(name, error))
    }

    /// The name of the visitor's token. `None` if no token is needed.
    pub(crate) fn token_name(&self) -> Option<&str> {
        let name = self.who.as_ref().ok().map(|who| who.name.as_str());
        name.filter(|name| *name != "anybody")
    }

    /// The link to the task list with one filter applied.
    pub(crate) fn task_list_url(&self, filter: &str, value: impl Display) -> String {
        self.link_to(format!("/tasks?{filter}={}", encoded(&value.to_string())))
    }

    /// The link to the bulk retry, with those of the current page's filters that it supports.
    pub(crate) fn retry_page(&self) -> String {
        let mut path = match self.fields.query(&["label", "target", "since", "until"]) {
            query if query.is_empty() => "/retry".to_owned(),
            query => format!("/retry?{query}"),
        };

        // A preset such as "1 hour" stands for a start.
        if self.fields.given("since").is_none()
            && let Ok(last) = self.fields.get("last").parse::<xcron_types::json::Duration>()
        {
            path = with_parameter(&path, "since", &self.times.ago(last.as_millis()).to_string());
        }
        self.link_to(path)
    }

    /// The `--api` flag, with this node's address, for the example CLI commands that pages show.
    pub(crate) fn api_flag(&self) -> String {
        flag("api", &self.origin).trim_start().to_owned()
    }

    /// Like [`Self::api_flag`], plus `--namespace` unless the current namespace is the default one.
    pub(crate) fn flags(&self) -> String {
        match self.namespace() {
            DEFAULT => self.api_flag(),
            other => self.api_flag() + &flag("namespace", other),
        }
    }

    pub(crate) fn path(&self) -> &str {
        self.here.split('?').next().unwrap_or_default()
    }

    /// The first segment of the URL path, such as `/tasks`.
    pub(crate) fn section(&self) -> &str {
        let end = self.here.match_indices(['/', '?']).nth(1);
        end.map_or(&self.here, |(end, _)| &self.here[..end])
    }

    /// The idempotency key to embed in a form, so that submitting it twice takes effect only once.
    pub(crate) fn key(&self) -> String {
        match self.fields.given("key") {
            Some(key) => key.to_owned(),
            None => self.server.request_id(),
        }
    }

    /// Records an error to show on the page. Only the first is kept, so that a form's error, which says whether
    /// anything changed, is not hidden by a later one.
    pub(crate) fn set_page_error(&self, error: PageError) {
        self.error.get_or_init(|| error);
    }

    pub(crate) fn error(&self) -> Option<&PageError> {
        self.error.get()
    }

    /// Whether a submitted form has failed for a reason that may pass, and has more than a button.
    pub(crate) fn has_unsaved_input(&self) -> bool {
        let may_pass = |error: &PageError| matches!(error.status.as_u16(), 429 | 503 | 504 | 507);
        self.is_post && self.error().is_some_and(may_pass) && !self.fields.typed().is_empty()
    }

    /// The error for a form whose object has been changed since the form showed it.
    pub(crate) fn conflict(&self) -> PageError {
        let detail = self.t("The form now shows the other change, together with your input. Check it, and save again.");
        PageError::new(StatusCode::PRECONDITION_FAILED, detail)
    }

    pub(crate) fn error_page(&self) -> Response {
        let title = if self.has_unsaved_input() {
            self.t("Your input is kept")
        } else if self.who.is_ok() {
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
        self.show_in_section(self.section(), title, main)
    }

    /// Renders a page like [`Self::show`], but highlights `section` in the navigation instead of the URL's section.
    pub(crate) fn show_in_section(&self, section: &str, title: impl Display, main: &impl Template) -> Response {
        let page = Frame {
            v: self,
            section,
            title: &title,
            main,
        };
        html(self.error().map_or(StatusCode::OK, |error| error.status), &page)
    }

    pub(crate) async fn reserve(&self, page: Response) -> PageResult {
        let page = self.server.reserve(page).await;
        page.map_err(|detail| PageError::new(StatusCode::TOO_MANY_REQUESTS, detail))
    }

    /// Sends the browser to another page of this namespace.
    pub(crate) fn redirect_to(&self, path: impl Display) -> Response {
        redirect(&self.link_to(path))
    }

    pub(crate) fn unknown_action(&self) -> PageError {
        PageError::bad_request(self.t("Unknown action. Reload the page."))
    }
}
