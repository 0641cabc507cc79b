//! Explains `period`, `needs` and what periods are waiting for.

use crate::features::periods::list::waits;
use crate::task::TaskView;
use xcron_schedule::period::Unit;
use xcron_types::language::Language;

const WAITS_TOLD: usize = 3;

pub(super) fn explain(view: &TaskView, now_ms: u64, language: Language) -> Vec<String> {
    let Some(rule) = &view.task.definition.period else {
        return Vec::new();
    };
    let mut told = vec![match rule.unit {
        Unit::Day => language.t("It runs once for each day."),
        Unit::BusinessDay => language.t("It runs once for each business day."),
        Unit::Week => language.t("It runs once for each week."),
        Unit::Month => language.t("It runs once for each month."),
    }];
    told.extend(view.state.ledger.iter().map(|ledger| {
        language
            .t("The first period is {}.")
            .with(ledger.unit.label(ledger.first))
    }));
    if !rule.needs.is_empty() {
        told.push(
            language
                .t("A period starts once these tasks have closed its dates: {}.")
                .with(rule.needs.join(", ")),
        );
    }
    let waiting = waits(&view.state, now_ms).take(WAITS_TOLD);
    told.extend(waiting.map(|(label, wait)| {
        language
            .t("Period {} is waiting for {}.")
            .with(label)
            .with(wait.phrase(language))
    }));
    told.into_iter().map(String::from).collect()
}
