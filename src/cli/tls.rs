//! The CLI's TLS client configuration, which decides the certificates to trust.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use rustls::ClientConfig;

use crate::exit::usage;
use xcron_runtime::trust::{Trust, certificates_in, crypto_provider};

/// Selects the crypto provider for libraries that create their own TLS clients.
#[cfg(feature = "otel")]
pub(super) fn install_provider() {
    // The only possible error is that a provider is already installed.
    drop(crypto_provider().install_default());
}

/// Builds a TLS configuration that trusts the system's certificates and those in `ca_file`. That file may also
/// hold a server's self-signed certificate.
pub(super) fn config(ca_file: Option<&Path>) -> anyhow::Result<ClientConfig> {
    let extra_certificates = match ca_file {
        None => Vec::new(),
        Some(path) => {
            let pem = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            certificates_in(&pem).ok_or_else(|| usage(format!("{} contains no PEM certificate", path.display())))?
        }
    };

    let provider = Arc::new(crypto_provider());
    let verifier = Trust::new(extra_certificates, provider.clone())
        .context("no trusted certificates found: install ca-certificates, or pass --ca-file")?;

    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    // rustls calls every custom verifier dangerous. `Trust` is the platform's verifier plus the extra certificates.
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    Ok(config.with_no_client_auth())
}
