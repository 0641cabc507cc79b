//! Reads the settings. Flags have priority over the variables `XCRON_*`, those over the TOML file, and that over the
//! defaults.
//!
//! clap reads flags and variables, toml reads the file. This file merges them, and remembers the source of each value.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use crate::config::units::with_parser;
use crate::config::values::values;
use crate::config::watchdog::without_urls;
use crate::config::{Config, InvalidSetting};
use xcron_outbound::target_rules::without_passwords;
use xcron_types::limits::CONFIG_BYTES_MAX;
use xcron_types::text_file::{self, Comments};

const ADVERTISE_KEY: &str = "peer_advertise";
const FILE_ID: &str = "config";
const FILE_ENV: &str = "XCRON_CONFIG";

/// The settings from flags and variables, and the path of the file. A command includes it with `#[command(flatten)]`.
#[derive(Clone, Debug)]
pub struct Flags {
    file: Option<PathBuf>,
    // Only clap knows whether a value came from a flag or from a variable, so all its matches are kept.
    matches: ArgMatches,
}

/// Where a value came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Default,
    File,
    Environment,
    Flag,
}

/// Settings that passed every check, and the source of each.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: Config,
    /// The source of each key, such as `fire.timeout_ms`. All keys are present.
    pub sources: BTreeMap<String, Source>,
    /// The file that was read, if any.
    pub file: Option<PathBuf>,
}

/// Why the settings could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot read {}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    /// The file is too large for a configuration.
    #[error("{} is too large for a configuration file: the limit is {CONFIG_BYTES_MAX} bytes", path.display())]
    TooLarge { path: PathBuf },
    /// The file is not valid TOML, or it has an unknown key or a value of the wrong type.
    #[error("{}: {}{hint}", path.display(), without_urls(&without_passwords(&error.to_string())).trim_end())]
    Parse {
        path: PathBuf,
        /// Its text shows the line with a caret.
        error: Box<toml::de::Error>,
        hint: String,
    },
    /// A flag or a variable has an invalid value. clap's message names it.
    #[error("{0}")]
    Flag(Box<clap::Error>),
    /// A value is outside its bounds.
    #[error("{invalid} ({from})")]
    Invalid {
        invalid: InvalidSetting,
        /// Where the value came from.
        from: String,
    },
}

impl Flags {
    /// Whether the flags and variables name neither a file nor a data directory.
    pub fn names_no_node(&self) -> bool {
        self.file.is_none() && self.matches.value_source("data").is_none()
    }

    /// Has the effect of `--config`.
    pub fn set_file(&mut self, path: PathBuf) {
        self.file = Some(path);
    }

    /// Reads the file, applies variables and flags, and checks the result.
    #[inline]
    pub fn load(mut self) -> Result<Loaded, LoadError> {
        let (mut config, in_file) = match &self.file {
            Some(path) => read_file(path)?,
            None => (Config::default(), toml::Table::new()),
        };
        let sources = self.sources(&in_file);
        if let Some(mut given) = self.matches.get_raw(ADVERTISE_KEY) {
            config.peer_name = peer_name(given.next().and_then(|text| text.to_str()));
        }
        let flag_error = |error| LoadError::Flag(Box::new(error));
        config
            .update_from_arg_matches_mut(&mut self.matches)
            .map_err(flag_error)?;
        config.lower_defaults(&|key| sources.get(key) == Some(&Source::Default));
        config.retry.is_stated = sources
            .iter()
            .any(|(key, source)| key.starts_with("retry.") && *source != Source::Default);
        config.validate().map_err(|invalid| {
            let from = self.describe(&invalid, &sources);
            LoadError::Invalid { invalid, from }
        })?;
        Ok(Loaded {
            config,
            sources,
            file: self.file,
        })
    }

    fn sources(&self, in_file: &toml::Table) -> BTreeMap<String, Source> {
        let source = |key: &str| match self.matches.value_source(key) {
            Some(ValueSource::CommandLine) => Source::Flag,
            Some(ValueSource::EnvVariable) => Source::Environment,
            _ if has(in_file, key) => Source::File,
            _ => Source::Default,
        };
        let keys = values(&Config::default()).into_iter().map(|(key, _)| key);
        keys.map(|key| (key.clone(), source(&key))).collect()
    }

    fn describe(&self, invalid: &InvalidSetting, sources: &BTreeMap<String, Source>) -> String {
        match (sources.get(invalid.key()), &self.file) {
            (Some(Source::File), Some(path)) => format!("in {}", path.display()),
            (Some(Source::Environment), _) => format!("in the variable {}", variable(invalid.key())),
            (Some(Source::Flag), _) => format!("given as {}", flag(invalid.key())),
            _ => "by default".to_owned(),
        }
    }

    /// Variables in `names` that look like settings but are none. They are probably misspelt, so they deserve a warning.
    pub fn unknown_variables(names: impl IntoIterator<Item = String>) -> Vec<String> {
        let command = Self::augment_args(Command::new("xcron"));
        let known: BTreeSet<&str> = command
            .get_arguments()
            .filter_map(|arg| arg.get_env().and_then(|name| name.to_str()))
            .collect();
        names
            .into_iter()
            .filter(|name| name.starts_with("XCRON_") && !known.contains(name.as_str()))
            .collect()
    }
}

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        let file = Arg::new(FILE_ID)
            .long(FILE_ID)
            .env(FILE_ENV)
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help("TOML configuration file; flags and environment variables take precedence");
        let defaults: BTreeMap<String, String> = values(&Config::default()).into_iter().collect();
        let of_its_key = |arg: Arg| match defaults.get_key_value(arg.get_id().as_str()) {
            Some((key, default)) => {
                let help = arg.get_help().map_or_default(ToString::to_string);
                // clap needs static names. A command is built only once or twice, so the leak is small.
                with_parser(arg)
                    .long(flag(key).leak().trim_start_matches("--"))
                    .env(&*variable(key).leak())
                    .help(format!("{help} [default: {}]", default.trim_matches('"')))
            }
            None => arg,
        };
        let command = command.arg(file).next_help_heading("Settings");
        Config::augment_args(command)
            .mut_args(of_its_key)
            .next_help_heading(None)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            file: matches.get_one(FILE_ID).cloned(),
            matches: matches.clone(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Checks a file without flags and variables.
#[inline]
pub fn check_file(path: &Path) -> Result<(), LoadError> {
    load_file(path).map(drop)
}

/// Reads and checks a file without flags and variables.
#[inline]
pub fn load_file(path: &Path) -> Result<Config, LoadError> {
    let (mut config, in_file) = read_file(path)?;
    config.lower_defaults(&|key| !has(&in_file, key));
    let from = format!("in {}", path.display());
    config
        .validate()
        .map_err(|invalid| LoadError::Invalid { invalid, from })?;
    Ok(config)
}

#[inline]
fn read_file(path: &Path) -> Result<(Config, toml::Table), LoadError> {
    let read_error = |error| LoadError::Read {
        path: path.to_owned(),
        error,
    };
    let mut bytes = Vec::new();
    let limit = CONFIG_BYTES_MAX as u64 + 1;
    File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut bytes))
        .map_err(read_error)?;
    if bytes.len() > CONFIG_BYTES_MAX {
        return Err(LoadError::TooLarge { path: path.to_owned() });
    }
    let text = text_file::decode(&bytes, Comments::Trailing).map_err(|error| read_error(error.into()))?;
    let parse_error = |error: toml::de::Error| LoadError::Parse {
        path: path.to_owned(),
        hint: (error
            .span()
            .and_then(|span| text_file::special_space_hint_at(&text, span.start)))
        .unwrap_or_default(),
        error: Box::new(error),
    };
    let table: toml::Table = toml::from_str(&text).map_err(parse_error)?;
    let mut config: Config = toml::from_str(&text).map_err(parse_error)?;
    config.peer_name = peer_name(table.get(ADVERTISE_KEY).and_then(toml::Value::as_str));
    Ok((config, table))
}

fn peer_name(advertised: Option<&str>) -> Option<String> {
    advertised
        .filter(|text| text.parse::<crate::config::OptionalAddress>().is_err())
        .map(str::to_owned)
}

fn has(table: &toml::Table, key: &str) -> bool {
    match key.split_once('.') {
        Some((table_name, rest)) => table
            .get(table_name)
            .and_then(|v| v.as_table())
            .is_some_and(|t| has(t, rest)),
        None => table.contains_key(key),
    }
}

pub(super) fn variable(key: &str) -> String {
    format!("XCRON_{}", key.replace('.', "_").to_uppercase())
}

pub(super) fn flag(key: &str) -> String {
    format!("--{}", key.replace(['.', '_'], "-"))
}
