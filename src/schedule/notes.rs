//! Explains how the next clock changes, such as daylight saving time, affect a cron expression.

use std::iter::successors;
use std::ops::RangeInclusive;

use crate::Cron;
use crate::zone::{Change, LAST_SECOND};
use xcron_types::instant::duration;
use xcron_types::language::Language;

/// Changes that are looked at: those of a year in most zones.
const CHANGES_SEEN: usize = 2;

impl Cron {
    /// A sentence for each of the next changes from `now_ms` on that skips or repeats a scheduled time, or lies within `shown_ms`.
    pub fn clock_notes(&self, now_ms: u64, shown_ms: &RangeInclusive<u64>, language: Language) -> Vec<String> {
        let following = |at: i64| {
            let end = Some(self.zone.offset_span_at(at).end).filter(|end| *end <= LAST_SECOND)?;
            self.zone.change_before(end)
        };
        let first = i64::try_from(now_ms / 1_000).ok().and_then(following);
        let changes = successors(first, |change| following(change.at)).take(CHANGES_SEEN);
        let note = |change: Change| {
            let after = change.at + self.zone.offset(change.at);
            let before = after - change.shift;
            let is_hit = self.pattern.count(before.min(after), before.max(after)).0 > 0;
            let effect = match (is_hit, change.shift > 0, self.fields.is_fixed_time()) {
                (true, true, true) => language.t("A scheduled time falls into the gap, so it runs when the gap ends."),
                (true, true, false) => language.t("Runs in the gap are skipped."),
                (true, false, true) => language.t("A scheduled time occurs twice, and runs the first time only."),
                (true, false, false) => language.t("Times in the repeated interval run twice."),
                _ if shown_ms.contains(&(change.at.unsigned_abs() * 1_000)) => {
                    language.t("Runs keep their local time and shift in UTC.")
                }
                _ => return None,
            };
            let note = if change.shift > 0 {
                language.t("On {}, clocks in {} go forward by {}. {}")
            } else {
                language.t("On {}, clocks in {} go back by {}. {}")
            };
            let (local, shift) = (self.zone.text(change.at), duration(change.shift.unsigned_abs() * 1_000));
            Some(
                note.with(local.split(' ').next()?)
                    .with(self.timezone())
                    .with(shift)
                    .with(effect)
                    .into(),
            )
        };
        changes.filter(|change| change.shift != 0).filter_map(note).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::instant::instant_ms;

    #[test]
    fn only_changes_that_matter_to_the_line_are_told() {
        let now_ms = instant_ms("2026-03-01T00:00:00Z").expect("an instant");
        let notes = |line, zone, days: u64| {
            let cron = Cron::parse(line, zone).expect(line);
            cron.clock_notes(now_ms, &(now_ms..=now_ms + days * 86_400_000), Language::English)
        };
        let fixed = notes("30 2 * * *", "Europe/Berlin", 5);
        assert!(
            fixed[0].starts_with("On 2026-03-29, clocks in Europe/Berlin go forward by 1h. A scheduled time falls")
        );
        assert!(fixed[1].starts_with("On 2026-10-25") && fixed[1].ends_with("the first time only."));
        assert!(notes("*/30 * * * *", "Europe/Berlin", 0)[1].ends_with("run twice."));
        assert!(notes("0 9 * * *", "Europe/Berlin", 40)[0].ends_with("shift in UTC."));
        for (line, zone) in [
            ("0 3 * * *", "Europe/Berlin"),
            ("30 2 * * MON", "Europe/Berlin"),
            ("* * * * *", "UTC"),
        ] {
            assert_eq!(notes(line, zone, 5), [""; 0], "{line}");
        }
    }
}
