//! Chooses the format of `/metrics` by the header `Accept` (RFC 9110, 12.5.1).

use hyper::HeaderMap;
use hyper::header::ACCEPT;

use xcron_runtime::metrics::PageFormat;

/// A client's preference for a format: the `q` weight, and then how specific the matching media range is.
#[derive(Default, PartialEq, PartialOrd)]
struct Preference {
    weight: f32,
    specificity: Specificity,
}

/// How exactly a media range names a format, from least to most specific.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
enum Specificity {
    #[default]
    NoMatch,
    /// `*/*`
    AnyType,
    /// For example, `text/*`.
    AnySubtype,
    /// For example, `text/plain`.
    Subtype,
    /// For example, `text/plain;version=0.0.4`.
    Version,
}

/// Chooses `OpenMetrics`, unless the client prefers the Prometheus text format. A client that accepts neither also gets
/// `OpenMetrics` instead of a 406, because scripts often send arbitrary `Accept` headers.
pub(super) fn format(headers: &HeaderMap) -> PageFormat {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let ranges: Vec<_> = values.flat_map(|value| split(value, ',')).collect();

    // Accept version 0.0.1 too, which is what Prometheus called `OpenMetrics` before 1.0.0.
    let open_metrics = preference(&ranges, "application", "openmetrics-text", &["1.0.0", "0.0.1"]);
    let plain = preference(&ranges, "text", "plain", &["0.0.4"]);

    if plain.weight > 0.0 && plain > open_metrics {
        PageFormat::Prometheus
    } else {
        PageFormat::OpenMetrics
    }
}

/// Returns the client's preference for a media type, taken from the most specific matching range. The weight is 0 if
/// none matches.
fn preference(ranges: &[&str], kind: &str, subtype: &str, versions: &[&str]) -> Preference {
    ranges
        .iter()
        .filter_map(|range| match_range(range, kind, subtype, versions))
        .max_by(|a, b| a.specificity.cmp(&b.specificity).then(a.weight.total_cmp(&b.weight)))
        .unwrap_or_default()
}

/// Matches one media range of `Accept`, such as `text/*;q=0.5`, against the media type `kind/subtype` in any of
/// `versions`. Returns the client's preference for that type, or `None` if the range is malformed or does not match.
fn match_range(range: &str, kind: &str, subtype: &str, versions: &[&str]) -> Option<Preference> {
    let range = range.to_ascii_lowercase();
    let mut parts = split(&range, ';');

    let mut specificity = match parts.next()?.split_once('/')? {
        ("*", "*") => Specificity::AnyType,
        media_type if media_type == (kind, "*") => Specificity::AnySubtype,
        media_type if media_type == (kind, subtype) => Specificity::Subtype,
        _ => return None,
    };

    let mut weight = 1.0;
    for (name, value) in parts.filter_map(|parameter| parameter.split_once('=')) {
        match (name.trim(), value.trim().trim_matches('"')) {
            ("q", value) => weight = value.parse().ok().filter(|weight| (0.0..=1.0).contains(weight))?,
            ("version", version) if versions.contains(&version) => specificity = Specificity::Version,
            ("version", _) => return None,
            _ => {}
        }
    }

    Some(Preference { weight, specificity })
}

/// Splits at each separator outside of quotes.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let mut is_escaped = false;

    let parts = text.split(move |letter| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = is_quoted && letter == '\\' && !is_escaped;
        letter == separator && !is_quoted
    });
    parts.map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(values: &[&str]) -> PageFormat {
        format(
            &values
                .iter()
                .map(|value| (ACCEPT, value.parse().expect("a value")))
                .collect(),
        )
    }

    #[test]
    fn openmetrics_is_the_default() {
        assert_eq!(chosen(&[]), PageFormat::OpenMetrics);
        for accept in [
            "",
            "*/*",
            "application/json",
            "text/html,application/xhtml+xml,*/*;q=0.8",
            "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            "application/openmetrics-text; version=0.0.1,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            "text/plain, application/openmetrics-text",
            "text/plain;q=0",
            "text/plain;q=0.5, */*",
            "text/plain;version=1.0.0",
            "text/plain, text/plain;version=0.0.4;q=0",
            "text/plain;q=2, text/plain;q=nan, text, ;, /",
            r#"text/html;title="a\",text/plain,b""#,
        ] {
            assert_eq!(chosen(&[accept]), PageFormat::OpenMetrics, "{accept}");
        }
    }

    #[test]
    fn the_older_format_is_chosen_if_it_is_preferred() {
        assert_eq!(chosen(&["application/json", "text/plain"]), PageFormat::Prometheus);
        for accept in [
            "text/plain",
            "text/*",
            "TEXT/Plain; Version=\"0.0.4\"; charset=utf-8",
            "text/plain;version=0.0.4;q=1,*/*;q=0.1",
            "text/plain, */*",
            "application/openmetrics-text;q=0.3, text/plain;q=0.31",
            "application/openmetrics-text;q=0, */*",
            "application/openmetrics-text;version=2.0.0, text/plain;q=0.1",
            "application/vnd.google.protobuf;encoding=delimited;q=0.7,text/plain;version=0.0.4;q=0.3",
        ] {
            assert_eq!(chosen(&[accept]), PageFormat::Prometheus, "{accept}");
        }
    }
}
