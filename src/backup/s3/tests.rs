//! Variables, buckets and paths. Nothing here sends a request; `tests/it/recovery/backup/s3.rs` has a store.

use std::os::unix::ffi::OsStringExt;

use super::*;

fn variables(pairs: &[(&str, &str)]) -> Result<Variables, BackupError> {
    Variables::new(pairs.iter().map(|(name, value)| (name.into(), value.into())))
}

fn refusal(pairs: &[(&str, &str)], bucket: &str) -> Option<String> {
    install_tls_provider();
    let opened = variables(pairs).and_then(|variables| variables.open(bucket));
    opened.err().map(|complaint| complaint.text)
}

#[test]
fn a_bad_variable_is_named_and_its_value_is_not_shown() {
    for (name, value) in [
        ("AWS_ENDPOINT", "secret:9000"),
        ("AWS_ENDPOINT", ""),
        ("AWS_ENDPOINT_URL", "http://secret:99999"),
        ("AWS_ENDPOINT_URL_S3", "http://secret/?a"),
        ("AWS_ENDPOINT_URL_STS", "https://secret "),
        ("AWS_METADATA_ENDPOINT", "ftp://secret"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "secret"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "secret"),
        ("AWS_ACCESS_KEY_ID", "secret\n"),
        ("AWS_SECRET_ACCESS_KEY", "secret\r"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_SESSION_TOKEN", "secret\n"),
        ("AWS_REGION", "secret region"),
        ("AWS_DEFAULT_REGION", "secret/"),
        ("AWS_ALLOW_HTTP", "perhaps"),
        ("AWS_TIMEOUT", "soon"),
    ] {
        let text = refusal(&[(name, value)], "b").expect(name);
        assert!(
            text.starts_with(&format!("{name} cannot be used")) && !text.contains("secret"),
            "{text}"
        );
    }
    let bytes = Variables::new([("AWS_REGION".into(), OsString::from_vec(vec![0xff]))]);
    assert!(bytes.is_err_and(|complaint| complaint.text.contains("UTF-8")));
}

#[test]
fn a_token_file_with_a_line_break_is_named() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let pairs = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:9/"),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            file.path().to_str().expect("text"),
        ),
    ];
    for (token, is_refused) in [("token", false), ("token\n", true)] {
        std::fs::write(&file, token).expect("writable");
        assert_eq!(refusal(&pairs, "b").is_some(), is_refused);
    }
}

#[test]
fn empty_and_foreign_variables_are_ignored() {
    let pairs = [("AWS_ALLOW_HTTP", ""), ("AWS_PAGER", "\n"), ("ENDPOINT", "x")];
    assert_eq!(refusal(&pairs, "b"), None);
}

#[test]
fn a_bucket_must_fit_into_a_url() {
    for bucket in ["", "..", "a b", "a?b", "ä", "a:b"] {
        assert!(
            refusal(&[], bucket).is_some_and(|text| text.contains("valid bucket name")),
            "{bucket}"
        );
    }
    for bucket in ["a.b-c", "Old_Name", "tenant:name"] {
        assert_eq!(refusal(&[("AWS_ENDPOINT", "http://127.0.0.1:9")], bucket), None);
    }
}

#[test]
fn the_first_source_of_credentials_that_is_complete_is_used() {
    let all = [
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_ROLE_ARN", "a"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "a"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/a"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:9/"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "a"),
    ];
    for (from, source) in [
        (0, Credentials::Keys),
        (1, Credentials::WebIdentity),
        (2, Credentials::Container),
        (4, Credentials::PodIdentity),
        (5, Credentials::Instance),
    ] {
        assert_eq!(variables(&all[from..]).expect("valid").credentials(), source);
    }
}

#[test]
fn a_path_is_used_as_typed_and_also_read_in_its_encoded_form() {
    for (path, wanted) in [
        ("", &[""][..]),
        ("/a//b c+d/", &["a/b c+d"]),
        ("ä~[1]/100%", &["ä~[1]/100%", "%C3%A4%7E%5B1%5D/100%25"]),
        ("a/../b", &["a/%2E%2E/b"]),
    ] {
        let KeyPrefixes { current, legacy } = prefixes(path).expect("short");
        let found: Vec<_> = std::iter::once(current).chain(legacy).map(String::from).collect();
        assert_eq!(found, wanted);
    }
    let lengths = [KEY_BYTES_MAX, KEY_BYTES_MAX + 1, 10 * KEY_BYTES_MAX];
    assert_eq!(
        lengths.map(|length| prefixes(&"a".repeat(length)).is_ok()),
        [true, false, false]
    );
}

/// The client's settings, which include the URLs that it will call.
fn settings(pairs: &[(&str, &str)]) -> String {
    install_tls_provider();
    let web_identity = [("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), ("AWS_ROLE_ARN", "role")];
    let variables = variables(&[pairs, &web_identity].concat()).expect("valid");
    format!("{:?}", variables.open("b").expect("valid"))
}

#[test]
fn a_region_in_china_has_its_own_hosts() {
    let region = ("AWS_REGION", "cn-north-1");
    for (pairs, url) in [
        (&[region][..], "https://s3.cn-north-1.amazonaws.com.cn/b"),
        (&[region], "https://sts.cn-north-1.amazonaws.com.cn"),
        (
            &[region, ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")],
            "https://b.s3.cn-north-1.amazonaws.com.cn",
        ),
        (&[region, ("AWS_ENDPOINT", "https://store")], "https://store/b"),
        (&[region, ("AWS_ENDPOINT_URL_S3", "https://store")], "https://store/b"),
        (
            &[("AWS_DEFAULT_REGION", "cn-northwest-1")],
            "https://s3.cn-northwest-1.amazonaws.com.cn/b",
        ),
        (&[("AWS_REGION", "eu-west-1")], "https://s3.eu-west-1.amazonaws.com/b"),
    ] {
        assert!(settings(pairs).contains(&format!("{url:?}")), "{url}");
    }
}
