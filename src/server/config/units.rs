//! Lets sizes and durations in settings have units, and warns about numbers that seem to be meant in another unit.

use clap::Arg;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::config::Config;
use xcron_types::units::{read_bytes, read_millis, read_secs};

/// The smallest plausible value of the settings whose key ends with `key_suffix`.
struct Threshold {
    key_suffix: &'static str,
    minimum: u64,
    /// The unit of a plain number.
    unit: &'static str,
    /// The unit that was probably meant by a number below the minimum.
    likely_unit: &'static str,
}

impl Threshold {
    const fn bytes(key_suffix: &'static str, minimum: u64) -> Self {
        Self {
            key_suffix,
            minimum,
            unit: "bytes",
            likely_unit: "MiB",
        }
    }

    const fn millis(key_suffix: &'static str, minimum: u64) -> Self {
        Self {
            key_suffix,
            minimum,
            unit: "milliseconds",
            likely_unit: "s",
        }
    }
}

/// Thresholds for the warning about a forgotten unit. The first one that matches a key applies.
const THRESHOLDS: [Threshold; 4] = [
    Threshold::bytes("memory_bytes", 16 << 20),
    Threshold::bytes("_bytes", 64 << 10),
    Threshold::millis("timeout_ms", 100),
    Threshold::millis("keep_alive_ms", 100),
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
            let Some(threshold) = THRESHOLDS.iter().find(|threshold| key.ends_with(threshold.key_suffix)) else {
                continue;
            };

            // Do not warn about a value that is already at its maximum. For example, `header_timeout_ms` cannot exceed
            // `request_timeout_ms`. If both are 5, only `request_timeout_ms` gets the warning.
            let is_capped = value == *number.range.end();
            // A value of 0 is the same in every unit.
            let is_suspiciously_small = value > 0 && value < threshold.minimum;
            if is_suspiciously_small && !is_capped {
                let Threshold { unit, likely_unit, .. } = threshold;
                warnings.push(format!(
                    "{key} is only {value} {unit}; if you mean more, add a unit, as in {value}{likely_unit}"
                ));
            }
        }
        warnings
    }
}
