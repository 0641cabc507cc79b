//! One request for a page: who looks, in which language and namespace, and what they have sent. Every template has it as `v`.

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use askama::Template;
use axum::extract::{Path, Request};
use axum::response::Response;
use axum::{RequestExt, Router};
use hyper::header::HOST;
use hyper::{Method, StatusCode};
use serde::Deserialize;

use crate::dashboard::ask::{Ask, Refused};
use crate::dashboard::fields::{Fields, encoded, flag};
use crate::dashboard::frame::{html, language_of, see};
use crate::http::call::read;
use crate::http::context::Context;
use crate::http::shares::Tenant;
use xcron_cluster::admin::activity::Activity;
use xcron_core::access::Scope;
use xcron_runtime::entropy::SystemEntropy;
use xcron_types::id::{DEFAULT, Namespace};
use xcron_types::language::{Language, Phrase};

/// What a handler answers: a page, or the reason why there is none.
pub(super) type Page = Result<Response, Refused>;

pub(super) struct Visit {
    pub(super) api: Ask,
    pub(super) language: Language,
    pub(super) who: Result<Viewer, Refused>,
    /// `None` for somebody who may not see the cluster.
    pub(super) activity: Option<Activity>,
    /// Those of the query string, then those of the form.
    pub(super) fields: Fields,
    /// What stands for `{id}` in the path.
    pub(super) id: String,
    /// Path and query string.
    pub(super) here: String,
    /// Scheme, host and port, as the browser knows them.
    pub(super) origin: String,
    /// The request came through `xcron dev`, which has buttons of its own (`cli/dev/proxy.rs`).
    pub(super) is_dev: bool,
    refusal: OnceLock<Refused>,
}

#[derive(Deserialize)]
pub(super) struct Viewer {
    pub(super) name: String,
    pub(super) scope: String,
    pub(super) namespace: Option<String>,
}

#[derive(Template)]
#[template(path = "refused.html")]
struct RefusedPage<'a> {
    v: &'a Visit,
}

#[derive(Template)]
#[template(path = "frame.html")]
struct Frame<'a> {
    v: &'a Visit,
    title: &'a dyn Display,
    /// A template, which has escaped its values.
    main: &'a dyn Display,
}

impl Visit {
    pub(super) async fn of(api: Router, mut request: Request) -> Arc<Self> {
        let mut context = Context::of(&request, &SystemEntropy::default());
        context.bodies.tenant = Tenant::of(&request);
        let api = Ask::new(api, &request, context);
        let id = request.extract_parts::<Path<String>>().await;
        let who = api.get("/v1/whoami").await;
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let scheme = if api.context.is_secure { "https" } else { "http" };
        let mut visit = Self {
            api,
            language: language_of(request.headers()),
            who,
            activity: None,
            fields: Fields::default(),
            id: id.map(|Path(id)| id).unwrap_or_default(),
            here: request
                .uri()
                .path_and_query()
                .map(ToString::to_string)
                .unwrap_or_default(),
            origin: format!("{scheme}://{}", host.unwrap_or_default()),
            is_dev: request.headers().contains_key("xcron-dev"),
            refusal: OnceLock::new(),
        };
        visit.fields.add(request.uri().query().unwrap_or_default().as_bytes());
        if request.method() == Method::POST {
            match read(request, &visit.api.context).await {
                Ok(whole) => visit.fields.add(&whole.bytes),
                Err(error) => visit.refuse(Refused::new(error.message)),
            }
        }
        if visit.sees_cluster() {
            visit.activity = visit.api.get("/v1/activity").await.ok();
        }
        Arc::new(visit)
    }

    pub(super) fn t<'a>(&self, english: &'a str) -> Phrase<'a> {
        self.language.t(english)
    }

    /// Whether to show what needs this scope. The API decides what is done.
    pub(super) fn may(&self, scope: &str) -> bool {
        self.who
            .as_ref()
            .is_ok_and(|who| Scope::parse(&who.scope) >= Scope::parse(scope))
    }

    pub(super) fn sees_cluster(&self) -> bool {
        self.who.as_ref().is_ok_and(|who| who.namespace.is_none())
    }

    pub(super) fn namespace(&self) -> &str {
        let own = || self.who.as_ref().ok()?.namespace.as_deref();
        self.fields.given("namespace").or_else(own).unwrap_or(DEFAULT)
    }

    /// The path of a page or a call, in the namespace of this visit.
    pub(super) fn to(&self, path: impl Display) -> String {
        let path = path.to_string();
        let separator = if path.contains('?') { '&' } else { '?' };
        // Also `default` is handed on: for a token of another namespace it is not the same as none.
        match self.fields.given("namespace") {
            None => path,
            Some(name) => format!("{path}{separator}namespace={}", encoded(name)),
        }
    }

    /// The same for the navigation, which must lead out of a namespace that is refused.
    pub(super) fn away_to(&self, path: &str) -> String {
        if self.sees_cluster() && Namespace::parse(self.namespace()).is_ok() {
            self.to(path)
        } else {
            path.to_owned()
        }
    }

    /// The page of a task. `rest` follows its id.
    pub(super) fn task(&self, id: &str, rest: &str) -> String {
        self.to(format!("/tasks/{}{rest}", encoded(id)))
    }

    /// The same for a call.
    pub(super) fn task_call(&self, id: &str, rest: &str) -> String {
        format!("/v1{}", self.task(id, rest))
    }

    /// The page of the tasks that one filter finds.
    pub(super) fn tasks(&self, filter: &str, value: impl Display) -> String {
        self.to(format!("/tasks?{filter}={}", encoded(&value.to_string())))
    }

    /// What makes a command speak to this node.
    pub(super) fn api_flag(&self) -> String {
        flag("api", &self.origin).trim_start().to_owned()
    }

    /// The same with the namespace.
    pub(super) fn flags(&self) -> String {
        match self.namespace() {
            DEFAULT => self.api_flag(),
            other => self.api_flag() + &flag("namespace", other),
        }
    }

    /// The first part of the path, which the navigation marks.
    pub(super) fn section(&self) -> &str {
        let end = self.here.match_indices(['/', '?']).nth(1);
        end.map_or(&self.here, |(end, _)| &self.here[..end])
    }

    pub(super) fn is_in(&self, section: &str) -> bool {
        self.section() == section
    }

    /// The idempotency key of a form: a second press of its button does nothing twice.
    pub(super) fn key(&self) -> String {
        self.fields
            .given("key")
            .map_or_else(|| self.api.context.id.to_string(), str::to_owned)
    }

    /// The first refusal counts: that of a form says whether something was done.
    pub(super) fn refuse(&self, refused: Refused) {
        self.refusal.get_or_init(|| refused);
    }

    pub(super) fn refusal(&self) -> Option<&Refused> {
        self.refusal.get()
    }

    pub(super) fn refused_page(&self) -> Response {
        let title = if self.who.is_ok() {
            self.t("This page cannot be shown")
        } else {
            self.t("Log in")
        };
        self.show(title, &RefusedPage { v: self })
    }

    pub(super) fn show(&self, title: impl Display, main: &impl Template) -> Response {
        let page = Frame {
            v: self,
            title: &title,
            main,
        };
        html(self.refusal().map_or(StatusCode::OK, Refused::code), &page)
    }

    /// Counts the memory of a page until the browser has read it.
    pub(super) async fn counted(&self, page: Response) -> Page {
        let bodies = &self.api.context.bodies;
        let counted = bodies.answers().read(bodies.tenant, page).await;
        counted.map_err(|error| Refused {
            detail: error.message,
            status: StatusCode::TOO_MANY_REQUESTS.as_u16(),
        })
    }

    /// Sends the browser to another page of this namespace.
    pub(super) fn go(&self, path: impl Display) -> Response {
        see(&self.to(path))
    }

    pub(super) fn no_such_button(&self) -> Refused {
        Refused::new(self.t("The page has no such button. Load it again."))
    }
}
