//! Prints the settings as a TOML file.

use std::fmt::Write;

use crate::config::load::{flag, variable};
use crate::config::values::values;
use crate::config::{Loaded, Source};

/// The settings as TOML. A comment names the source of each value.
pub fn show(loaded: &Loaded) -> String {
    let mut text = String::new();
    let mut table = "";
    let values = values(&loaded.config);
    for (key, value) in &values {
        let (of, name) = key.rsplit_once('.').unwrap_or(("", key));
        if of != table {
            writeln!(text, "\n[{of}]").expect("a String takes any text");
            table = of;
        }
        let from = match loaded.sources.get(key) {
            Some(Source::Flag) => flag(key),
            Some(Source::Environment) => variable(key),
            Some(Source::File) => "file".to_owned(),
            Some(Source::Default) | None => "default".to_owned(),
        };
        writeln!(text, "{name} = {value} # {from}").expect("a String takes any text");
    }
    text
}
