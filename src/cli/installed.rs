//! Finds the settings that the package or `xcron setup` has installed on this machine.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;

use xcron_server::config::load_file;
use xcron_types::text_file::{self, Comments};

pub(super) const DIRECTORY: &str = "/etc/xcron";
pub(super) const SETTINGS: &str = "node.toml";
/// The characters that need a backslash inside a double-quoted value of an environment file. The backslash comes first,
/// so that the backslashes added for the other characters are not escaped again.
const SPECIAL: [char; 4] = ['\\', '"', '$', '`'];

/// The path of the configuration file that `xcron.service` reads. `None` if none is installed.
pub(super) fn settings_file(directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    let named = read_variables(&directory.join("node.env"))?.remove("XCRON_CONFIG");
    let packaged = Some(directory.join("xcron.toml")).filter(|path| path.exists());
    Ok(named.map(PathBuf::from).or(packaged))
}

/// Finds the cluster secret file of a node installed on this machine, by reading the `node.toml` in the same directory
/// as `ca_file`. `None` if that file cannot be loaded, or if `api` is not that node's URL.
pub(super) fn secret_file(api: &str, ca_file: &Path) -> Option<PathBuf> {
    let config = load_file(&ca_file.with_file_name(SETTINGS)).ok()?;
    (api == format!("https://{}", with_port(&config.host(), config.listen.port()))).then_some(config.secret_file)
}

pub(super) fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Formats variables so that both systemd and a shell read them.
pub(super) fn variables<'a>(all: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut text = String::new();
    for (name, value) in all {
        let mut escaped = value.to_owned();
        for special in SPECIAL {
            escaped = escaped.replace(special, &format!("\\{special}"));
        }
        text.extend([name, "=\"", &escaped, "\"\n"]);
    }
    text
}

/// Reads a file with one `NAME=value` on each line. A file that does not exist has no variables.
pub(super) fn read_variables(path: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    // `Comments::Lines` tolerates invalid UTF-8 in comment lines. It leaves those lines in the text.
    let text = match text_file::read(path, Comments::Lines) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text.with_context(|| format!("cannot read {}", path.display()))?,
    };

    let mut variables = BTreeMap::new();
    for (line, number) in text.lines().map(str::trim).zip(1_u32..) {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }

        let (name, value) =
            parse_variable(line).with_context(|| format!("{}: line {number} is not NAME=value", path.display()))?;
        variables.insert(name, value);
    }
    Ok(variables)
}

/// Parses `NAME=value`, where the value may be quoted as in a shell. `None` if the line is malformed.
fn parse_variable(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    let value = value.trim();

    let unquoted = if let Some(rest) = value.strip_prefix('\'') {
        rest.strip_suffix('\'')?.to_owned()
    } else if let Some(rest) = value.strip_prefix('"') {
        unescape(rest.strip_suffix('"')?)
    } else {
        unescape(value)
    };
    Some((name.trim().to_owned(), unquoted))
}

/// Removes the backslash before each [`SPECIAL`] character.
fn unescape(value: &str) -> String {
    let mut plain = String::new();
    let mut rest = value.chars().peekable();
    while let Some(character) = rest.next() {
        if character == '\\'
            && let Some(special) = rest.next_if(|next| SPECIAL.contains(next))
        {
            plain.push(special);
        } else {
            plain.push(character);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_read_as_they_were_written() {
        for value in ["", "a=b", r#"a $ecret "key" \$ `x` \n 'y' \"#] {
            assert_eq!(
                parse_variable(&variables([("A", value)])),
                Some(("A".to_owned(), value.to_owned()))
            );
        }
    }

    #[test]
    fn the_settings_of_setup_win_over_those_of_the_package() {
        let directory = tempfile::tempdir().expect("writable");
        let found = || settings_file(directory.path()).expect("readable");
        assert_eq!(found(), None);
        std::fs::write(directory.path().join("xcron.toml"), "").expect("writable");
        assert_eq!(found(), Some(directory.path().join("xcron.toml")));
        std::fs::write(
            directory.path().join("node.env"),
            "\u{feff}# ours\r\nXCRON_CONFIG='/a b'\r\n",
        )
        .expect("writable");
        assert_eq!(found(), Some("/a b".into()));
    }
}
