//! Says when a run that has failed is tried again.

use crate::task::{LiveFire, TaskState};
use xcron_types::instant::rfc3339_ms;
use xcron_types::language::{Language, Phrase};

pub(super) fn next_attempt(state: &TaskState, live: &LiveFire, language: Language) -> Phrase<'static> {
    if state.is_held(live) {
        return language.t("It will be retried when the task is resumed.");
    }
    if state.is_behind_job(live) {
        return language.t("It will be retried after the job that is still running has ended.");
    }

    let text = match state.tracking.parked.iter().find(|run| run.fire == live.fire) {
        None => language.t("It will be retried at {}."),
        Some(run) if state.resumes_promptly(run) => {
            language.t("It will be retried within a minute once its receiver works again, and at {} at the latest.")
        }
        Some(_) => {
            language.t("It will be retried at {} at the latest, or sooner if other requests to its path succeed.")
        }
    };
    text.with(rfc3339_ms(live.at_ms()))
}
