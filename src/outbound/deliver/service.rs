//! Sends one HTTP request that is not a callback: to an OAuth token endpoint, an alert channel or the watchdog URL.

use std::pin::pin;

use http::{HeaderMap, Response, StatusCode};
use tokio::time::{Sleep, sleep, timeout_at};
use url::Url;
use xcron_core::reason::NoAnswer;
use xcron_core::task::Method;

use crate::deliver::answer::retry_after_ms;
use crate::deliver::body::{ReadBody, ResponseBody};
use crate::deliver::clients::Clients;
use crate::deliver::connection::Connection;
use crate::deliver::failure::Failure;
use crate::deliver::headers::add_defaults;
use crate::deliver::request::RequestBytes;
use crate::deliver::site::{Site, path_of};

pub(super) struct ServiceRequest<'a> {
    pub(super) url: &'a Url,
    pub(super) headers: HeaderMap,
    /// The body to POST. `None` sends a GET.
    pub(super) body: Option<Vec<u8>>,
    pub(super) response_bytes_max: usize,
}

pub(super) struct ServiceResponse {
    pub(super) status: StatusCode,
    pub(super) retry_after_ms: Option<u64>,
    pub(super) body: ReadBody,
}

impl ServiceRequest<'_> {
    /// Sends the request within the callback timeout. The bool in an error is `true` if the service may have received
    /// the request.
    pub(super) async fn send(mut self, clients: &Clients) -> Result<ServiceResponse, (Failure, bool)> {
        add_defaults(&mut self.headers);
        let time = sleep(clients.attempt_time());
        let late = || {
            (
                Failure::new(NoAnswer::Timeout, "timed out waiting for a response"),
                true,
            )
        };
        if clients.connector().proxy.is_none() {
            let request = match self.body.take() {
                Some(body) => clients.services.post(self.url.clone()).body(body),
                None => clients.services.get(self.url.clone()),
            };
            let sent = timeout_at(time.deadline(), request.headers(self.headers.clone()).send()).await;
            let response = sent.map_err(|_| late())?.map_err(|error| {
                let is_sent = !error.is_connect() && !error.is_builder();
                (Failure::of(&error.without_url(), is_sent), is_sent)
            })?;
            return Ok(self.read(Response::from(response), clients, time).await);
        }
        // With a proxy, use xcron's own client. reqwest would give the proxy a host name, which the proxy might resolve
        // to an address that the node's rules for targets forbid.
        let parts = Site::of(self.url.as_str()).zip(path_of(self.url.as_str()));
        let (site, path) = parts.ok_or_else(|| (Failure::new(NoAnswer::BadUrl, "invalid URL"), false))?;
        let opened = Box::pin(Connection::open(clients.connector().clone(), site.uri.clone(), || ())).await;
        let mut connection = opened.map_err(|failure| (failure, false))?;
        let method = if self.body.is_some() { Method::Post } else { Method::Get };
        let mut request = RequestBytes::new(method, &path, &self.headers, self.body.as_deref().unwrap_or_default());
        request.header("host", site.host.as_bytes());
        request.header("connection", b"close");
        let (start, rest) = request.finish();
        let response = connection
            .send([&start, rest], false, time.deadline())
            .await
            .map_err(|failure| (failure, true))?;
        Ok(self.read(response.ok_or_else(late)?, clients, time).await)
    }

    async fn read(&self, mut response: Response<impl ResponseBody>, clients: &Clients, time: Sleep) -> ServiceResponse {
        ServiceResponse {
            status: response.status(),
            retry_after_ms: retry_after_ms(response.headers(), clients.real_ms()),
            body: ReadBody::of(&mut response, self.response_bytes_max, pin!(time)).await,
        }
    }
}
