//! Points out what an accepted schedule does that people often mean otherwise.

use crate::schedule::other_meanings;
use crate::task::{Bounds, Schedule};
use xcron_types::language::Language;

/// Every create asks for them, so the usual schedule costs next to nothing.
pub fn notes(schedule: &Schedule, bounds: &Bounds, language: Language) -> Vec<String> {
    let mut notes = Vec::new();
    for entry in schedule.entries() {
        match (entry, bounds.start_ms) {
            (Schedule::Cron { expression, .. }, _) => {
                notes.extend(other_meanings(expression, bounds.dialect, language));
            }
            (Schedule::Every { anchor_ms: None, .. }, Some(_)) => {
                let note = language.t("The interval counts from the task's creation, not from `start_at`. To begin exactly then, set `anchor` to the same time.");
                notes.push(note.into());
            }
            (Schedule::Every { anchor_ms: Some(_), .. }, None) => {
                let note = language.t(
                    "`anchor` only aligns the runs, which begin at once. To begin at a later time, set `start_at` too.",
                );
                notes.push(note.into());
            }
            _ => {}
        }
    }
    let zone = bounds.timezone.as_deref().or(schedule.timezone());
    if let Some(zone) = zone.filter(|zone| zone.starts_with("Etc/GMT+") && *zone != "Etc/GMT+0") {
        let note =
            language.t("{} is behind UTC: these names have the opposite sign. For a zone ahead of UTC, write {}.");
        notes.push(note.with(zone).with(zone.replace('+', "-")).into());
    }
    if bounds.jitter_ms != 0 && bounds.end_ms.is_some() {
        notes.push(
            language
                .t("A run that `jitter` would delay until `end_at` or later is left out.")
                .into(),
        );
    }
    notes.dedup();
    notes
}
