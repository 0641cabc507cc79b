//! Validates alert channels, and converts them between their API and stored forms.

use url::{Host, Url};

use crate::features::alerts::channel::{Channel, ChannelKind, Mail, Secret, Security};
use crate::form::callback::check_name;
use crate::form::url::{UrlError, check};
use crate::task::HIDDEN;
use xcron_types::alerts::ChannelDefinition;
use xcron_types::json::{Fault, Invalid, malformed, must_be};
use xcron_types::limits::{CHANNEL_SECRET_BYTES_MAX, MAIL_RECIPIENTS_MAX};

/// Limits of RFC 5321: bytes of an address, and of its part before the `@`.
const ADDRESS_BYTES_MAX: usize = 254;
const LOCAL_PART_BYTES_MAX: usize = 64;
/// Maximum length of each dot-separated part of a host name (RFC 1035).
const DOMAIN_LABEL_BYTES_MAX: usize = 63;

/// The endpoint of `PagerDuty`'s Events API v2, except for accounts in its EU region.
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
const PAGERDUTY_KEY_CHARS: usize = 32;

/// Validates an alert channel from a request, and converts it to its stored form.
///
/// Responses show the channel's URL and secret as `***`. A request may send `***` back to keep the value that the `old`
/// channel has. No error message quotes a secret.
pub fn read(mut given: ChannelDefinition, old: Option<&Channel>) -> Result<Channel, Invalid> {
    refuse_fields_of_other_kinds(&given)?;
    let kind = given.kind;
    let old = old.filter(|old| old.kind == kind);
    if kind == ChannelKind::Pagerduty && given.url == HIDDEN && old.is_none() {
        PAGERDUTY_URL.clone_into(&mut given.url);
    }

    // `target` is the URL's scheme, host and port. The rest of the URL may contain a token, so it is a secret.
    let (target, url) = if given.url == HIDDEN {
        let old = old.ok_or_else(|| no_stored_value_error("url", "this name and kind"))?;
        (old.target.clone(), old.url.clone())
    } else {
        (target_of(kind, &given.url)?, Secret(given.url.clone()))
    };

    // Keep a secret only for the same target. Otherwise a client could have it sent to its own server.
    let old_at_same_target = old.filter(|old| old.target == target);
    let secret = read_secret(&given, old_at_same_target)?;

    if let Some(name) = &given.sign_with {
        check_name("sign_with", name)?;
    }
    let mail = match kind {
        ChannelKind::Email => Some(read_mail_settings(&given, &target)?),
        _ => None,
    };

    Ok(Channel {
        kind,
        mail,
        target,
        url,
        secret,
        sign_with: given.sign_with,
    })
}

/// Validates the `password` of an email channel, or the `secret` of any other.
///
/// The value `***` keeps the secret of `old`: the stored channel with the same name, kind and host, if there is one.
fn read_secret(given: &ChannelDefinition, old: Option<&Channel>) -> Result<Option<Secret>, Invalid> {
    let (field, value) = match given.kind {
        ChannelKind::Email => ("password", &given.password),
        _ => ("secret", &given.secret),
    };

    let is_routing_key = |text: &str| text == HIDDEN || text.len() == PAGERDUTY_KEY_CHARS;
    if given.kind == ChannelKind::Pagerduty && !value.as_deref().is_some_and(is_routing_key) {
        let expected = format_args!("the {PAGERDUTY_KEY_CHARS} characters of an Events API v2 integration key");
        return Err(must_be(field, expected));
    }

    let secret = match value.as_deref() {
        None => return Ok(None),
        Some(HIDDEN) => stored_secret(field, old)?,
        Some(text) => Secret(read_credential(field, text)?),
    };
    Ok(Some(secret))
}

/// Returns the secret of `old`, the stored channel with the same name, kind and host as the one in the request. If
/// there is no such secret, the error says so for the request's `field`.
fn stored_secret(field: &str, old: Option<&Channel>) -> Result<Secret, Invalid> {
    let secret = old.and_then(|old| old.secret.clone());
    secret.ok_or_else(|| no_stored_value_error(field, "this name, kind and host"))
}

/// Converts a channel to its API form, with `***` in place of its secrets.
pub fn show(channel: &Channel) -> ChannelDefinition {
    to_api_form(channel, |_| HIDDEN.to_owned())
}

/// Converts a channel to its API form including its secrets, which must already be decrypted.
pub fn reveal(channel: &Channel) -> ChannelDefinition {
    to_api_form(channel, |secret| secret.0.clone())
}

/// Converts a channel to its API form, passing its URL and its secret or password through `show_secret`.
fn to_api_form(channel: &Channel, show_secret: impl Fn(&Secret) -> String) -> ChannelDefinition {
    let base = ChannelDefinition::new(channel.kind, show_secret(&channel.url));
    let secret = channel.secret.as_ref().map(show_secret);

    match channel.mail.clone() {
        None => ChannelDefinition {
            secret,
            sign_with: channel.sign_with.clone(),
            ..base
        },
        Some(mail) => ChannelDefinition {
            from: Some(mail.from),
            to: mail.to,
            username: mail.username,
            password: secret,
            // STARTTLS is the default, so the field is shown only if it is turned off.
            starttls: (mail.security == Security::Plain).then_some(false),
            ..base
        },
    }
}

fn no_stored_value_error(field: &str, same: &str) -> Invalid {
    malformed(format!(
        "`{field}` needs its value: no channel with {same} has a stored one to keep"
    ))
}

/// Rejects a field that this kind of channel does not use, such as `password` for a webhook.
fn refuse_fields_of_other_kinds(given: &ChannelDefinition) -> Result<(), Invalid> {
    use ChannelKind::{Dingtalk, Email, Feishu, Pagerduty, Webhook};

    // Each row has a field's name, whether the request sets it, and the kinds of channel that use it.
    let fields: [(&str, bool, &[ChannelKind]); 7] = [
        ("secret", given.secret.is_some(), &[Dingtalk, Feishu, Pagerduty]),
        ("sign_with", given.sign_with.is_some(), &[Webhook]),
        ("from", given.from.is_some(), &[Email]),
        ("to", !given.to.is_empty(), &[Email]),
        ("username", given.username.is_some(), &[Email]),
        ("password", given.password.is_some(), &[Email]),
        ("starttls", given.starttls.is_some(), &[Email]),
    ];

    for (field, is_given, kinds) in fields {
        if is_given && !kinds.contains(&given.kind) {
            let kinds: Vec<_> = kinds.iter().map(|kind| kind.name()).collect();
            let kinds = match &kinds[..] {
                [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
                only => only.concat(),
            };
            let kind = given.kind;
            return Err(malformed(format!(
                "`{field}` is only for {kinds} channels, not for {kind}"
            )));
        }
    }
    Ok(())
}

/// Checks the URL, and returns its scheme, host and port.
fn target_of(kind: ChannelKind, url: &str) -> Result<String, Invalid> {
    if kind == ChannelKind::Email {
        return smtp_target_of(url);
    }

    let hint_if_url_has_login = "";
    Ok(parse_http_url(url, hint_if_url_has_login)?
        .origin()
        .ascii_serialization())
}

/// Checks a mail server's URL, and normalises it: `smtp://Mail.example` gives `smtp://mail.example:587`.
fn smtp_target_of(url: &str) -> Result<String, Invalid> {
    let not_smtp = || bad_url("must be smtp://host:port or smtps://host:port, without a path");
    let (scheme, rest) = url.split_once("://").ok_or_else(not_smtp)?;
    let default_port = match scheme {
        "smtp" if !rest.is_empty() => 587,
        "smtps" if !rest.is_empty() => 465,
        _ => return Err(not_smtp()),
    };

    // Parse the address as an HTTP URL, because the URL parser does not normalise the host for `smtp`.
    let hint_if_url_has_login = ": use `username` and `password`";
    let server = parse_http_url(&format!("http://{rest}"), hint_if_url_has_login)?;
    if server.path() != "/" || server.query().is_some() || server.fragment().is_some() {
        return Err(not_smtp());
    }

    // Read the port from the original URL, because the HTTP form hides an explicit port 80 as its default.
    let port = Url::parse(url).map_err(|_| not_smtp())?.port().unwrap_or(default_port);
    Ok(format!("{scheme}://{}:{port}", server.host_str().unwrap_or_default()))
}

/// `login_hint` is appended to the error about a user name or password in the URL.
fn parse_http_url(url: &str, login_hint: &str) -> Result<Url, Invalid> {
    match check(url) {
        Ok(()) => Url::parse(url).map_err(|error| bad_url(UrlError::Syntax(error))),
        Err(UrlError::UserInfo) => Err(bad_url(format_args!(
            "must not contain a user name or password{login_hint}"
        ))),
        Err(error) => Err(bad_url(error)),
    }
}

fn bad_url(problem: impl std::fmt::Display) -> Invalid {
    Invalid::new(Fault::BadUrl, format!("`url` {problem}"))
}

fn read_credential(field: &str, text: &str) -> Result<String, Invalid> {
    if !(1..=CHANNEL_SECRET_BYTES_MAX).contains(&text.len()) || text.contains(char::is_control) {
        let expected = format_args!("1 to {CHANNEL_SECRET_BYTES_MAX} bytes long, without control characters");
        return Err(must_be(field, expected));
    }
    Ok(text.to_owned())
}

/// Validates the settings of an email channel. `server_url` is the normalised URL of its mail server.
fn read_mail_settings(given: &ChannelDefinition, server_url: &str) -> Result<Mail, Invalid> {
    let security = read_mail_security(given, server_url)?;

    if given.username.is_some() != given.password.is_some() {
        return Err(malformed("`username` and `password` must be given together"));
    }
    if !(1..=MAIL_RECIPIENTS_MAX).contains(&given.to.len()) {
        return Err(must_be(
            "to",
            format_args!("a list of 1 to {MAIL_RECIPIENTS_MAX} addresses"),
        ));
    }

    let from = read_address("from", given.from.as_deref().unwrap_or_default())?;
    let mut to = Vec::new();
    for (index, recipient) in given.to.iter().enumerate() {
        to.push(read_address(&format!("to[{index}]"), recipient)?);
    }
    let username = match &given.username {
        Some(name) => Some(read_credential("username", name)?),
        None => None,
    };

    Ok(Mail {
        from,
        to,
        username,
        security,
    })
}

/// Decides how the connection to a mail server is encrypted, from the scheme of `server_url` and the `starttls` option.
fn read_mail_security(given: &ChannelDefinition, server_url: &str) -> Result<Security, Invalid> {
    let Some(host_and_port) = server_url.strip_prefix("smtp://") else {
        // The only other scheme is `smtps://`, which uses TLS from the start.
        if given.starttls.is_some() {
            return Err(malformed(
                "`starttls` is only for smtp://: smtps:// is always encrypted",
            ));
        }
        return Ok(Security::Implicit);
    };

    if given.starttls.unwrap_or(true) {
        return Ok(Security::StartTls);
    }
    if given.password.is_some() && !is_loopback(host_and_port) {
        return Err(malformed(
            "`password` would be sent unencrypted: remove `starttls`, or use a server that needs no login",
        ));
    }
    Ok(Security::Plain)
}

fn is_loopback(host_and_port: &str) -> bool {
    match host_and_port.rsplit_once(':').map(|(host, _)| Host::parse(host)) {
        Some(Ok(Host::Domain(name))) => name == "localhost",
        Some(Ok(Host::Ipv4(address))) => address.is_loopback(),
        Some(Ok(Host::Ipv6(address))) => address.is_loopback(),
        _ => false,
    }
}

/// Validates an email address. Accepts only the plain ASCII form `name@host` of RFC 5321, which every server supports.
fn read_address(field: &str, text: &str) -> Result<String, Invalid> {
    let is_valid = text.split_once('@').is_some_and(|(local_part, domain)| {
        is_valid_local_part(local_part) && domain.split('.').all(is_valid_domain_label)
    });
    if !is_valid || text.len() > ADDRESS_BYTES_MAX {
        return Err(must_be(
            field,
            "an email address such as ops@example.com, without a display name",
        ));
    }
    Ok(text.to_owned())
}

/// Whether `text` may precede the `@` of an email address: non-empty words of allowed characters, separated by dots.
fn is_valid_local_part(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c);
    let is_word = |word: &str| !word.is_empty() && word.chars().all(is_allowed);
    text.len() <= LOCAL_PART_BYTES_MAX && text.split('.').all(is_word)
}

/// Whether `label` is valid as one of the dot-separated parts of a host name.
fn is_valid_domain_label(label: &str) -> bool {
    (1..=DOMAIN_LABEL_BYTES_MAX).contains(&label.len())
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}
