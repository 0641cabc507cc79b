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

/// Validates a channel and converts it to its stored form. Where the request has `***`, the possibly encrypted secret
/// of `old` is kept.
///
/// A secret is kept only if the channel's kind and its URL's scheme, host and port are unchanged, so that a client
/// cannot send a secret that it may not read to another host. No error message quotes a secret.
pub fn read(given: ChannelDefinition, old: Option<&Channel>) -> Result<Channel, Invalid> {
    refuse_fields_of_other_kinds(&given)?;
    let kind = given.kind;
    let old = old.filter(|old| old.kind == kind);

    let (target, url) = if given.url == HIDDEN {
        let old = old.ok_or_else(|| nothing_to_keep("url", "this name and kind"))?;
        (old.target.clone(), old.url.clone())
    } else {
        (target_of(kind, &given.url)?, Secret(given.url.clone()))
    };

    let (secret_field, given_secret) = match kind {
        ChannelKind::Email => ("password", &given.password),
        _ => ("secret", &given.secret),
    };
    let secret = match given_secret.as_deref() {
        Some(HIDDEN) => {
            let kept = old
                .filter(|old| old.target == target)
                .and_then(|old| old.secret.clone());
            Some(kept.ok_or_else(|| nothing_to_keep(secret_field, "this name, kind and host"))?)
        }
        Some(text) => Some(Secret(credential(secret_field, text)?)),
        None => None,
    };

    if let Some(name) = &given.sign_with {
        check_name("sign_with", name)?;
    }
    let mail = match kind {
        ChannelKind::Email => Some(mail(&given, &target)?),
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

/// Converts a channel to its API form, with `***` in place of its secrets.
pub fn show(channel: &Channel) -> ChannelDefinition {
    with_secrets(channel, |_| HIDDEN.to_owned())
}

/// Converts a channel to its API form including its secrets, which must already be decrypted.
pub fn reveal(channel: &Channel) -> ChannelDefinition {
    with_secrets(channel, |secret| secret.0.clone())
}

/// Converts a channel to its API form, passing its URL and its secret or password through `show_secret`.
fn with_secrets(channel: &Channel, show_secret: impl Fn(&Secret) -> String) -> ChannelDefinition {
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
            starttls: (mail.security == Security::Plain).then_some(false),
            ..base
        },
    }
}

fn nothing_to_keep(field: &str, same: &str) -> Invalid {
    malformed(format!(
        "`{field}` is \"{HIDDEN}\", but no channel with {same} has a value to keep: send the value itself"
    ))
}

/// Rejects a field that this kind of channel does not use, such as `password` for a webhook.
fn refuse_fields_of_other_kinds(given: &ChannelDefinition) -> Result<(), Invalid> {
    use ChannelKind::{Dingtalk, Email, Feishu, Webhook};
    let fields: [(&str, bool, &[ChannelKind]); 7] = [
        ("secret", given.secret.is_some(), &[Dingtalk, Feishu]),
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
            let kinds = kinds.join(" and ");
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

fn credential(field: &str, text: &str) -> Result<String, Invalid> {
    if !(1..=CHANNEL_SECRET_BYTES_MAX).contains(&text.len()) || text.contains(char::is_control) {
        let expected = format_args!("1 to {CHANNEL_SECRET_BYTES_MAX} bytes long, without control characters");
        return Err(must_be(field, expected));
    }
    Ok(text.to_owned())
}

/// Validates the settings of an email channel whose server is `target`.
fn mail(given: &ChannelDefinition, target: &str) -> Result<Mail, Invalid> {
    // A target that does not begin with `smtp://` is `smtps://`, which uses TLS from the start.
    let security = match (target.strip_prefix("smtp://"), given.starttls) {
        (None, None) => Security::Implicit,
        (None, Some(_)) => {
            return Err(malformed(
                "`starttls` is only for smtp://: smtps:// is always encrypted",
            ));
        }
        (Some(_), None | Some(true)) => Security::StartTls,
        (Some(server), Some(false)) if given.password.is_some() && !is_loopback(server) => {
            return Err(malformed(
                "`password` would be sent unencrypted: remove `starttls`, or use a server that needs no login",
            ));
        }
        (Some(_), Some(false)) => Security::Plain,
    };

    if given.username.is_some() != given.password.is_some() {
        return Err(malformed("`username` and `password` must be given together"));
    }
    if !(1..=MAIL_RECIPIENTS_MAX).contains(&given.to.len()) {
        return Err(must_be(
            "to",
            format_args!("a list of 1 to {MAIL_RECIPIENTS_MAX} addresses"),
        ));
    }

    let from = address("from", given.from.as_deref().unwrap_or_default())?;
    let mut to = Vec::new();
    for (index, recipient) in given.to.iter().enumerate() {
        to.push(address(&format!("to[{index}]"), recipient)?);
    }
    let username = match &given.username {
        Some(name) => Some(credential("username", name)?),
        None => None,
    };

    Ok(Mail {
        from,
        to,
        username,
        security,
    })
}

fn is_loopback(host_and_port: &str) -> bool {
    match host_and_port.rsplit_once(':').map(|(host, _)| Host::parse(host)) {
        Some(Ok(Host::Domain(name))) => name == "localhost",
        Some(Ok(Host::Ipv4(address))) => address.is_loopback(),
        Some(Ok(Host::Ipv6(address))) => address.is_loopback(),
        _ => false,
    }
}

/// Accepts the addresses that every server takes: a dot-atom and a host name (RFC 5321), in ASCII.
fn address(field: &str, text: &str) -> Result<String, Invalid> {
    let is_atom = |atom: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c);
        !atom.is_empty() && atom.chars().all(is_allowed)
    };
    let is_label = |label: &str| {
        let has_valid_ends = !label.starts_with('-') && !label.ends_with('-');
        (1..64).contains(&label.len()) && has_valid_ends && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };

    let is_valid = text.split_once('@').is_some_and(|(local, domain)| {
        local.len() <= LOCAL_PART_BYTES_MAX && local.split('.').all(is_atom) && domain.split('.').all(is_label)
    });
    if !is_valid || text.len() > ADDRESS_BYTES_MAX {
        return Err(must_be(
            field,
            "an email address such as ops@example.com, without a display name",
        ));
    }
    Ok(text.to_owned())
}
