//! Which certificates of servers are trusted: those that an authority of this machine or of a file has signed, and those in the file
//! themselves. Used for callbacks and by commands.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;

/// The verifier of the machine, which also accepts the self-signed certificates that it was given.
///
/// `openssl req -x509` marks a certificate as that of an authority, and the usual verifier never accepts such a one from a server.
#[derive(Debug)]
pub struct Trust {
    usual: Verifier,
    given: Vec<CertificateDer<'static>>,
}

/// The certificates in the bytes of a PEM file. `None` if it has none, or a broken one.
pub fn certificates_in(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    // The parser silently skips a block whose first line has anything in front: a byte order mark, an indent, the end of another block.
    let text = String::from_utf8_lossy(&xcron_types::text_file::as_text_if_possible(pem.to_vec()))
        .replace("-----BEGIN", "\n-----BEGIN");
    if text.contains("BEGIN TRUSTED CERTIFICATE") {
        tracing::warn!("ignoring a TRUSTED CERTIFICATE in a PEM file: convert it with 'openssl x509'");
    }
    let lines: Vec<&str> = text
        .lines()
        .map(|line| line.trim_matches([' ', '\t', '\u{feff}']))
        .collect();
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(lines.join("\n").as_bytes()).collect();
    found.ok().filter(|found| !found.is_empty())
}

impl Trust {
    /// Reads the root certificates of the machine. Fails if one of `given` cannot be used, or if there are none at all.
    pub fn new(given: Vec<CertificateDer<'static>>, provider: Arc<CryptoProvider>) -> Result<Self, Error> {
        let usual = Verifier::new_with_extra_roots(given.clone(), provider)?;
        Ok(Self { usual, given })
    }
}

/// Whether the certificate was refused because it is that of an authority. The verifier checks the dates before that, so they are
/// right; tests of callbacks hold it to this order. rustls has no variant for this error, and passes it on by name.
fn is_of_an_authority(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string() == "CaUsedAsEndEntity")
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let usual = (self.usual).verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        if !usual.as_ref().is_err_and(is_of_an_authority) {
            return usual;
        }
        if !self.given.iter().any(|given| given.as_ref() == end_entity.as_ref()) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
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
