//! Points out what an accepted schedule does that people often mean otherwise.

use crate::task::{Bounds, Definition, Schedule};
use crate::template::has_placeholder;
use xcron_schedule::other_meanings;
use xcron_types::language::Language;

/// Every create asks for them, so the usual schedule costs next to nothing.
pub fn notes(schedule: &Schedule, bounds: &Bounds, language: Language) -> Vec<String> {
    let mut notes = Vec::new();
    for entry in schedule.entries() {
        match (entry, bounds.start_ms) {
            (Schedule::Cron { expression, .. }, start_ms) => {
                if start_ms.is_some()
                    && ["rate(", "@every"]
                        .iter()
                        .any(|form| xcron_types::text::plain(expression).to_ascii_lowercase().contains(form))
                {
                    notes.push(language.t("The interval counts from the task's creation, not from `start_at` as in EventBridge. To begin exactly then, use `every` with `anchor`.").into());
                }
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

/// Points out what a task has that will have no effect. `has_limits` tells that of a flow.
pub fn without_effect(task: &Definition, has_limits: impl FnOnce(&str) -> bool, language: Language) -> Vec<String> {
    let (callback, mut notes) = (&task.callback, Vec::new());
    let mut texts = callback.headers.iter().map(|(_, value)| value.as_str()).chain([
        callback.url.as_str(),
        str::from_utf8(&callback.body).unwrap_or_default(),
    ]);
    if !callback.is_template() && texts.any(has_placeholder) {
        notes.push(language.t("The callback has a placeholder, which is sent as text. To have it replaced, set `callback.template` (--template).").into());
    }
    notes.extend(crate::features::periods::notes::of_definition(task, language));
    notes.extend(
        task.flow
            .as_deref()
            .filter(|flow| !has_limits(flow))
            .map(|flow| unlimited_flow(flow, language)),
    );
    notes
}

pub fn unlimited_flow(name: &str, language: Language) -> String {
    language
        .t("The flow {} has no limits. Check its name, or set them with 'xcron flow set'.")
        .with(name)
        .into()
}
