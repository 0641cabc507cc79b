//! The settings of TLS to targets: whose certificates are trusted, and the client certificate.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::deliver::DeliverBuildError;
use crate::deliver::failure::chain;
use xcron_runtime::trust::{Trust, certificates_in, crypto_provider};

/// A client certificate with its chain, and its key.
pub(super) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Builds a TLS client configuration that trusts the machine's root certificates and those in
/// `extra_root_pems`. `identity` is the client certificate to present, if any.
///
/// Without root certificates there is a warning and no error: http targets work, and https targets fail.
pub(super) fn client_config(
    extra_root_pems: [Option<&[u8]>; 2],
    identity: Option<Identity>,
) -> Result<Arc<ClientConfig>, DeliverBuildError> {
    let extra_roots = parse_root_certificates(extra_root_pems)?;
    let has_extra_roots = !extra_roots.is_empty();

    let provider = match CryptoProvider::get_default() {
        Some(installed) => Arc::clone(installed),
        None => Arc::new(crypto_provider()),
    };
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(DeliverBuildError::Tls)?;

    let config = match Trust::new(extra_roots, provider) {
        // rustls puts every custom verifier behind `dangerous`. This one still verifies certificates.
        Ok(trust) => config.dangerous().with_custom_certificate_verifier(Arc::new(trust)),
        // The operator configured these certificates, so a problem with them must not go unnoticed.
        Err(error) if has_extra_roots => return Err(DeliverBuildError::ExtraRoots(Some(Box::new(error)))),
        Err(error) => {
            tracing::warn!(
                error = %chain(&error),
                "no root certificates on this machine: https callbacks will fail; install ca-certificates or set \
                 fire.ca_file"
            );
            config.with_root_certificates(RootCertStore::empty())
        }
    };

    let config = match identity {
        None => config.with_no_client_auth(),
        Some((chain, key)) => config
            .with_client_auth_cert(chain, key)
            .map_err(DeliverBuildError::Tls)?,
    };
    Ok(Arc::new(config))
}

/// Parses the certificates in all the given PEM files. Fails if a file is invalid.
fn parse_root_certificates(pems: [Option<&[u8]>; 2]) -> Result<Vec<CertificateDer<'static>>, DeliverBuildError> {
    let mut certificates = Vec::new();
    for pem in pems.into_iter().flatten() {
        certificates.extend(certificates_in(pem).ok_or(DeliverBuildError::ExtraRoots(None))?);
    }
    Ok(certificates)
}
