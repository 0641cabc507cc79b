//! Access to S3 buckets: reads the `AWS_` environment variables, maps paths to key prefixes, and explains S3 errors.
//!
//! `object_store` panics at the first request if a value does not form a valid URL or header, so every value is checked
//! here.

use std::ffi::OsString;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{ClientConfigKey, RetryConfig};

use crate::error::{BackupError, FailureKind};
use xcron_runtime::trust::crypto_provider;

/// How long a failed S3 request is retried. Must be shorter than the time for which a node keeps a Raft group's
/// snapshot open for the backup, or the snapshot could be gone when the backup continues.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// S3's limit on the length of an object key. Also used as a generous limit for buckets, regions and endpoints.
const KEY_BYTES_MAX: usize = 1_024;

/// The `AWS_` environment variables that `object_store` recognises, in the order of the environment. Errors never show
/// their values, which may be secrets.
pub(crate) struct Variables(Vec<Variable>);

struct Variable {
    name: String,
    key: Key,
    value: String,
}

/// The sources of AWS credentials, in order of precedence. `object_store` uses the first whose variables are set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Credentials {
    Keys,
    WebIdentity,
    Container,
    PodIdentity,
    Instance,
}

impl Variables {
    /// Collects and validates the `AWS_*` variables that the S3 client understands, and ignores all others.
    pub(crate) fn new(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Self, BackupError> {
        let mut variables = Vec::new();
        for (name, value) in environment {
            let Some(name) = name.to_str().filter(|name| name.starts_with("AWS_")) else {
                continue;
            };
            // `object_store` knows its settings by the variables' names in lower case.
            let Ok(key) = name.to_ascii_lowercase().parse::<Key>() else {
                continue;
            };
            let value = value
                .into_string()
                .map_err(|_| variable_error(name, "it is not UTF-8"))?;

            // An empty variable counts as unset. An empty endpoint is an error, though: ignoring it would send the
            // backup to AWS instead of the intended server.
            if !value.is_empty() || matches!(key, Key::Endpoint | Key::S3Endpoint) {
                validate_value(key, &value).map_err(|reason| variable_error(name, reason))?;
                let name = name.to_owned();
                variables.push(Variable { name, key, value });
            }
        }
        Ok(Self(variables))
    }

    fn get(&self, key: Key) -> Option<&Variable> {
        self.0.iter().rfind(|variable| variable.key == key)
    }

    pub(crate) fn credentials(&self) -> Credentials {
        let has = |key| self.get(key).is_some();
        if has(Key::AccessKeyId) || has(Key::SecretAccessKey) {
            Credentials::Keys
        } else if has(Key::WebIdentityTokenFile) && has(Key::RoleArn) {
            Credentials::WebIdentity
        } else if has(Key::ContainerCredentialsRelativeUri) {
            Credentials::Container
        } else if has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile) {
            Credentials::PodIdentity
        } else {
            Credentials::Instance
        }
    }

    /// Whether the credentials include a fixed session token, which will expire. Role credentials do not count, because
    /// `object_store` renews them.
    pub(crate) fn are_temporary(&self) -> bool {
        self.credentials() == Credentials::Keys && self.get(Key::Token).is_some()
    }

    /// Adds a checksum header to every write. This is not the default, because some stores refuse the header.
    pub(crate) fn with_checksums(mut self) -> Self {
        self.0.push(Variable {
            name: "AWS_CHECKSUM_ALGORITHM".to_owned(),
            key: Key::Checksum,
            value: "sha256".to_owned(),
        });
        self
    }

    /// Validates the settings and builds a client for `bucket`, without sending a request.
    pub(crate) fn open(&self, bucket: &str) -> Result<AmazonS3, BackupError> {
        self.validate_bucket_name(bucket)?;
        self.validate_region()?;
        self.validate_token_file()?;

        build(bucket, self.0.iter()).map_err(|error| self.explain_build_error(bucket, &error))
    }

    fn has_custom_endpoint(&self) -> bool {
        self.get(Key::Endpoint).or(self.get(Key::S3Endpoint)).is_some()
    }

    /// Checks that the bucket's name can be part of a URL.
    fn validate_bucket_name(&self, bucket: &str) -> Result<(), BackupError> {
        // Allow colons with a custom endpoint, because Ceph has bucket names such as `tenant:name`.
        let is_valid = is_host_part(bucket) || (self.has_custom_endpoint() && bucket.split(':').all(is_host_part));
        if !is_valid {
            let text = format!("{bucket:?} is not a valid bucket name");
            return Err(BackupError::new(FailureKind::Usage, text).next("write s3://BUCKET/PATH"));
        }
        Ok(())
    }

    /// Checks that the region can be part of a host name, if the client will use it in one.
    fn validate_region(&self) -> Result<(), BackupError> {
        // The region is in the host name of AWS's own S3 endpoint, and of the token service for web identities.
        let is_region_in_url = !self.has_custom_endpoint() || self.credentials() == Credentials::WebIdentity;
        if let Some(region) = self.get(Key::Region).or(self.get(Key::DefaultRegion))
            && is_region_in_url
            && !is_host_part(&region.value)
        {
            return Err(variable_error(&region.name, "must be a region such as eu-central-1"));
        }
        Ok(())
    }

    /// Checks that the token of an EKS pod identity can be sent as an HTTP header. `object_store` panics otherwise.
    fn validate_token_file(&self) -> Result<(), BackupError> {
        if let Some(file) = self.get(Key::ContainerAuthorizationTokenFile)
            && self.credentials() == Credentials::PodIdentity
            && std::fs::read_to_string(&file.value).is_ok_and(|token| token.contains(char::is_control))
        {
            return Err(variable_error(
                &file.name,
                "the token in this file has a line break or another control character",
            ));
        }
        Ok(())
    }

    /// The library's error does not name the invalid variable, so this finds it by leaving out one variable at a time.
    fn explain_build_error(&self, bucket: &str, error: &object_store::Error) -> BackupError {
        for suspect in &self.0 {
            let others = self.0.iter().filter(|other| other.name != suspect.name);
            if build(bucket, others).is_ok() {
                return variable_error(&suspect.name, &error.to_string());
            }
        }

        BackupError::new(
            FailureKind::Failed,
            format!("the AWS_ variables cannot be used: {error}"),
        )
    }
}

/// Selects the crypto provider for the TLS client that `object_store` creates.
pub(crate) fn install_tls_provider() {
    // The only possible error is that a provider is already installed.
    drop(crypto_provider().install_default());
}

fn build<'a>(bucket: &str, variables: impl Iterator<Item = &'a Variable>) -> object_store::Result<AmazonS3> {
    let mut builder = AmazonS3Builder::new();
    for variable in variables {
        builder = builder.with_config(variable.key, &variable.value);
    }

    let retry = RetryConfig {
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let builder = with_hosts_of_china(builder, bucket);
    builder.with_bucket_name(bucket).with_retry(retry).build()
}

/// Sets the endpoints for a region in China, unless the user has. `object_store` knows only `amazonaws.com`, where those
/// regions have no hosts.
fn with_hosts_of_china(mut builder: AmazonS3Builder, bucket: &str) -> AmazonS3Builder {
    let region = builder.get_config_value(&Key::Region).unwrap_or_default();
    if !region.starts_with("cn-") {
        return builder;
    }

    let style = builder
        .get_config_value(&Key::VirtualHostedStyleRequest)
        .unwrap_or_default();
    let is_bucket_in_host = ["1", "true", "on", "yes", "y"].contains(&style.to_ascii_lowercase().as_str());
    let s3 = if is_bucket_in_host {
        format!("{bucket}.s3")
    } else {
        "s3".to_owned()
    };

    // `Key::S3Endpoint` takes precedence over `Key::Endpoint`.
    for (key, service) in [(Key::Endpoint, s3.as_str()), (Key::StsEndpoint, "sts")] {
        if builder.get_config_value(&key).is_none() {
            builder = builder.with_config(key, format!("https://{service}.{region}.amazonaws.com.cn"));
        }
    }
    builder
}

fn variable_error(variable: &str, reason: &str) -> BackupError {
    BackupError::new(FailureKind::Failed, format!("{variable} cannot be used: {reason}"))
}

/// Validates the value of one `AWS_*` setting. Only a certificate may have several lines.
fn validate_value(key: Key, value: &str) -> Result<(), &'static str> {
    const NOT_A_URL: &str = "must be a URL such as https://host:9000";
    if key != Key::Client(ClientConfigKey::ProxyCaCertificate) && value.contains(char::is_control) {
        return Err("it has a line break or another control character");
    }

    match key {
        // Paths are appended to these endpoints, so they cannot have a query or a fragment.
        Key::Endpoint | Key::S3Endpoint | Key::MetadataEndpoint if !is_url(value) || value.contains(['?', '#']) => {
            Err(NOT_A_URL)
        }
        Key::StsEndpoint | Key::ContainerCredentialsFullUri if !is_url(value) => Err(NOT_A_URL),
        // The client appends this path to a fixed host, so test it with a placeholder host.
        Key::ContainerCredentialsRelativeUri if !value.starts_with('/') || !is_url(&format!("http://host{value}")) => {
            Err("must be a URL path that starts with a slash")
        }
        _ => Ok(()),
    }
}

/// Whether both the `http` and the `url` crate accept `text` as an HTTP(S) URL. `object_store` parses URLs with both.
fn is_url(text: &str) -> bool {
    let is_http = |uri: http::Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    text.len() <= KEY_BYTES_MAX && text.parse().is_ok_and(is_http) && url::Url::parse(text).is_ok()
}

/// Whether a bucket or region name is valid as part of an AWS host name.
fn is_host_part(text: &str) -> bool {
    text.contains(|letter: char| letter.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        && is_url(&format!("https://{text}.amazonaws.com"))
}

/// The S3 key prefixes under which the backups of one path may be stored.
pub(crate) struct KeyPrefixes {
    /// The prefix of new backups.
    pub(crate) current: Path,
    /// The percent-encoded prefix, under which stored backups may lie, if it is a different one.
    pub(crate) legacy: Option<Path>,
}

/// Converts a path in a bucket to its S3 key prefixes.
///
/// The `current` prefix is the path as typed, without repeated slashes. In the `legacy` prefix,
/// some characters are percent-encoded. A path that no URL can express, such as one with `..`, has only the encoded
/// form.
pub(crate) fn prefixes(path: &str) -> Result<KeyPrefixes, BackupError> {
    if path.len() > KEY_BYTES_MAX {
        let text = format!("the path is longer than the S3 key limit of {KEY_BYTES_MAX} bytes");
        return Err(BackupError::new(FailureKind::Usage, text));
    }

    let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    // `Path::from` percent-encodes special characters. `Path::parse` keeps them, and rejects segments such as `..`.
    let encoded = Path::from(path);
    Ok(match Path::parse(segments.join("/")) {
        Ok(as_typed) if as_typed != encoded => KeyPrefixes {
            current: as_typed,
            legacy: Some(encoded),
        },
        // The path has only one form: either it needs no encoding, or it cannot be used without.
        _ => KeyPrefixes {
            current: encoded,
            legacy: None,
        },
    })
}

/// Extracts the content of an XML element from an error's text, the only place where `object_store` keeps S3's
/// response.
fn xml_element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

pub(crate) fn lacks_bucket(error: &object_store::Error) -> bool {
    xml_element(&error.to_string(), "Code") == Some("NoSuchBucket")
}

/// Whether S3 has refused a request for lack of a permission. The library has no variant for a refused listing.
pub(crate) fn is_denied(error: &object_store::Error) -> bool {
    xml_element(&error.to_string(), "Code").is_some_and(|code| code.ends_with("AccessDenied"))
}

/// Whether the store refused a write for lack of a checksum, as buckets with Object Lock do.
pub(crate) fn wants_checksum(error: &object_store::Error) -> bool {
    let message = xml_element(&error.to_string(), "Message")
        .unwrap_or_default()
        .to_ascii_lowercase();
    message.contains("content-md5") || message.contains("x-amz-checksum")
}

/// Returns a description of an S3 error, and advice on what to check.
pub(crate) fn explain(error: &object_store::Error, bucket: &str, credentials: Credentials) -> (String, String) {
    if lacks_bucket(error) {
        let advice = "check its name and AWS_ENDPOINT, or create the bucket";
        return (format!("there is no bucket {bucket}"), advice.to_owned());
    }

    let credential_source = match credentials {
        Credentials::Keys => "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY",
        Credentials::WebIdentity => "AWS_ROLE_ARN, AWS_WEB_IDENTITY_TOKEN_FILE",
        Credentials::Container | Credentials::PodIdentity => "the role of the container",
        Credentials::Instance => "the role of this machine (AWS_ACCESS_KEY_ID is not set, and ~/.aws is not read)",
    };
    let advice = if matches!(error, object_store::Error::PermissionDenied { .. }) {
        format!(
            "check {credential_source}, AWS_REGION, and the permissions on {bucket}: s3:GetObject, s3:ListBucket, \
             s3:PutObject to create a backup, and s3:DeleteObject for --keep"
        )
    } else {
        format!(
            "check the bucket, {credential_source}, AWS_REGION and AWS_ENDPOINT; http needs AWS_ALLOW_HTTP=true, and a private CA needs SSL_CERT_FILE"
        )
    };

    (describe(error), advice)
}

/// Formats an S3 error for the user, with its cause but without the raw XML response.
fn describe(error: &object_store::Error) -> String {
    let text = error.to_string();

    // Show only the code and message: the rest of the response may echo the request, including its session token.
    if let Some((before_xml, _)) = text.split_once('<')
        && let Some(code) = xml_element(&text, "Code")
    {
        let message = xml_element(&text, "Message").unwrap_or_default();
        return format!("{before_xml}{code}: {message}");
    }

    // Append the innermost error, because only that one says why a connection failed.
    match anyhow::Chain::new(error).next_back() {
        Some(cause) if !text.contains(&cause.to_string()) => format!("{text}: {cause}"),
        _ => text,
    }
}

#[cfg(test)]
mod tests;
