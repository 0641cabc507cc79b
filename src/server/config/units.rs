//! Lets sizes and durations in settings have units, and warns about numbers that seem to be meant in another unit.

use clap::Arg;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::config::Config;
use xcron_types::units::{read_bytes, read_millis, read_secs};

/// Thresholds for the warning about a forgotten unit. Each entry has the suffix of a setting's key, the smallest
/// plausible value, the setting's unit, and the unit that was probably meant.
const PLAUSIBLE: [(&str, u64, &str, &str); 4] = [
    ("memory_bytes", 16 << 20, "bytes", "MiB"),
    ("_bytes", 64 << 10, "bytes", "MiB"),
    ("timeout_ms", 100, "milliseconds", "s"),
    ("keep_alive_ms", 100, "milliseconds", "s"),
];

/// Lets a flag accept units, by choosing its parser from its value name: `BYTES`, `MS` or `SECS`.
pub(super) fn with_parser(flag: Arg) -> Arg {
    match flag.get_value_names() {
        Some([unit]) if unit == "BYTES" => flag.value_parser(read_bytes),
        Some([unit]) if unit == "MS" => flag.value_parser(read_millis),
        Some([unit]) if unit == "SECS" => flag.value_parser(read_secs),
        _ => flag,
    }
}

pub(super) fn bytes<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    read_bytes(&text(value)?).map_err(Error::custom)
}

pub(super) fn millis<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    read_millis(&text(value)?).map_err(Error::custom)
}

pub(super) fn secs<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    read_secs(&text(value)?).map_err(Error::custom)
}

fn text<'de, D: Deserializer<'de>>(value: D) -> Result<String, D::Error> {
    Ok(match serde_json::Value::deserialize(value)? {
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    })
}

impl Config {
    /// Returns a warning for each setting that is valid, but so small that its unit was probably left out.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for number in self.numbers() {
            let key = number.key;
            let value = number.value;
            let Some((_, minimum, unit, likely_unit)) = PLAUSIBLE.iter().find(|(suffix, ..)| key.ends_with(suffix))
            else {
                continue;
            };

            // If another setting caps this one at a small value, that other setting gets the warning.
            let is_capped = value == *number.range.end();
            if value > 0 && value < *minimum && !is_capped {
                warnings.push(format!(
                    "{key} is only {value} {unit}; if you mean more, add a unit, as in {value}{likely_unit}"
                ));
            }
        }
        warnings
    }
}
