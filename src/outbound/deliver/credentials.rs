//! What certain targets want to see from this cluster: headers such as an API key, an OAuth token, or a client certificate.
//!
//! A file on each node has them, so they are in no task, answer or export. They belong to a target (scheme, host and
//! port) and not to the name of a flow: whoever may create tasks could use that name, and have the API key sent
//! anywhere.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use url::Url;

pub(super) use self::oauth::Token;
use self::oauth::{Grant, Tokens};
use crate::deliver::clients::Clients;
use crate::deliver::failure::chain;
use crate::deliver::tls::Identity;
use xcron_core::form::headers::header_fault;
use xcron_core::target::bare_target;
use xcron_runtime::trust::certificates_in;
use xcron_types::id::Namespace;
use xcron_types::text_file::{self, Comments};

mod oauth;

/// The file of credentials cannot be used. Never contains a credential.
#[derive(Debug, thiserror::Error)]
pub enum BadCredentials {
    #[error("cannot read {}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    /// It is not TOML, or has other fields.
    #[error("{} line {line}: {what}", path.display())]
    Form { path: PathBuf, line: usize, what: String },
    /// One of its targets is wrong.
    #[error("{}: target {url:?}: {what}", path.display())]
    Target { path: PathBuf, url: String, what: String },
}

/// The form of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Listed {
    #[serde(default)]
    target: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    /// Scheme, host and port.
    url: String,
    /// Whose tasks it is for; empty: all.
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    /// Root certificates for this target, in addition to those that the machine trusts.
    ca_file: Option<PathBuf>,
    oauth2: Option<Grant>,
}

/// The credentials of a node.
#[derive(Debug)]
pub(super) struct Credentials {
    path: Option<PathBuf>,
    current: RwLock<Current>,
}

#[derive(Debug, Default)]
struct Current {
    /// Of all bytes that were read. `None`: nothing was read yet.
    hash: Option<u64>,
    targets: Vec<Arc<Credential>>,
}

/// What one target gets.
#[derive(Debug)]
pub(super) struct Credential {
    /// Scheme, host and port.
    target: String,
    namespaces: Vec<Namespace>,
    pub(super) headers: HeaderMap,
    /// `None`: it needs no TLS of its own.
    pub(super) clients: Option<Clients>,
    pub(super) tokens: Option<Arc<Tokens>>,
}

impl Credentials {
    /// There are none before [`Self::renew`]; without a file there never are any.
    pub(super) fn new(path: Option<PathBuf>) -> Self {
        Self {
            path,
            current: RwLock::default(),
        }
    }

    /// Reads the file and those that it names. If anything is wrong, the old credentials stay. `clients` have the settings for all
    /// targets.
    pub(super) fn renew(&self, clients: &Clients) -> Result<(), BadCredentials> {
        let Some(path) = &self.path else { return Ok(()) };
        let mut files = Files {
            path,
            hasher: DefaultHasher::new(),
        };
        let entries = files.entries()?;
        let read: Result<Vec<_>, BadCredentials> = entries.into_iter().map(|entry| files.read_all(entry)).collect();
        let (read, hash) = (read?, files.hasher.finish());
        if self.current.read().hash == Some(hash) {
            return Ok(());
        }
        let targets: Result<Vec<_>, BadCredentials> =
            read.into_iter().map(|read| read.credential(path, clients)).collect();
        let targets = targets?;
        tracing::info!(path = %path.display(), targets = targets.len(), "loaded the credentials file");
        *self.current.write() = Current {
            hash: Some(hash),
            targets,
        };
        Ok(())
    }

    /// The first credential for this target that the namespace may use.
    pub(super) fn find(&self, url: &Url, namespace: &str) -> Option<Arc<Credential>> {
        let current = self.current.read();
        if current.targets.is_empty() {
            return None;
        }
        let target = url.origin().ascii_serialization();
        let is_for = |found: &&Arc<Credential>| {
            let is_open = found.namespaces.is_empty() || found.namespaces.iter().any(|own| own.as_str() == namespace);
            is_open && found.target == target
        };
        current.targets.iter().find(is_for).cloned()
    }
}

impl Credential {
    /// Adds the headers that the task does not have itself.
    pub(super) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.headers {
            headers.entry(name).or_insert_with(|| value.clone());
        }
    }

    /// Its headers, and that of the newest OAuth token.
    pub(super) fn secrets(&self) -> Vec<(String, String)> {
        let token = self.tokens.as_ref().and_then(|tokens| tokens.newest());
        let bearer = token.as_ref().map(|token| ("authorization", &token.header));
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), value));
        (headers.chain(bearer))
            .map(|(name, value)| (name.to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
            .collect()
    }
}

/// Reads files, and hashes what was read.
struct Files<'a> {
    /// The file of credentials.
    path: &'a Path,
    hasher: DefaultHasher,
}

/// An entry with the content of its files.
struct ReadEntry {
    entry: Entry,
    cert: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    roots: Option<Vec<u8>>,
}

impl Files<'_> {
    /// A relative path begins at the directory of the file of credentials.
    fn read(&mut self, file: &Path) -> Result<Vec<u8>, BadCredentials> {
        let file = self.path.parent().unwrap_or(Path::new("")).join(file);
        let bytes = std::fs::read(&file).map_err(|error| BadCredentials::Read { path: file, error })?;
        self.hasher.write(&bytes);
        Ok(text_file::as_text_if_possible(bytes))
    }

    fn entries(&mut self) -> Result<Vec<Entry>, BadCredentials> {
        let name = self.path.file_name().map_or(self.path, Path::new);
        let bytes = self.read(name)?;
        let text = text_file::decode(&bytes, Comments::Trailing).map_err(|error| BadCredentials::Read {
            path: self.path.to_owned(),
            error: error.into(),
        })?;
        let listed: Result<Listed, toml::de::Error> = toml::from_str(&text);
        let listed = listed.map_err(|error| BadCredentials::Form {
            path: self.path.to_owned(),
            line: error
                .span()
                .map_or(1, |span| text[..span.start].matches('\n').count() + 1),
            // Its full text shows the line, which may have a credential.
            what: without_value(error.message())
                + &(error
                    .span()
                    .and_then(|span| text_file::special_space_hint_at(&text, span.start)))
                .unwrap_or_default(),
        })?;
        Ok(listed.target)
    }

    fn read_all(&mut self, entry: Entry) -> Result<ReadEntry, BadCredentials> {
        let mut read = |file: &Option<PathBuf>| file.as_ref().map(|file| self.read(file)).transpose();
        Ok(ReadEntry {
            cert: read(&entry.cert_file)?,
            key: read(&entry.key_file)?,
            roots: read(&entry.ca_file)?,
            entry,
        })
    }
}

impl ReadEntry {
    fn credential(self, path: &Path, clients: &Clients) -> Result<Arc<Credential>, BadCredentials> {
        let url = self.entry.url.clone();
        self.checked(clients).map_err(|what| BadCredentials::Target {
            path: path.to_owned(),
            url,
            what,
        })
    }

    fn checked(self, clients: &Clients) -> Result<Arc<Credential>, String> {
        let Entry {
            url,
            namespaces,
            headers,
            oauth2,
            ..
        } = self.entry;
        let target = bare_target(&url).ok_or("must be only scheme, host and port, such as https://api.example:8443")?;
        if target.contains('*') {
            tracing::warn!(
                url,
                "matches no callback: wildcards are not supported, so list each host"
            );
        }
        let namespaces = namespaces.iter().map(|name| Namespace::parse(name));
        let namespaces: Result<Vec<_>, _> = namespaces.collect();
        let namespaces = namespaces.map_err(|error| format!("namespace name {error}"))?;
        let identity = identity(self.cert.as_deref(), self.key.as_deref())?;
        let needs_tls = identity.is_some() || self.roots.is_some();
        if needs_tls && !target.starts_with("https:") && oauth2.is_none() {
            return Err("certificates require https".to_owned());
        }
        let own = needs_tls.then(|| clients.beside(self.roots.as_deref(), identity));
        let own = own.transpose().map_err(|error| chain(&error))?;
        let headers = header_map(&headers)?;
        if oauth2.is_some() && headers.contains_key(AUTHORIZATION) {
            return Err("set either `oauth2` or the `authorization` header, not both".to_owned());
        }
        let tokens = oauth2.map(|grant| {
            let clients = own.as_ref().unwrap_or(clients).for_the_operator();
            Tokens::new(&grant, clients.map_err(|error| chain(&error))?)
        });
        Ok(Arc::new(Credential {
            tokens: tokens.transpose()?,
            clients: own,
            headers,
            target,
            namespaces,
        }))
    }
}

/// The message of the parser, without a value that it repeats.
fn without_value(message: &str) -> String {
    match message.rsplit_once(", expected ") {
        Some(("invalid type: map", "a sequence")) => "expected a list: begin each target with [[target]]".to_owned(),
        Some((_, expected)) if !message.starts_with("unknown field") => format!("invalid value, expected {expected}"),
        _ => message.to_owned(),
    }
}

fn identity(cert: Option<&[u8]>, key: Option<&[u8]>) -> Result<Option<Identity>, String> {
    let (cert, key) = match (cert, key) {
        (None, None) => return Ok(None),
        (Some(cert), Some(key)) => (cert, key),
        _ => return Err("a client certificate needs both `cert_file` and `key_file`".to_owned()),
    };
    let chain = certificates_in(cert).ok_or("`cert_file` contains no PEM certificate")?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| "`key_file` contains no PEM private key")?;
    Ok(Some((chain, key)))
}

fn header_map(headers: &BTreeMap<String, String>) -> Result<HeaderMap, String> {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        let name = name.to_ascii_lowercase();
        if let Some(why) = header_fault(&name, value) {
            return Err(format!("header {name:?}: {why}"));
        }
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|error| error.to_string())?;
        let mut value = HeaderValue::from_bytes(value.as_bytes()).map_err(|error| error.to_string())?;
        value.set_sensitive(true);
        map.insert(name, value);
    }
    Ok(map)
}

#[cfg(test)]
mod tests;
