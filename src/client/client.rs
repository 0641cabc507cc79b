//! The client, and the helpers that build its requests. Modules such as `tasks.rs` and `admin.rs` add one method for
//! each API operation.

use std::fmt::Write as _;
use std::sync::Arc;

use http::Method;
use serde::de::DeserializeOwned;

use crate::request::Request;
use crate::sender::{Repeat, Sender};
use crate::sharing::Sharing;
use xcron_types::id::Namespace;

/// A client for one cluster. Clones are cheap, and share their connections.
///
/// Each method returns a [`Request`], which is sent when you await it.
#[derive(Clone, Debug)]
pub struct Client {
    sender: Arc<Sender>,
    namespace: Option<Namespace>,
    pub(crate) sharing: Option<Arc<Sharing>>,
}

impl Client {
    pub(crate) fn from_sender(sender: Sender, namespace: Option<Namespace>) -> Self {
        let sender = Arc::new(sender);
        Self {
            sender,
            namespace,
            sharing: None,
        }
    }

    pub(crate) fn sharing_creates(mut self) -> Self {
        self.sharing = Some(Arc::new(Sharing::new(self.sender.clone())));
        self
    }

    /// Returns a clone of this client whose requests use `namespace`.
    #[must_use]
    pub fn with_namespace(&self, namespace: Namespace) -> Self {
        Self {
            namespace: Some(namespace),
            ..self.clone()
        }
    }

    /// A request to any path, for operations that this release has no method for.
    ///
    /// The client's namespace is not added. Only a `GET` is retried after a node may have received it.
    pub fn request<T: DeserializeOwned>(&self, method: Method, path: &str) -> Request<T> {
        Request::new(self.sender.clone(), method, path)
    }

    /// Builds a request for a named resource. `kind` is `calendar`, `flow`, `channel` or `alert`. Without `name`, the
    /// request goes to the list of that kind.
    pub fn resource<T: DeserializeOwned>(&self, method: Method, kind: &str, name: Option<&str>) -> Request<T> {
        let repeat = if method.is_safe() || method == Method::PUT || method == Method::PATCH {
            Repeat::Always
        } else {
            Repeat::Never
        };
        let name = name.map_or(String::new(), |name| format!("/{}", segment(name)));
        self.scoped(method, &format!("/v1/{kind}s{name}")).repeat(repeat)
    }

    /// Builds a request to one task. `action` is empty, or a path such as `/pause`.
    pub(crate) fn task<T: DeserializeOwned>(&self, method: Method, id: &str, action: &str) -> Request<T> {
        let path = format!("/v1/tasks/{}{action}", segment(id));
        self.scoped(method, &path).repeat(Repeat::WithKey)
    }

    /// Builds a request with the client's namespace as a parameter, if the client has one.
    pub(crate) fn scoped<T: DeserializeOwned>(&self, method: Method, path: &str) -> Request<T> {
        let request = self.request(method, path);
        match &self.namespace {
            Some(namespace) => request.namespace(namespace),
            None => request,
        }
    }
}

/// Percent-encodes an id or a name as one path segment. Unescaped, a request for `ci#2` would act on `ci`.
pub(crate) fn segment(name: &str) -> String {
    if matches!(name, "." | "..") {
        // A URL parser resolves `.` and `..` even if the dots are escaped as `%2E`, which would select another route.
        // Escape the dots twice, so that the name reaches the node, which rejects it.
        return "%252E".repeat(name.len());
    }

    let mut escaped = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"._:-".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}
