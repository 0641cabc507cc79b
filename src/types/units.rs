//! Parses sizes and durations for flags and settings, where a bare number has a fixed unit. Error messages are worded
//! to follow the field's name.

use crate::instant::read_duration;
use crate::text::plain;

/// Reads a number of bytes, or a size such as `2GiB` or `1.5 GB`. `kB`, `MB`, `GB` and `TB` are powers of 1,000, and all other units
/// (`GiB`, `Gi`, `G`) are powers of 1,024.
pub fn read_bytes(text: &str) -> Result<u64, &'static str> {
    let text = plain(text).trim().to_ascii_lowercase();
    let unit_start = text.find(char::is_alphabetic).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);

    in_bytes(number.trim_end(), unit).ok_or("must be a number of bytes, or a size such as 512MiB or 2GB")
}

/// Multiplies a decimal `number` by a lower-case `unit` such as `gib`. `None` if either is invalid, or on overflow.
fn in_bytes(number: &str, unit: &str) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));

    // A plain number of bytes cannot have a fraction.
    let is_whole_bytes = matches!(unit, "" | "b") && fraction.is_empty();
    let bytes_per_unit = if is_whole_bytes { 1 } else { prefixed_unit_bytes(unit)? };

    // Calculate with integers, so that the result is exact: 1.5 is 15 / 10.
    let numerator: u64 = format!("{whole}{fraction}").parse().ok()?;
    let denominator = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    u64::try_from(u128::from(numerator) * bytes_per_unit / denominator).ok()
}

/// Returns the size of a lower-case unit with a prefix. For example, `kb` is 1,000, and `k`, `ki` and `kib` are 1,024.
fn prefixed_unit_bytes(unit: &str) -> Option<u128> {
    let (prefix, suffix) = unit.split_at_checked(1)?;
    let power = match prefix {
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        _ => return None,
    };

    match suffix {
        "b" => Some(1_000_u128.pow(power)),
        "" | "i" | "ib" => Some(1_024_u128.pow(power)),
        _ => None,
    }
}

/// Reads a number of milliseconds, or a duration such as `10s`.
pub fn read_millis(text: &str) -> Result<u64, &'static str> {
    text.parse().or_else(|_| read_duration(text))
}

/// Reads a number of seconds, or a duration such as `7d`.
pub fn read_secs(text: &str) -> Result<u64, &'static str> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }

    let ms = read_duration(text)?;
    if !ms.is_multiple_of(1_000) {
        return Err("must be whole seconds");
    }
    Ok(ms / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_and_binary_units() {
        for (text, bytes) in [
            ("2048", 2_048),
            ("2GiB", 2 << 30),
            ("2g", 2 << 30),
            ("1.5 Mi", 3 << 19),
            ("2 MB", 2_000_000),
        ] {
            assert_eq!(read_bytes(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn unclear_and_oversized_sizes_are_refused() {
        for text in ["", "GiB", "1.5", "1,5GB", "-1k", "2 Gbit", "1e9", "2兆", "99999999TiB"] {
            assert!(read_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_bare_number_has_the_unit_of_its_setting() {
        assert_eq!(["90", "90s"].map(read_millis), [Ok(90), Ok(90_000)]);
        assert_eq!(
            ["90", "2m", "1500ms"].map(read_secs),
            [Ok(90), Ok(120), Err("must be whole seconds")]
        );
    }
}
