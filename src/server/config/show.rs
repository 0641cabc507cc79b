//! Prints the settings as a TOML file.

use std::fmt::Write;

use crate::config::load::{flag, variable};
use crate::config::values::values;
use crate::config::{Loaded, Source};

/// The effective settings as TOML, with the sizes that follow from the memory budget. A comment names the source of each value.
pub fn show(loaded: &Loaded) -> String {
    let mut text = String::new();
    let mut table = "";
    let mut effective = loaded.config.clone();
    effective.divide_memory(|key| loaded.sources.get(key) == Some(&Source::Default));
    effective.store.memtable_bytes = effective.store.memory().memtable_bytes;
    let (values, given) = (values(&effective), values(&loaded.config));
    for ((key, value), (_, given)) in values.iter().zip(&given) {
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
        let from = if value == given {
            from
        } else {
            format!("computed; {from}: {given}")
        };
        // Stated in a file, even the default of a `retry` setting would replace the default retries.
        let comment = if of == "retry" && !effective.retry.is_stated {
            "# "
        } else {
            ""
        };
        writeln!(text, "{comment}{name} = {value} # {from}").expect("a String takes any text");
    }
    text
}
