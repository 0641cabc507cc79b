//! Resources: a namespace's named objects other than tasks, namely calendars, flows, channels and alert rules.
//! Ownership and the commands `apply`, `export` and `import` work alike for every kind in [`RESOURCES`].

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::directory::{Directory, Edit};
use crate::features::alerts::channel::Channel;
use crate::features::alerts::rule::Rule;
use crate::flow::{FlowLimits, Pace, Rate, parts_of};
use crate::form;
use xcron_schedule::Calendar;
use xcron_types::alerts::{AlertDefinition, ChannelDefinition};
use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::{self, Invalid, RawJson, must_be};

/// A resource as the directory stores it, under its namespace and name (`flow.rs::flow_key`).
pub trait Resource: Serialize + Sized + 'static {
    /// The singular name of this kind, such as `calendar`. Its plural names the API routes and the list in a manifest
    /// file.
    const WORD: &'static str;
    /// The name of this kind in messages to users.
    const NOUN: &'static str = Self::WORD;

    /// The resource's API form: the body of the `PUT` that creates it.
    type Definition: Serialize + DeserializeOwned;

    fn table(directory: &Directory) -> &BTreeMap<String, Self>;

    /// Validates a definition, and converts it to the stored form.
    fn read(given: Self::Definition, now_ms: u64) -> Result<Self, Invalid>;

    /// Converts the resource to its API form, with defaults filled in and secrets hidden.
    fn show(&self) -> Self::Definition;

    /// Like [`Self::show`], but includes the secrets.
    fn reveal(&self) -> Self::Definition {
        self.show()
    }

    fn put(self, key: String, now_ms: u64) -> Edit;

    fn remove(key: String) -> Edit;
}

/// All kinds of resources, in the order in which they must be written: each kind may refer to earlier ones.
pub const RESOURCES: &[ResourceKind] = &[
    ResourceKind::of::<Calendar>(),
    ResourceKind::of::<FlowLimits>(),
    ResourceKind::of::<Channel>(),
    ResourceKind::of::<Rule>(),
];

/// A [`Resource`] for code that handles all kinds alike. Definitions are JSON.
#[derive(Debug)]
#[non_exhaustive]
pub struct ResourceKind {
    pub word: &'static str,
    pub noun: &'static str,
    /// Parses a definition as strictly as a node does.
    pub parse: fn(&[u8]) -> Result<RawJson, Invalid>,
    /// Extracts the definition from an API response, ignoring other fields.
    pub extract: fn(&str) -> serde_json::Result<RawJson>,
    /// Rewrites a definition as a node would return it, with defaults filled in and secrets hidden.
    pub normalize: fn(&str) -> Result<RawJson, Invalid>,
    /// Builds the directory edit that stores a definition under a key.
    pub put: fn(String, &str) -> Result<Edit, Invalid>,
    /// Lists the key and definition of every resource of this kind, including secrets.
    pub(crate) export: fn(&Directory) -> Vec<(&String, RawJson)>,
}

impl ResourceKind {
    /// Builds the table of functions through which callers handle resources of type `R` as JSON, without knowing `R`.
    const fn of<R: Resource>() -> Self {
        Self {
            // The kind's name in API routes and files, such as `calendar`.
            word: R::WORD,
            // The kind's name in messages to users.
            noun: R::NOUN,
            parse: parse_definition_strictly::<R>,
            extract: extract_definition_from_response::<R>,
            normalize: fill_in_defaults_and_hide_secrets::<R>,
            put: edit_that_stores::<R>,
            export: list_definitions_with_secrets::<R>,
        }
    }
}

/// Parses a JSON definition as strictly as a node does, and encodes it again.
fn parse_definition_strictly<R: Resource>(bytes: &[u8]) -> Result<RawJson, Invalid> {
    let definition = json::parse::<R::Definition>(bytes)?;
    Ok(to_json(&definition))
}

/// Returns the fields of an API response that belong to the resource's definition, and ignores the others.
fn extract_definition_from_response<R: Resource>(response: &str) -> serde_json::Result<RawJson> {
    let definition = serde_json::from_str::<R::Definition>(response)?;
    Ok(to_json(&definition))
}

/// Rewrites a JSON definition as a node would return it after storing it.
fn fill_in_defaults_and_hide_secrets<R: Resource>(text: &str) -> Result<RawJson, Invalid> {
    let resource = parse_and_validate::<R>(text)?;
    let as_returned_by_api = resource.show();
    Ok(to_json(&as_returned_by_api))
}

/// Builds the edit of the cluster settings that stores the JSON definition `text` under `key`.
fn edit_that_stores<R: Resource>(key: String, text: &str) -> Result<Edit, Invalid> {
    let resource = parse_and_validate::<R>(text)?;
    Ok(resource.put(key, PLACEHOLDER_NOW_MS))
}

/// Lists the key and JSON definition of every resource of type `R`, with its secrets revealed.
fn list_definitions_with_secrets<R: Resource>(directory: &Directory) -> Vec<(&String, RawJson)> {
    R::table(directory)
        .iter()
        .map(|(key, resource)| (key, to_json(&resource.reveal())))
        .collect()
}

/// Stands in for the current time in the functions of [`ResourceKind`], which have no clock.
const PLACEHOLDER_NOW_MS: u64 = 0;

/// Converts a JSON definition to the form in which the resource is stored.
fn parse_and_validate<R: Resource>(text: &str) -> Result<R, Invalid> {
    let definition = json::parse::<R::Definition>(text.as_bytes())?;
    R::read(definition, PLACEHOLDER_NOW_MS)
}

fn to_json(definition: &impl Serialize) -> RawJson {
    RawJson::of(definition).expect("plain structs always encode")
}

impl Edit {
    /// The [`Resource::WORD`] and key of the resource that this edit changes. `None` if it changes no resource.
    pub(super) fn resource(&self) -> Option<(&'static str, &str)> {
        Some(match self.without_owner() {
            Self::PaceFlow(key, _)
            | Self::PauseFlow(key, _)
            | Self::PauseFlowUntil(key, ..)
            | Self::ResumeFlow(key, _) => (FlowLimits::WORD, key),
            Self::PutChannel(key, _) | Self::RemoveChannel(key) => (Channel::WORD, key),
            Self::PutRule(key, _) | Self::RemoveRule(key) => (Rule::WORD, key),
            Self::PutCalendar(key, ..) | Self::RemoveCalendar(key) => (Calendar::WORD, key),
            _ => return None,
        })
    }

    pub(super) fn is_removal(&self) -> bool {
        match self.without_owner() {
            Self::PaceFlow(_, pace) => *pace == Pace::default(),
            edit => matches!(
                edit,
                Self::RemoveChannel(_) | Self::RemoveRule(_) | Self::RemoveCalendar(_)
            ),
        }
    }

    /// The edit without its `WithOwner` wrapper, if it has one.
    pub(super) fn without_owner(&self) -> &Self {
        if let Self::WithOwner(_, edit) = self {
            edit
        } else {
            self
        }
    }
}

impl Directory {
    /// The resources of one kind in a namespace, by name.
    pub fn resources_of<'d, R: Resource>(
        &'d self,
        namespace: &str,
    ) -> impl Iterator<Item = (&'d str, &'d R)> + use<'d, R> {
        // '0' is the character after '/', so this range has exactly the keys that start with `namespace/`.
        let own = R::table(self).range(format!("{namespace}/")..format!("{namespace}0"));
        own.map(|(key, value)| (parts_of(key).1, value))
    }

    pub fn owner(&self, word: &str, key: &str) -> Option<&String> {
        self.owners.get(&(word.to_owned(), key.to_owned()))
    }
}

impl Resource for Calendar {
    const WORD: &'static str = "calendar";
    type Definition = CalendarDefinition;

    fn table(directory: &Directory) -> &BTreeMap<String, Self> {
        &directory.calendars
    }

    fn read(given: Self::Definition, now_ms: u64) -> Result<Self, Invalid> {
        Ok(Self::new(0, now_ms, form::calendar::read(&given)?))
    }

    fn show(&self) -> Self::Definition {
        form::calendar::show(&self.days)
    }

    fn put(self, key: String, now_ms: u64) -> Edit {
        Edit::PutCalendar(key, Box::new(self.days), now_ms)
    }

    fn remove(key: String) -> Edit {
        Edit::RemoveCalendar(key)
    }
}

impl Resource for FlowLimits {
    const WORD: &'static str = "flow";
    type Definition = xcron_types::flows::FlowLimits;

    fn table(directory: &Directory) -> &BTreeMap<String, Self> {
        &directory.flows
    }

    fn read(given: Self::Definition, _: u64) -> Result<Self, Invalid> {
        let rate = given.rate.as_deref().map(str::parse::<Rate>).transpose();
        let pace = Pace {
            rate: rate.map_err(|error| must_be("rate", error))?,
            concurrency: given.concurrency.and_then(|limit| u32::try_from(limit.0).ok()),
        };
        Ok(Self { pace, pause: None })
    }

    fn show(&self) -> Self::Definition {
        Self::Definition {
            rate: self.pace.rate.map(|rate| rate.to_string()),
            concurrency: self.pace.concurrency.map(|limit| u64::from(limit).into()),
        }
    }

    fn put(self, key: String, _: u64) -> Edit {
        Edit::PaceFlow(key, self.pace)
    }

    fn remove(key: String) -> Edit {
        Edit::PaceFlow(key, Pace::default())
    }
}

impl Resource for Channel {
    const WORD: &'static str = "channel";
    type Definition = ChannelDefinition;

    fn table(directory: &Directory) -> &BTreeMap<String, Self> {
        &directory.channels
    }

    fn read(given: Self::Definition, _: u64) -> Result<Self, Invalid> {
        form::channel::read(given, None)
    }

    fn show(&self) -> Self::Definition {
        form::channel::show(self)
    }

    fn reveal(&self) -> Self::Definition {
        form::channel::reveal(self)
    }

    fn put(self, key: String, _: u64) -> Edit {
        Edit::PutChannel(key, Box::new(self))
    }

    fn remove(key: String) -> Edit {
        Edit::RemoveChannel(key)
    }
}

impl Resource for Rule {
    const WORD: &'static str = "alert";
    const NOUN: &'static str = "alert rule";
    type Definition = AlertDefinition;

    fn table(directory: &Directory) -> &BTreeMap<String, Self> {
        &directory.rules
    }

    fn read(given: Self::Definition, now_ms: u64) -> Result<Self, Invalid> {
        form::rule::read_rule(given, now_ms)
    }

    fn show(&self) -> Self::Definition {
        form::rule::show_rule(self)
    }

    fn reveal(&self) -> Self::Definition {
        form::rule::export_rule(self)
    }

    fn put(self, key: String, _: u64) -> Edit {
        Edit::PutRule(key, Box::new(self))
    }

    fn remove(key: String) -> Edit {
        Edit::RemoveRule(key)
    }
}
