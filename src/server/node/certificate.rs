//! The certificate of the API: reads its files, and reads them again when they change.
//!
//! `node.rs` reads it before the API starts, so that a wrong file is an error of the start. `server/http/tls.rs` uses it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};

use crate::risk_monitor::Validity;
use xcron_runtime::trust::{certificates_in, crypto_provider};

/// The files cannot be used as a certificate and its key.
#[derive(Debug, thiserror::Error)]
pub enum BadCertificate {
    #[error("cannot read {}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    /// The file is not PEM, or contains something else.
    #[error("{} contains no PEM {what}", path.display())]
    Form { path: PathBuf, what: &'static str },
    /// The key is of another certificate, or of an unknown kind.
    #[error("{} does not match {}: {error}", key.display(), cert.display())]
    Key {
        cert: PathBuf,
        key: PathBuf,
        error: rustls::Error,
    },
}

/// The certificate of the API.
#[derive(Debug)]
pub struct CertificateFiles {
    cert: PathBuf,
    key: PathBuf,
    current: RwLock<Arc<CertifiedKey>>,
}

impl CertificateFiles {
    /// Reads both files.
    pub fn load(cert: &Path, key: &Path) -> Result<Self, BadCertificate> {
        Ok(Self {
            cert: cert.to_owned(),
            key: key.to_owned(),
            current: RwLock::new(Arc::new(read(cert, key)?)),
        })
    }

    /// When the certificate expires, in seconds since the Unix epoch.
    pub(crate) fn expiry_secs(&self) -> Option<u64> {
        self.violated_bound_secs(Duration::MAX)
    }

    /// Returns the start or the end of the certificate's validity, whichever excludes the time `since_epoch`.
    fn violated_bound_secs(&self, since_epoch: Duration) -> Option<u64> {
        let current = self.current.read().clone();
        let parsed = ParsedCertificate::try_from(current.cert.first()?).ok()?;
        // rustls tells the date only in the error for a time beyond it. That saves a second parser of certificates.
        let time = UnixTime::since_unix_epoch(since_epoch);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], time, &[]) {
            Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
                Some(not_after.as_secs())
            }
            Err(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. })) => {
                Some(not_before.as_secs())
            }
            _ => None,
        }
    }

    /// Reads the files again. New connections get the new certificate.
    pub fn renew(&self) -> Result<(), BadCertificate> {
        // While the files are replaced, one may be new and the other old.
        let found = read(&self.cert, &self.key)?;
        let mut current = self.current.write();
        if found.cert != current.cert {
            tracing::info!(path = %self.cert.display(), "reloaded the API's certificate");
            *current = Arc::new(found);
        }
        Ok(())
    }
}

impl Validity for CertificateFiles {
    fn valid_secs(&self) -> Option<Range<u64>> {
        Some(self.violated_bound_secs(Duration::ZERO).unwrap_or(0)..self.expiry_secs()?)
    }
}

impl ResolvesServerCert for CertificateFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.read().clone())
    }
}

fn read(cert: &Path, key: &Path) -> Result<CertifiedKey, BadCertificate> {
    let text = |path: &Path| {
        std::fs::read(path)
            .map(xcron_types::text_file::as_text_if_possible)
            .map_err(|error| BadCertificate::Read {
                path: path.to_owned(),
                error,
            })
    };
    let form = |path: &Path, what| BadCertificate::Form {
        path: path.to_owned(),
        what,
    };
    let chain = certificates_in(&text(cert)?).ok_or_else(|| form(cert, "certificate"))?;
    let private = PrivateKeyDer::from_pem_slice(&text(key)?).map_err(|_| form(key, "private key"))?;
    CertifiedKey::from_der(chain, private, &crypto_provider()).map_err(|error| BadCertificate::Key {
        cert: cert.to_owned(),
        key: key.to_owned(),
        error,
    })
}
