//! Validates the callback of a task in a request, and converts it to its stored form.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;

use crate::form::headers::header_fault;
use crate::form::range::duration_within;
use crate::form::{handling, sizes, url};
use crate::target::target_of;
use crate::task::secret::{self, ASTERISKS};
use crate::task::{BodyForm, Callback, HIDDEN, Method, OnResult, RareCallbackOptions, Success, Verdicts};
use xcron_types::id::TaskId;
use xcron_types::json::{Fault, Invalid, RawJson, malformed, must_be};
use xcron_types::limits::{ATTEMPT_TIMEOUT_MS_MAX, BODY_BYTES_MAX, HEADERS_MAX};
use xcron_types::v1::{self as api, StatusPattern};

/// The stored `timeout_ms` of a callback that leaves its timeout to the node's settings.
const USE_NODE_TIMEOUT: u64 = 0;

// A class of HTTP statuses is stored as its first digit.
const ANY_2XX: u16 = 2;
const ANY_4XX: u16 = 4;
const ANY_5XX: u16 = 5;

/// Validates a callback from a request, and converts it to its stored form.
///
/// Does not validate `url`. The caller does that later with [`check_url`], so that schedule errors are reported first.
pub fn from_spec(given: api::Callback) -> Result<Callback, Invalid> {
    let api::Callback {
        url,
        method,
        headers,
        secret_headers,
        body,
        body_text,
        body_base64,
        content_type,
        timeout,
        success,
        success_if,
        capture,
        completion,
        batch,
        template,
        sign_with,
        on_result,
        ..
    } = given;

    // The fields are validated one by one as they are converted, and the first error is returned.
    let method = Method::from(method.unwrap_or_default());
    let (body_format, body) = read_body(method, body, body_text, body_base64)?;
    check_body_size(body.len())?;
    check_content_type(content_type.as_deref())?;
    let headers = read_headers(headers)?;

    // `RareCallbackOptions` groups the options that few tasks set. It is stored in a box, to keep a callback small.
    let rare_options = RareCallbackOptions {
        capture: capture.map(Into::into),
        success_if: success_if
            .map(|given| handling::read_success_if(given, method))
            .transpose()?,
        completion: completion.as_ref().map(handling::read_completion).transpose()?,
        batch_max: batch.as_ref().map(handling::read_batch_max).transpose()?,
        is_template: template == Some(true),
        moved_from: Vec::new(),
    };
    let callback = Callback {
        url,
        method,
        secret_headers: read_secret_headers(secret_headers, &headers)?,
        headers,
        body,
        // `form` says whether the client gave the body as JSON, text or Base64.
        form: body_format,
        content_type,
        timeout_ms: duration_within("callback.timeout", timeout, 1..=ATTEMPT_TIMEOUT_MS_MAX)?
            .unwrap_or(USE_NODE_TIMEOUT),
        success: success
            .as_deref()
            .map_or(Ok(Success::default()), read_success_statuses)?,
        on_result: on_result.map(read_on_result).transpose()?,
        sign_with,
        handling: rare_options.boxed(),
    };

    if let Some(name) = &callback.sign_with {
        check_name("callback.sign_with", name)?;
    }
    Ok(callback)
}

/// Reads the body from whichever of its three fields is given. The default is `{}`, if the method has a body.
fn read_body(
    method: Method,
    json: Option<RawJson>,
    text: Option<String>,
    base64: Option<String>,
) -> Result<(BodyForm, Vec<u8>), Invalid> {
    match (json, text, base64) {
        (None, None, None) if method.has_body() => Ok((BodyForm::Json, b"{}".to_vec())),
        (None, None, None) => Ok((BodyForm::Json, Vec::new())),
        (Some(json), None, None) => Ok((BodyForm::Json, json.into_string().into_bytes())),
        (None, Some(text), None) => Ok((BodyForm::Text, text.into_bytes())),
        (None, None, Some(base64)) => match STANDARD.decode(base64) {
            Ok(bytes) => Ok((BodyForm::Bytes, bytes)),
            Err(_) => Err(must_be("callback.body_base64", "valid base64")),
        },
        _ => Err(malformed(
            "`callback.body`, `callback.body_text` and `callback.body_base64` are mutually exclusive",
        )),
    }
}

fn check_content_type(content_type: Option<&str>) -> Result<(), Invalid> {
    if content_type.is_some_and(|text| text.is_empty() || HeaderValue::from_bytes(text.as_bytes()).is_err()) {
        return Err(must_be(
            "callback.content_type",
            r#"a media type, such as "application/json""#,
        ));
    }
    Ok(())
}

/// Rejects a body of more bytes than a callback may have.
pub fn check_body_size(bytes: usize) -> Result<(), Invalid> {
    if bytes > BODY_BYTES_MAX {
        let message = format!("`callback.body` must have at most {BODY_BYTES_MAX} bytes");
        return Err(Invalid::new(Fault::TooLarge, message));
    }
    Ok(())
}

/// Checks that `name` follows the syntax rules of a task id. `field` is the field name for errors.
pub fn check_name(field: &str, name: &str) -> Result<TaskId, Invalid> {
    TaskId::parse(name).map_err(|error| malformed(format!("`{field}` {error}")))
}

/// Validates `callback.headers`, and returns them sorted and with lower-case names.
fn read_headers(given: BTreeMap<String, String>) -> Result<Vec<(String, String)>, Invalid> {
    if given.len() > HEADERS_MAX {
        return Err(sizes::too_many_headers());
    }

    let mut headers: Vec<_> = given.into_iter().collect();
    for (name, _) in &mut headers {
        name.make_ascii_lowercase();
    }
    headers.sort();

    for (index, (name, value)) in headers.iter().enumerate() {
        let is_repeated = headers[..index].iter().any(|(other, _)| other == name);
        if is_repeated {
            return Err(header_error(name, "it is given twice"));
        }
        if let Some(problem) = header_fault(name, value) {
            return Err(header_error(name, problem));
        }
    }
    Ok(headers)
}

/// Builds the error for a header that is not allowed in `callback.headers`.
fn header_error(name: &str, problem: &str) -> Invalid {
    let hint = if name == "content-type" {
        "; use `callback.content_type`"
    } else {
        ""
    };
    malformed(format!("`callback.headers` cannot have {name:?}: {problem}{hint}"))
}

/// Normalises `callback.secret_headers`. Each name must be in `headers`, because a misspelt name would leave the secret
/// visible.
fn read_secret_headers(mut names: Vec<String>, headers: &[(String, String)]) -> Result<Vec<String>, Invalid> {
    for name in &mut names {
        name.make_ascii_lowercase();
        if !headers.iter().any(|(header, _)| header == name) {
            return Err(malformed(format!(
                "`callback.secret_headers` lists {name:?}, which is not in `callback.headers`"
            )));
        }
    }
    names.sort();
    names.dedup();
    Ok(names)
}

/// Validates `callback.success`, the HTTP statuses that count as success, and converts it to a sorted list.
fn read_success_statuses(patterns: &[StatusPattern]) -> Result<Success, Invalid> {
    let statuses: Option<Vec<u16>> = patterns.iter().map(parse_status).collect();
    let expected = r#"a non-empty array of statuses from 200 to 599, "2xx", "4xx" or "5xx""#;
    let mut statuses = statuses
        .filter(|statuses| !statuses.is_empty())
        .ok_or_else(|| must_be("callback.success", expected))?;

    statuses.sort_unstable();
    statuses.dedup();

    // The default, "2xx" alone, is always stored as an empty list, so that equivalent tasks compare equal.
    let is_default = statuses == [ANY_2XX];
    Ok(Success(if is_default { Vec::new() } else { statuses }))
}

/// Parses an HTTP status such as "204", or a class of statuses such as "4xx". `None` if the pattern is invalid.
fn parse_status(StatusPattern(pattern): &StatusPattern) -> Option<u16> {
    match pattern.as_str() {
        "2xx" => Some(ANY_2XX),
        "4xx" => Some(ANY_4XX),
        "5xx" => Some(ANY_5XX),
        number => number.parse().ok().filter(|status| (200..=599).contains(status)),
    }
}

fn read_on_result(api::OnResult { url, when, .. }: api::OnResult) -> Result<OnResult, Invalid> {
    url::check(&url).map_err(|error| Invalid::new(Fault::BadUrl, format!("`callback.on_result.url` {error}")))?;
    let when = match when {
        None => Verdicts::TOLD.iter().map(|(_, verdict)| *verdict).collect(),
        Some(when) if when.is_empty() => return Err(malformed("`callback.on_result.when` must not be empty")),
        Some(when) => when.iter().map(|on| Verdicts::TOLD[*on as usize].1).collect(),
    };
    Ok(OnResult { url, when })
}

/// Checks that a callback can be sent to this URL.
pub fn check_url(url: &str) -> Result<(), Invalid> {
    if url.is_empty() {
        return Err(Invalid::new(Fault::NoUrl, "`callback.url` is missing or empty"));
    }
    url::check(url).map_err(|error| Invalid::new(Fault::BadUrl, format!("`callback.url` {error}")))
}

/// Refuses a callback that has `***` where the `old` callback has no secret. Replaces every other `***` with that
/// secret, and checks that the result is not too large.
///
/// Responses show secrets as `***`, so a client that reads a task and writes it back sends them in that form.
pub fn refuse_hidden(callback: &mut Callback, old: Option<&Callback>) -> Result<(), Invalid> {
    restore_header_secrets(callback, old)?;
    restore_url_secrets(callback, old)?;
    sizes::check(callback, old)
}

/// Replaces each header value `***` with the value that the `old` callback has. Fails if it has none.
fn restore_header_secrets(callback: &mut Callback, old: Option<&Callback>) -> Result<(), Invalid> {
    // Reuse secrets only for the same scheme, host and port. Otherwise a client could have them sent to its own server.
    let old_at_same_host = old.filter(|old| target_of(&old.url) == target_of(&callback.url));

    callback
        .restore_secrets(old_at_same_host)
        .map_err(|header| missing_secret_error("callback.headers", &header, ""))
}

/// Replaces each `***` in the queries of the callback's URLs with the value that the `old` callback has. Fails if it
/// has none, or if its URL is at another host.
fn restore_url_secrets(callback: &mut Callback, old: Option<&Callback>) -> Result<(), Invalid> {
    for (field, url) in callback.urls_mut() {
        // An empty URL has no secrets, which makes any `***` an error.
        let old_url = old.and_then(|old| url_at_same_host(old, field, url)).unwrap_or("");
        *url = secret::restored(url, old_url).map_err(|parameter| missing_url_secret_error(field, &parameter))?;
    }
    Ok(())
}

/// Builds the error for a `***` in a URL that matches no stored secret. The client may have meant three literal
/// asterisks, so the message says how to escape them.
fn missing_url_secret_error(field: &str, parameter: &str) -> Invalid {
    let hint = format!(". Write {ASTERISKS} for three asterisks");
    missing_secret_error(field, parameter, &hint)
}

/// Returns the URL that `old` has in `field`, if it has the same scheme, host and port as `new_url`.
fn url_at_same_host<'c>(old: &'c Callback, field: &str, new_url: &str) -> Option<&'c str> {
    let (_, old_url) = old.urls().find(|(old_field, _)| *old_field == field)?;
    if target_of(old_url) == target_of(new_url) {
        Some(old_url.as_str())
    } else {
        None
    }
}

/// Builds the error for a `***` that matches no stored secret. `name` is the header or query parameter.
fn missing_secret_error(field: &str, name: &str, hint: &str) -> Invalid {
    malformed(format!(
        "`{field}` needs the value of {name:?}: {HIDDEN:?} stands for a stored value, but none is stored under this name for \
         this scheme, host and port{hint}"
    ))
}
