//! `xcron profile`: names for clusters, so that `--api` need not be typed. Needs no node.
//!
//! The names are in the user's configuration directory, in a file that only the user can read. `online.rs` reads them.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::exit::{CliError, Exit, usage};
use crate::output::Format;
use crate::print_status;
use xcron_types::text_file::{self, Comments};

const EXAMPLES: &str = "\
Examples:
  xcron profile add production http://10.0.0.1:8000
  xcron profile add secured https://10.0.0.1:8000 --token-file token --ca-file ca.pem
  xcron profile use production       use this cluster by default
  xcron task list --profile test     use another cluster for one command

--api and XCRON_API override the current profile.";

/// Arguments of `xcron profile`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    format: Format,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add a profile, or replace the one with this name
    Add {
        name: String,
        #[arg(value_name = "URL")]
        api: String,
        /// File with the API token; the token is stored in the profile
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
        /// PEM file of additional certificates to trust
        #[arg(long, value_name = "FILE")]
        ca_file: Option<PathBuf>,
    },
    /// Set the current profile; without a name, use the local node again
    Use { name: Option<String> },
    /// List the profiles; a star marks the current one
    List,
    /// Remove a profile
    Remove { name: String },
}

#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Profiles {
    /// The name in use.
    current: Option<String>,
    profiles: BTreeMap<String, Profile>,
}

/// A cluster, and how it is used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Profile {
    pub(super) api: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ca_file: Option<PathBuf>,
}

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let mut profiles = Profiles::read()?;
    profiles.apply(args.command, args.format)?;
    Ok(ExitCode::SUCCESS)
}

/// The file of the profiles. `None` if the user has no directory for it.
fn path() -> Option<PathBuf> {
    let directory = |name| {
        std::env::var_os(name)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    };
    let configuration = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
    Some(configuration?.join("xcron").join("profiles.json"))
}

impl Profiles {
    pub(super) fn read() -> anyhow::Result<Self> {
        let Some(path) = path() else {
            return Ok(Self::default());
        };
        match text_file::read(&path, Comments::None) {
            Ok(text) => {
                serde_json::from_str(&text).with_context(|| format!("{} is damaged: fix or delete it", path.display()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Replaces the file as a whole. A temporary file is readable by its owner alone.
    fn write(&self) -> anyhow::Result<()> {
        let path = path().ok_or_else(|| usage("cannot store profiles: neither XDG_CONFIG_HOME nor HOME is set"))?;
        let directory = path.parent().expect("the path ends with a file");
        let written = || -> anyhow::Result<()> {
            std::fs::create_dir_all(directory)?;
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            file.write_all(&serde_json::to_vec_pretty(self)?)?;
            file.persist(&path)?;
            Ok(())
        };
        written().with_context(|| format!("cannot write {}", path.display()))
    }

    /// A current profile that does not exist is an error: the default address may be another cluster.
    pub(super) fn in_use(&self) -> anyhow::Result<Option<Profile>> {
        self.current
            .as_ref()
            .map(|name| self.find(name).context("cannot use the current profile"))
            .transpose()
    }

    pub(super) fn find(&self, name: &str) -> anyhow::Result<Profile> {
        self.profiles.get(name).cloned().ok_or_else(|| unknown(name))
    }

    pub(super) fn with_api(self, api: &str) -> impl Iterator<Item = Profile> {
        self.profiles.into_values().filter(move |profile| profile.api == api)
    }

    /// Adds it under the first free one of `stem`, `stem-2` and so on, as the current one if there is none. Returns the flag that commands need.
    pub(super) fn add_new(mut self, stem: &str, profile: Profile) -> anyhow::Result<String> {
        let mut names = std::iter::once(stem.to_owned()).chain((2..u32::MAX).map(|number| format!("{stem}-{number}")));
        let name = names
            .find(|name| self.profiles.get(name).is_none_or(|known| *known == profile))
            .context("too many profiles")?;
        let previous = self.current.clone();
        // The node that was at this address, or whose files were in this place, is gone.
        self.current.take_if(|current| {
            self.profiles
                .get(current)
                .is_some_and(|old| old.api == profile.api || old.ca_file == profile.ca_file)
        });
        let api = profile.api.clone();
        self.profiles.insert(name.clone(), profile);
        let is_current = *self.current.get_or_insert_with(|| name.clone()) == name;
        self.write()?;

        if !is_current {
            print_status(&format!(
                "saved the profile {name}; 'xcron profile use {name}' makes it the default"
            ));
        } else if previous.as_ref() != Some(&name) {
            let undo = previous.map_or(String::new(), |previous| format!(" {previous}"));
            print_status(&format!(
                "saved the profile {name}: your commands now go to {api}; 'xcron profile use{undo}' undoes that"
            ));
        }

        Ok(if is_current {
            String::new()
        } else {
            format!(" --profile {name}")
        })
    }

    /// Does what the command says, and prints the result.
    fn apply(&mut self, command: Command, format: Format) -> anyhow::Result<()> {
        let (message, result) = match command {
            Command::List if format.is_json() => {
                return self
                    .profiles
                    .keys()
                    .try_for_each(|name| format.if_json(&self.describe(name)));
            }
            Command::List => return Ok(format.text(&self.list())?),
            Command::Add {
                name,
                api,
                token_file,
                ca_file,
            } => {
                check_name(&name)?;
                let api = xcron_client::endpoint_url(&api);
                check_url(&api)?;
                let message = format!("{name} is {api}: 'xcron profile use {name}' makes it the default\n");
                let profile = Profile {
                    api,
                    token: token_file.as_deref().map(read_token).transpose()?,
                    ca_file: ca_file.map(std::path::absolute).transpose()?,
                };
                self.profiles.insert(name.clone(), profile);
                (message, self.describe(&name))
            }
            Command::Use { name: Some(name) } => {
                let api = self.find(&name)?.api;
                self.current = Some(name.clone());
                (format!("commands now use {api}\n"), self.describe(&name))
            }
            Command::Use { name: None } => {
                self.current = None;
                ("no profile is in use\n".to_owned(), json!({ "name": null }))
            }
            Command::Remove { name } => {
                self.profiles.remove(&name).ok_or_else(|| unknown(&name))?;
                self.current.take_if(|current| *current == name);
                (
                    format!("removed profile {name}\n"),
                    json!({ "name": name, "removed": true }),
                )
            }
        };
        self.write()?;
        format.result(&message, &result)
    }

    /// The JSON of a profile, which leaves out its token.
    fn describe(&self, name: &str) -> Value {
        let api = self.profiles.get(name).map(|profile| &profile.api);
        json!({ "name": name, "api": api, "current": self.current.as_deref() == Some(name) })
    }

    fn list(&self) -> String {
        if self.profiles.is_empty() {
            return "no profiles: 'xcron profile add NAME URL' adds one\n".to_owned();
        }
        let longest = self.profiles.keys().map(|name| name.chars().count()).max();
        let width = longest.unwrap_or_default();
        let line = |(name, Profile { api, .. }): (&String, &Profile)| {
            let mark = if self.current.as_ref() == Some(name) { '*' } else { ' ' };
            format!("{mark} {name:<width$}  {api}\n")
        };
        self.profiles.iter().map(line).collect()
    }
}

/// Reads a file that contains nothing but a token.
pub(super) fn read_token(path: &Path) -> anyhow::Result<String> {
    let text = text_file::read(path, Comments::None)
        .with_context(|| format!("cannot read the token in {}", path.display()))?;
    if xcron_runtime::secret::has_public_key(&text) {
        return Err(usage(format!(
            "{} is a PEM or SSH key file, not a token: 'xcron token create' makes one",
            path.display()
        )));
    }
    Ok(text.trim().to_owned())
}

fn check_name(name: &str) -> anyhow::Result<()> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    if name.is_empty() || name.starts_with('-') || !name.bytes().all(is_plain) {
        return Err(usage(format!(
            "{name:?} is not a valid profile name: use letters, digits and . _ -"
        )));
    }
    Ok(())
}

fn check_url(api: &str) -> anyhow::Result<()> {
    let is_api = url::Url::parse(api)
        .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host() && url.path() == "/");
    if !is_api {
        return Err(usage(format!(
            "{api:?} is not the URL of a node's API, such as http://10.0.0.1:8000"
        )));
    }
    Ok(())
}

fn unknown(name: &str) -> anyhow::Error {
    CliError::new(Exit::NotFound, format!("there is no profile {name:?}"))
        .next("'xcron profile list' lists the profiles")
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_checked() {
        for name in ["production", "eu-1.b"] {
            check_name(name).expect(name);
        }
        for name in ["", "-x", "a b", "a/b"] {
            check_name(name).expect_err(name);
        }
        for url in ["http://10.0.0.1:8000", "http://[::1]:8000", "https://h"] {
            check_url(url).expect(url);
        }
        for url in ["http://", "ftp://h", "http://h/v1", "http://a b"] {
            check_url(url).expect_err(url);
        }
    }

    #[test]
    fn a_current_profile_that_does_not_exist_is_an_error() {
        let profiles = Profiles {
            current: Some("gone".to_owned()),
            ..Profiles::default()
        };
        assert!(profiles.in_use().is_err());
    }
}
