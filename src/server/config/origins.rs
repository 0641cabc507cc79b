//! The type of the setting `public_url`.

use std::fmt;
use std::str::FromStr;

use xcron_core::target::bare_target;
use xcron_types::as_text;
use xcron_types::limits::REPORT_ORIGINS_MAX;

/// Origins of the API, such as `https://xcron.example.com`, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublicOrigins(pub Vec<String>);

/// The error from parsing a list of origins.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotOrigins {
    #[error(
        "{0:?} is not an origin: use a scheme, a host and an optional port, without a path, such as https://xcron.example.com"
    )]
    Invalid(String),
    #[error("there must be at most {REPORT_ORIGINS_MAX} origins")]
    TooMany,
}

impl FromStr for PublicOrigins {
    type Err = NotOrigins;

    fn from_str(text: &str) -> Result<Self, NotOrigins> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let origin = |part: &str| bare_target(part).ok_or_else(|| NotOrigins::Invalid(part.to_owned()));
        let origins: Vec<_> = parts.map(origin).collect::<Result<_, _>>()?;

        if origins.len() > REPORT_ORIGINS_MAX {
            return Err(NotOrigins::TooMany);
        }
        Ok(Self(origins))
    }
}

impl fmt::Display for PublicOrigins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

as_text!(PublicOrigins);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_normalized_and_have_no_path() {
        let origins: PublicOrigins = "HTTPS://A.example:443/, http://[::1]:8000,"
            .parse()
            .expect("two origins");
        assert_eq!(origins.to_string(), "https://a.example,http://[::1]:8000");
        for wrong in [
            "a.example",
            "https://a.example/xcron",
            "ftp://a.example",
            "http://user@a.example",
        ] {
            assert_eq!(
                wrong.parse::<PublicOrigins>(),
                Err(NotOrigins::Invalid(wrong.to_owned()))
            );
        }
        let many = "http://a,".repeat(REPORT_ORIGINS_MAX + 1);
        assert_eq!(many.parse::<PublicOrigins>(), Err(NotOrigins::TooMany));
    }
}
