//! Makes the calls of the API inside of the process, as the person who looks at the page.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use http_body_util::BodyExt;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use tokio::time::timeout;
use tower_service::Service as _;

use crate::auth::access::Identified;
use crate::dashboard::fields::encoded;
use crate::dashboard::model::List;
use crate::http::context::Context;

/// Most further parts of a list that are read for one page, and the time for them.
const PARTS_MAX: usize = 40;
const PARTS_TIMEOUT: Duration = Duration::from_millis(500);

/// The API, for one person.
pub(super) struct Ask {
    api: Router,
    identified: Option<Identified>,
    pub(super) context: Context,
}

/// Why something was not done or is not shown.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Refused {
    pub(super) detail: String,
    pub(super) status: u16,
}

impl Ask {
    pub(super) fn new(api: Router, request: &Request, context: Context) -> Self {
        Self {
            api,
            identified: request.extensions().get().cloned(),
            context,
        }
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Refused> {
        self.send(Method::GET, path, String::new(), &[]).await
    }

    pub(super) async fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, Refused> {
        self.send(Method::POST, path, body.to_string(), &[]).await
    }

    /// A write whose answer no page shows. A null is no body.
    pub(super) async fn change(&self, method: Method, path: &str, body: Value) -> Result<(), Refused> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.send(method, path, body, &[]).await.map(|IgnoredAny| ())
    }

    /// At least so many entries of a list, if they are found soon. `path` has a query string, without the `token` of the page.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        token: &str,
        count: usize,
    ) -> Result<List<T>, Refused> {
        let part = |token: &str| match token {
            "" => path.to_owned(),
            token => format!("{path}&page_token={}", encoded(token)),
        };
        let mut all: List<T> = self.get(&part(token)).await?;
        let further = async {
            for _ in 0..PARTS_MAX {
                let next = all.next_page_token.as_deref().filter(|_| all.entries.len() < count);
                let Some(next) = next.map(part) else { break };
                all.append(self.get(&next).await?);
            }
            Ok(())
        };
        timeout(PARTS_TIMEOUT, further).await.unwrap_or(Ok(()))?;
        Ok(all)
    }

    /// The reason that `/readyz` gives, if any.
    pub(super) async fn unready(&self) -> Option<String> {
        let Ok(answer) = self
            .api
            .clone()
            .call(Request::get("/readyz").body(Body::empty()).ok()?)
            .await;
        let body = answer.into_body().collect().await.ok()?.to_bytes();
        Some(
            serde_json::from_slice::<Value>(&body).ok()?["reason"]
                .as_str()?
                .to_owned(),
        )
    }

    /// Headers with an empty value are left out.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: String,
        headers: &[(&str, &str)],
    ) -> Result<T, Refused> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .extension(self.context.clone());
        for (name, value) in headers {
            if !value.is_empty() {
                request = request.header(*name, *value);
            }
        }
        if let Some(identified) = &self.identified {
            request = request.extension(identified.clone());
        }
        let request = request.header(CONTENT_TYPE, "application/json").body(Body::from(body));
        let Ok(answer) = self.api.clone().call(request.map_err(Refused::new)?).await;
        let is_done = answer.status().is_success();
        let body = answer.into_body().collect().await.map_err(Refused::new)?.to_bytes();
        if is_done {
            return serde_json::from_slice(&body).map_err(Refused::new);
        }
        Err(serde_json::from_slice(&body).unwrap_or_else(Refused::new))
    }
}

impl Refused {
    /// The person has to do something else first.
    pub(super) fn new(detail: impl std::fmt::Display) -> Self {
        Self {
            detail: detail.to_string(),
            status: 400,
        }
    }

    pub(super) fn code(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}
