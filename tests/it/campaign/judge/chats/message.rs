//! Reads a chat message as a person would. Also reads the wording of 0.5.0, and gives it the benefit of the doubt.

use jiff::SignedDuration;

use super::script::{Target, ticks};

/// What a message says about the work at one target, from the mildest to the most alarming.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    NotFollowed,
    Over,
    Unconfirmed,
    Stuck,
    Failing,
    Unstable,
}

const STATUSES: [(&str, Status); 11] = [
    ("new:", Status::Failing),
    ("worse", Status::Failing),
    ("failing for", Status::Failing),
    ("open for", Status::Failing),
    ("unstable", Status::Unstable),
    ("stuck for", Status::Stuck),
    ("not confirmed", Status::Unconfirmed),
    ("probably over", Status::Unconfirmed),
    ("happened", Status::Over),
    ("resolved", Status::Over),
    ("no longer followed", Status::NotFollowed),
];

pub struct Entry {
    pub status: Status,
    /// `None` if the entry is not about work, for example about a failing channel.
    pub target: Option<Target>,
    pub namespace: String,
    pub line: String,
}

pub struct Message {
    pub title: String,
    /// How many ticks ago the message was written, by its own account.
    pub age: usize,
    pub is_all_clear: bool,
    pub entries: Vec<Entry>,
}

impl Message {
    /// `hosts` has the `host:port` of each target.
    pub fn read(text: &str, own_namespace: &str, hosts: &[String]) -> Self {
        let (title, rest) = text.split_once("\n\n").unwrap_or((text, ""));
        let age = title.split_once("(as of ").map_or(0, |(_, age)| {
            let age: SignedDuration = age.trim_end_matches(" ago)").parse().expect(title);
            ticks(usize::try_from(age.as_mins() + 4).expect("it is positive"))
        });

        let mut entries = Vec::new();
        for paragraph in rest.split("\n\n") {
            if paragraph.starts_with("Open: ") || paragraph.starts_with("No incident") {
                break;
            }
            // A shortened message has a line for each incident.
            let is_list = !paragraph.starts_with(char::is_uppercase)
                || status_of(paragraph).is_none()
                || paragraph.lines().skip(1).any(|line| status_of(line).is_some());
            let parts = if is_list {
                paragraph.lines().collect()
            } else {
                vec![paragraph]
            };
            entries.extend(parts.into_iter().map(|part| Entry::read(part, own_namespace, hosts)));
        }

        Self {
            title: title.to_owned(),
            age,
            is_all_clear: title.starts_with("xcron: all clear") || rest.contains("No incident is open."),
            entries,
        }
    }
}

fn status_of(text: &str) -> Option<Status> {
    let text = text.to_lowercase();
    let known = STATUSES.iter().find(|(start, _)| text.starts_with(start));
    known.map(|(_, status)| *status)
}

impl Entry {
    fn read(text: &str, own_namespace: &str, hosts: &[String]) -> Self {
        let is_about = |target: &Target| {
            let id_prefix = if *target == Target::Shop { "once-" } else { "job-" };
            text.contains(&hosts[*target as usize]) || text.contains(id_prefix)
        };
        let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '-');
        // The quote of an undelivered message tells what has happened, but not how things stand now.
        let status = if text.contains("| Not delivered: ") {
            Status::NotFollowed
        } else {
            status_of(text).unwrap_or(Status::Failing)
        };
        Self {
            status,
            target: Target::ALL.into_iter().find(is_about),
            namespace: words
                .find(|word| word.starts_with("team-"))
                .unwrap_or(own_namespace)
                .to_owned(),
            line: text.lines().next().unwrap_or_default().to_owned(),
        }
    }
}
