//! A request that is being built, its options, and its response.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH, LINK};
use http::{HeaderMap, HeaderName, Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use url::form_urlencoded;

use crate::error::{Error, Result};
use crate::sender::{IDEMPOTENCY_KEY, Message, Repeat, Sender, header_value};
use crate::sharing::Sharing;
use crate::stream::{Lines, Stream, decode_line};
use xcron_types::common::Page;
use xcron_types::id::Namespace;

type Decode<T> = fn(&Bytes) -> serde_json::Result<T>;

/// A request whose response is a `T`. Await it for the value, or call [`send`](Self::send) for the whole response.
#[must_use = "a request is not sent until it is awaited"]
#[derive(Debug)]
pub struct Request<T> {
    draft: Draft,
    decode: Decode<T>,
}

#[derive(Clone, Debug)]
struct Draft {
    sender: Arc<Sender>,
    message: Message,
    /// The `namespace` parameter. Stored outside the path until the request is sent, so that it can be overridden.
    namespace: Option<String>,
    /// The error from the first invalid option, which is returned when the request is sent.
    invalid: Option<String>,
    /// Set while the request is a create that may go in a batch: it has no header or parameter of its own.
    sharing: Option<Arc<Sharing>>,
}

/// A successful response.
#[derive(Debug)]
pub struct Response<T> {
    pub value: T,
    /// The body as the node sent it, including fields that this release does not know.
    pub body: Bytes,
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The request for the next page, if there is one.
    pub next: Option<Request<T>>,
}

/// A response body with one JSON value on each line (NDJSON).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonLines(pub Bytes);

impl<T> Clone for Request<T> {
    fn clone(&self) -> Self {
        Self {
            draft: self.draft.clone(),
            decode: self.decode,
        }
    }
}

impl<T: DeserializeOwned> Request<T> {
    /// Starts a request whose response is JSON. Only a GET is considered safe to repeat by default. An invalid `path`
    /// is reported when the request is sent.
    pub(crate) fn new(sender: Arc<Sender>, method: Method, path: &str) -> Self {
        let is_read = method == Method::GET;
        let message = Message {
            method,
            path: path.to_owned(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            repeat: if is_read { Repeat::Always } else { Repeat::Never },
            is_read,
            is_node_local: false,
        };

        // With an empty id, `/v1/tasks/{id}` would select another operation.
        let invalid = if has_empty_segment(path) {
            Some(format!("invalid path {path:?}: an id or name must not be empty"))
        } else {
            None
        };

        let draft = Draft {
            sender,
            message,
            namespace: None,
            invalid,
            sharing: None,
        };
        let decode = |body: &Bytes| serde_json::from_slice(body);
        Self { draft, decode }
    }
}

impl<T> Request<T> {
    /// Uses this namespace instead of the client's.
    pub fn namespace(mut self, namespace: &Namespace) -> Self {
        self.draft.namespace = Some(namespace.to_string());
        self
    }

    /// Adds one query parameter.
    pub fn param(mut self, name: &str, value: impl Display) -> Self {
        if name == "namespace" {
            self.draft.namespace = Some(value.to_string());
        } else {
            append_param(&mut self.draft.message.path, name, &value.to_string());
            self.draft.sharing = None;
        }
        self
    }

    /// Adds the fields of a struct as query parameters. `None` is left out, and a list is repeated.
    pub fn query(self, query: &impl Serialize) -> Self {
        let encoded = xcron_types::query::encode(query);
        let pairs = form_urlencoded::parse(encoded.as_bytes());
        pairs.fold(self, |request, (name, value)| request.param(&name, value))
    }

    /// Sets a header.
    pub fn header(mut self, name: impl AsRef<str>, value: &str) -> Self {
        self.draft.sharing = None;
        let name = name.as_ref();
        let value = header_value(&format!("the value of {name}"), value);
        match (HeaderName::try_from(name), value) {
            (Ok(name), Ok(value)) => drop(self.draft.message.headers.insert(name, value)),
            (Err(_), _) => return self.fail(format!("invalid header name {name:?}")),
            (_, Err(message)) => return self.fail(message),
        }
        self
    }

    /// Uses your own idempotency key, of 1 to 255 bytes. Unlike a generated key, you can store it and so repeat the
    /// request safely after your process has restarted.
    pub fn idempotency_key(self, key: &str) -> Self {
        self.header(IDEMPOTENCY_KEY, key)
    }

    /// Changes the task only if it still has this revision. Otherwise the request is rejected as `outdated`.
    pub fn if_match(self, revision: u32) -> Self {
        self.header(IF_MATCH, &format!("\"{revision}\""))
    }

    /// Writes the task only if it does not exist. Otherwise the request is rejected as `exists`.
    pub fn if_absent(self) -> Self {
        self.header(IF_NONE_MATCH, "*")
    }

    /// Replaces the body with JSON that is sent byte for byte.
    pub fn json(mut self, json: impl Into<Bytes>) -> Self {
        self.draft.message.body = json.into();
        self.header(CONTENT_TYPE, "application/json")
    }

    /// Adds the fields of a struct to the JSON body. The body must be an object that does not have these fields yet.
    pub fn with_fields(self, fields: &impl Serialize) -> Self {
        let more = serde_json::to_vec(fields).unwrap_or_default();
        match (self.draft.message.body.strip_suffix(b"}"), more.strip_prefix(b"{")) {
            (_, Some(b"}")) => self,
            (Some(b"{"), Some(_)) => self.json(more),
            (Some(start), Some(end)) => {
                let json = [start, b",", end].concat();
                self.json(json)
            }
            _ => self.fail("only an object can get more fields".to_owned()),
        }
    }

    /// Decodes the response as another type.
    pub fn decode_as<U: DeserializeOwned>(self) -> Request<U> {
        self.decode_with(|body| serde_json::from_slice(body))
    }

    /// Sends the request, and returns the value with the status, headers and raw body.
    pub async fn send(self) -> Result<Response<T>> {
        let Self { draft, decode } = self;
        let (url, response) = draft.sender.fetch(draft.message()?).await?;
        let (head, body) = response.into_parts();

        let value = decode(&body).map_err(|error| Error::UnexpectedResponse {
            url,
            status: head.status,
            body: body.clone(),
            source: Some(error),
        })?;

        // If the response links to a further page, prepare the same request for that page.
        let next = next_path(&head.headers).map(|path| {
            let mut draft = draft;
            // The link already contains every query parameter, including the namespace.
            path.clone_into(&mut draft.message.path);
            draft.namespace = None;
            Self { draft, decode }
        });

        Ok(Response {
            value,
            body,
            status: head.status,
            headers: head.headers,
            next,
        })
    }

    /// Like [`send`](Self::send), but does not decode the body.
    pub async fn raw(self) -> Result<Response<()>> {
        self.decode_with(|_| Ok(())).send().await
    }

    /// Streams this page and all later ones, fetching each when it is needed. The stream ends after an error.
    ///
    /// A page may be empty although more pages follow.
    pub fn pages(self) -> Stream<Response<T>>
    where
        T: Send + 'static,
    {
        Box::pin(stream::try_unfold(Some(self), |request| async move {
            let Some(request) = request else { return Ok(None) };
            let response = request.send().await?;
            let next = response.next.clone();
            Ok(Some((response, next)))
        }))
    }

    pub(crate) fn body(self, body: &(impl Serialize + ?Sized)) -> Self {
        match serde_json::to_vec(body) {
            Ok(json) => self.json(json),
            Err(error) => self.fail(format!("invalid body: {error}")),
        }
    }

    pub(crate) fn repeat(mut self, repeat: Repeat) -> Self {
        self.draft.message.repeat = repeat;
        self
    }

    /// Marks a request as having no effect, such as a dry run, so that it is always safe to retry.
    pub(crate) fn read_only(mut self) -> Self {
        self.draft.message.is_read = true;
        self.repeat(Repeat::Always)
    }

    /// Marks a write as harmless to repeat, so that the client treats it like a read: it may retry it, and it returns
    /// the actual error of a failure instead of "outcome unknown".
    pub(crate) fn harmless_to_repeat(self) -> Self {
        self.read_only()
    }

    pub(crate) fn shared_through(mut self, sharing: Arc<Sharing>) -> Self {
        self.draft.sharing = Some(sharing);
        self
    }

    pub(crate) fn node_local(mut self) -> Self {
        self.draft.message.is_node_local = true;
        self
    }

    pub(crate) fn decode_with<U>(self, decode: Decode<U>) -> Request<U> {
        let draft = Draft {
            sharing: None,
            ..self.draft
        };
        Request { draft, decode }
    }

    pub(crate) fn fail(mut self, message: String) -> Self {
        self.draft.invalid.get_or_insert(message);
        self
    }

    /// Sends the request, and reads the response line by line.
    pub(crate) async fn open(self) -> Result<Lines> {
        let sender = &self.draft.sender;
        let (url, response) = sender.open(self.draft.message()?).await?;
        Ok(Lines::new(url, response.into_body(), sender))
    }
}

impl<P: Page + Send + 'static> Request<P>
where
    P::Item: Send,
{
    /// The maximum number of items on a page, from 1 to 1000. Default: 50.
    pub fn page_size(self, size: usize) -> Self {
        self.param("page_size", size)
    }

    /// Continues a list from the `next_page_token` of an earlier page. The filter must be the same.
    pub fn page_token(self, token: &str) -> Self {
        self.param("page_token", token)
    }

    /// The items of all pages.
    ///
    /// While one of the cluster's Raft groups is unavailable, the items that it stores are silently missing. To notice
    /// that, use [`pages`](Self::pages) and check each page's `incomplete`.
    pub fn items(self) -> Stream<P::Item> {
        let items = |page: Response<P>| stream::iter(page.value.into_items()).map(Ok);
        Box::pin(self.pages().map_ok(items).try_flatten())
    }
}

impl Request<JsonLines> {
    /// The lines of all pages, each decoded as an `L`.
    pub fn lines<L: DeserializeOwned + Send + 'static>(self) -> Stream<L> {
        let path = self.draft.message.path.clone();
        let lines = move |page: Response<JsonLines>| {
            let lines = page.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
            stream::iter(lines.map(|line| decode_line(&path, line)).collect::<Vec<_>>())
        };
        Box::pin(self.pages().map_ok(lines).try_flatten())
    }
}

impl<T: Send + 'static> IntoFuture for Request<T> {
    type Output = Result<T>;
    type IntoFuture = BoxFuture<'static, Result<T>>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            let Some(sharing) = self.draft.sharing.take() else {
                return Ok(self.send().await?.value);
            };

            let message = self.draft.message()?;
            let decode = self.decode;
            let from_batch = |created| {
                let value = serde_json::to_vec(&created).and_then(|json| decode(&json.into()));
                value.expect("a create's response is a `TaskRevision`")
            };
            let alone = async move { Ok(self.send().await?.value) };
            sharing.create(&message, from_batch, alone).await
        })
    }
}

impl Draft {
    fn message(&self) -> Result<Message> {
        if let Some(invalid) = &self.invalid {
            return Err(Error::Invalid(invalid.clone()));
        }
        let mut message = self.message.clone();
        if let Some(namespace) = &self.namespace {
            append_param(&mut message.path, "namespace", namespace);
        }
        Ok(message)
    }
}

fn append_param(path: &mut String, name: &str, value: &str) {
    path.push(if path.contains('?') { '&' } else { '?' });
    let mut pair = form_urlencoded::Serializer::new(String::new());
    path.push_str(&pair.append_pair(name, value).finish());
}

/// Whether `path`, without its query, lacks the leading slash or has an empty segment.
fn has_empty_segment(path: &str) -> bool {
    let route = path.split('?').next().unwrap_or_default();
    !route.starts_with('/') || route.ends_with('/') || route.contains("//")
}

/// Returns the next page's path from the `Link` header. Absolute URLs are ignored, so that the client's API token is
/// never sent to another host.
fn next_path(headers: &HeaderMap) -> Option<&str> {
    let link = headers.get(LINK)?.to_str().ok()?;
    let path = link.strip_prefix('<')?.strip_suffix(">; rel=\"next\"")?;
    path.starts_with('/').then_some(path)
}
