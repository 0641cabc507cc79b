//! The cluster's own certificate authority, and the certificates of its nodes. All keys and certificates are in PEM.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::server::ParsedCertificate;

use xcron_core::backup::file::checksum;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_runtime::trust::certificates_in;

const DAY: Duration = Duration::from_hours(24);
const AUTHORITY_DAYS: u32 = 30 * 365;
/// Validity of a node certificate. Apple's systems refuse certificates that are valid for more than 825 days.
pub(super) const NODE_DAYS: u32 = 2 * 365;

pub(super) fn new_key() -> anyhow::Result<String> {
    Ok(KeyPair::generate()?.serialize_pem())
}

/// The parameters that all certificates share: the common `name`, the `hosts`, and a validity of `days` from now.
fn common_params(name: &str, hosts: Vec<String>, days: u32) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;

    let unix_epoch = rcgen::date_time_ymd(1970, 1, 1);
    let now = unix_epoch + Duration::from_millis(SystemClock::default().wall_ms());
    // The validity starts a day ago, in case the clock of a client is behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;

    // Browsers refuse a reused serial number, so choose a random one. By default `rcgen` derives it from the key, which
    // stays the same when a certificate is renewed.
    params.serial_number = Some(SystemEntropy::default().next_u64().into());
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

/// The parameters of the CA certificate. The CA's name is derived from its key, so issuing certificates needs only the
/// key.
fn authority_params(key: &KeyPair) -> anyhow::Result<CertificateParams> {
    let mut params = common_params(
        &format!("xcron CA {}", &checksum(key.public_key_raw())[..8]),
        Vec::new(),
        AUTHORITY_DAYS,
    )?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

pub(super) fn authority(key: &str) -> anyhow::Result<String> {
    let key = KeyPair::from_pem(key)?;
    Ok(authority_params(&key)?.self_signed(&key)?.pem())
}

/// Whether the PEM certificate belongs to this PEM private key. False if either cannot be parsed.
pub(super) fn is_pair(certificate: &str, key: &str) -> bool {
    let (Some(chain), Ok(key)) = (certificates_in(certificate.as_bytes()), KeyPair::from_pem(key)) else {
        return false;
    };
    let mut parsed = chain.iter().filter_map(|der| ParsedCertificate::try_from(der).ok());
    parsed.any(|certificate| certificate.subject_public_key_info().ends_with(key.public_key_raw()))
}

pub(super) fn issue(authority_key: &str, key: &str, hosts: Vec<String>) -> anyhow::Result<String> {
    let authority_key = KeyPair::from_pem(authority_key)?;

    let mut params = common_params("xcron node", hosts, NODE_DAYS)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

    let node_key = KeyPair::from_pem(key)?;
    let issuer = Issuer::new(authority_params(&authority_key)?, authority_key);
    Ok(params.signed_by(&node_key, &issuer)?.pem())
}
