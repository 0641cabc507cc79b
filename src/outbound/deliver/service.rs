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

pub(super) struct ServiceError {
    pub(super) failure: Failure,
    /// Whether the service may have received the request.
    pub(super) is_sent: bool,
}

impl ServiceError {
    fn unsent(failure: Failure) -> Self {
        Self {
            failure,
            is_sent: false,
        }
    }

    fn from_reqwest(error: reqwest::Error) -> Self {
        // After any other kind of error, the service may have received the request.
        let is_sent = !error.is_connect() && !error.is_builder();
        // The URL may contain a secret, such as the token of a chat's webhook.
        let failure = Failure::of(&error.without_url(), is_sent);
        Self { failure, is_sent }
    }

    fn timed_out() -> Self {
        Self {
            failure: Failure::new(NoAnswer::Timeout, "timed out waiting for a response"),
            is_sent: true,
        }
    }
}

impl ServiceRequest<'_> {
    /// Sends the request within [`Clients::usual_time`].
    pub(super) async fn send(mut self, clients: &Clients) -> Result<ServiceResponse, ServiceError> {
        add_defaults(&mut self.headers);

        if clients.connector().proxy.is_some() {
            self.send_with_proxy(clients).await
        } else {
            self.send_directly(clients).await
        }
    }

    /// Sends the request with reqwest. One timeout covers connecting, sending and reading the response.
    async fn send_directly(mut self, clients: &Clients) -> Result<ServiceResponse, ServiceError> {
        let timer = sleep(clients.usual_time());
        let request = match self.body.take() {
            Some(body) => clients.services.post(self.url.clone()).body(body),
            None => clients.services.get(self.url.clone()),
        };

        let sending = request.headers(self.headers.clone()).send();
        let response = match timeout_at(timer.deadline(), sending).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(ServiceError::from_reqwest(error)),
            Err(_elapsed) => return Err(ServiceError::timed_out()),
        };

        Ok(self.read_response(Response::from(response), clients, timer).await)
    }

    /// Sends the request through the configured proxy, on a new connection.
    ///
    /// This uses xcron's own HTTP client, which gives the proxy an IP address that this node has checked. reqwest would
    /// give it a host name, which the proxy might resolve to a forbidden address.
    async fn send_with_proxy(self, clients: &Clients) -> Result<ServiceResponse, ServiceError> {
        let timer = sleep(clients.usual_time());
        let url = self.url.as_str();
        let Some((site, path)) = Site::of(url).zip(path_of(url)) else {
            return Err(ServiceError::unsent(Failure::new(NoAnswer::BadUrl, "invalid URL")));
        };

        // The connector resolves the host, checks its address, and connects through the proxy.
        let proxy_connector = clients.connector().clone();
        let on_tcp_connected = || ();
        let opening = Box::pin(Connection::open(proxy_connector, site.uri.clone(), on_tcp_connected));
        let mut connection = opening.await.map_err(ServiceError::unsent)?;

        let method = if self.body.is_some() { Method::Post } else { Method::Get };
        let mut request = RequestBytes::new(method, &path, &self.headers, self.body.as_deref().unwrap_or_default());
        request.header("host", site.host.as_bytes());
        request.header("connection", b"close");
        // The request comes as two buffers, so that a large body need not be copied.
        let (head_and_body_start, body_rest) = request.finish();

        let is_head_request = false;
        let response = match connection
            .send([&head_and_body_start, body_rest], is_head_request, timer.deadline())
            .await
        {
            Ok(Some(response)) => response,
            Ok(None) => return Err(ServiceError::timed_out()),
            Err(failure) => return Err(ServiceError { failure, is_sent: true }),
        };
        Ok(self.read_response(response, clients, timer).await)
    }

    async fn read_response(
        &self,
        mut response: Response<impl ResponseBody>,
        clients: &Clients,
        time: Sleep,
    ) -> ServiceResponse {
        ServiceResponse {
            status: response.status(),
            retry_after_ms: retry_after_ms(response.headers(), clients.real_ms()),
            body: ReadBody::of(&mut response, self.response_bytes_max, pin!(time)).await,
        }
    }
}
