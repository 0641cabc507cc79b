//! Verifies TLS server certificates, for callbacks and for the command line. A certificate is trusted if it is signed
//! by a system CA or a CA in the configured file, or if it is itself in that file.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;

/// The platform's certificate verifier, extended to accept the configured self-signed certificates.
///
/// `openssl req -x509` marks a certificate as a CA, and the standard verifier never accepts a CA certificate as a
/// server's own.
#[derive(Debug)]
pub struct Trust {
    platform: Verifier,
    /// The certificates from the configured file.
    configured: Vec<CertificateDer<'static>>,
}

/// Parses the certificates of a PEM file. Returns `None` if there are none, or if one is malformed.
pub fn certificates_in(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    // Normalise the text first. The parser silently skips a block if anything precedes `-----BEGIN` on its line: a byte
    // order mark, an indent, or the end of another block.
    let bytes = xcron_types::text_file::as_text_if_possible(pem.to_vec());
    let text = String::from_utf8_lossy(&bytes).replace("-----BEGIN", "\n-----BEGIN");
    let lines: Vec<&str> = text
        .lines()
        .map(|line| line.trim_matches([' ', '\t', '\u{feff}']))
        .collect();

    // The parser also skips blocks in this OpenSSL format, so tell the user.
    if text.contains("BEGIN TRUSTED CERTIFICATE") {
        tracing::warn!("ignoring a TRUSTED CERTIFICATE in a PEM file: convert it with 'openssl x509'");
    }

    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(lines.join("\n").as_bytes()).collect();
    parsed.ok().filter(|certificates| !certificates.is_empty())
}

impl Trust {
    /// Creates a verifier that trusts the system's root certificates and `given`. Fails if one of `given` is unusable,
    /// or if there are no roots at all.
    pub fn new(given: Vec<CertificateDer<'static>>, provider: Arc<CryptoProvider>) -> Result<Self, Error> {
        let platform = Verifier::new_with_extra_roots(given.clone(), provider)?;
        Ok(Self {
            platform,
            configured: given,
        })
    }

    /// Verifies a CA certificate that a server presents as its own. Accepts it only if it is in the configured file,
    /// and is issued for `server_name`.
    ///
    /// This does not check the validity dates. Call it only after the platform's verifier has rejected the certificate
    /// for being a CA. That verifier checks the dates first, so it would have reported wrong dates instead.
    fn verify_configured_ca(
        &self,
        presented: &CertificateDer<'_>,
        server_name: &ServerName<'_>,
    ) -> Result<ServerCertVerified, Error> {
        let is_configured = self
            .configured
            .iter()
            .any(|certificate| certificate.as_ref() == presented.as_ref());
        if !is_configured {
            return Err(CertificateError::UnknownIssuer.into());
        }

        verify_server_name(&ParsedCertificate::try_from(presented)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }
}

/// Whether a server's certificate was rejected for being a CA certificate. The verifier checks the validity dates
/// first, so this error implies valid dates; the callback tests pin that order. rustls has no variant for the error, so
/// it is matched by name.
fn is_ca_used_by_server(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string() == "CaUsedAsEndEntity")
}

impl ServerCertVerifier for Trust {
    /// Verifies like the platform does, but also accepts a configured self-signed certificate that is marked as a CA,
    /// as those from `openssl req -x509` are.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = self
            .platform
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);

        match verdict {
            // The platform never accepts a CA certificate as a server's own, so check that case separately.
            Err(error) if is_ca_used_by_server(&error) => self.verify_configured_ca(end_entity, server_name),
            any_other_verdict => any_other_verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.platform.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.platform.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.platform.supported_verify_schemes()
    }
}

/// The cryptography of every TLS connection.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc needs more tools to build"
)]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_has_all_its_certificates_however_it_was_put_together() {
        let (one, other) = (
            include_str!("../../tests/certificates/ca.pem"),
            include_str!("../../tests/certificates/node.pem"),
        );
        let clean = format!("{one}{other}");
        let wanted = certificates_in(clean.as_bytes()).expect("two certificates");
        assert_eq!(wanted.len(), 2);
        let utf16: Vec<u8> = format!("\u{feff}{clean}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let texts = [
            format!("\u{feff}{one}\u{feff}{other}"),
            format!("{}{other}", one.trim_end()),
            format!("{one}  {}", other.replace('\n', "\r\n  ")),
        ];
        for bundle in texts.map(String::into_bytes).into_iter().chain([utf16]) {
            assert_eq!(certificates_in(&bundle).as_ref(), Some(&wanted));
        }
    }
}
