//! Finds the items of a valid cron expression that cannot mean what they do, such as `FRI/2` for every other Friday.

use std::fmt;

use crate::dialect::items;
use crate::field::{WEEKDAYS, is_step_on_single};
use crate::{Field, split_timezone};
use xcron_types::task::Dialect;
use xcron_types::text::plain;

/// An item of a cron expression whose author means something else. Its text names the right spellings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CronMistake {
    item: String,
    kind: Kind,
    /// An item that has the same due times, and says so.
    respelled: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    StepAfterWeekday,
    ChoiceOfWeekday,
    LongStep,
}

impl fmt::Display for CronMistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { item, respelled, .. } = self;
        match self.kind {
            Kind::StepAfterWeekday => write!(
                f,
                "{item} steps through the days of each week. For every other week, use `every` (--every 2w) with a start"
            ),
            Kind::ChoiceOfWeekday => write!(
                f,
                "{item} picks one day. For all of them, write {}",
                item.replace('~', "-")
            ),
            Kind::LongStep => write!(
                f,
                "the step in {item} is longer than its field, so only the first value matches. For a fixed interval, use \
                 `every` (--every)"
            ),
        }?;
        write!(f, "; to keep this meaning, write {respelled}")
    }
}

/// The first mistake of a valid `expression`.
pub fn cron_mistake(expression: &str, dialect: Dialect) -> Option<CronMistake> {
    // This runs for every create, and most expressions have neither sign.
    if expression.is_ascii() && !expression.contains(['/', '~']) {
        return None;
    }

    let expression = plain(expression);
    let (_, fields) = split_timezone(expression.trim_ascii());
    items(fields, dialect).find_map(|(field, item)| mistake_in(field, item, dialect))
}

/// A valid crontab line with each mistake respelled, so that it keeps the due times that it has in Linux.
pub fn without_mistakes(expression: &str) -> String {
    let (_, fields) = split_timezone(expression.trim_ascii());
    let mut respelled = expression.to_owned();

    // The last item goes first, so that the positions of the others stay valid.
    let items: Vec<(Field, &str)> = items(fields, Dialect::Linux).collect();
    for (field, item) in items.into_iter().rev() {
        if let Some(mistake) = mistake_in(field, item, Dialect::Linux)
            && let Some(range) = expression.substr_range(item)
        {
            respelled.replace_range(range, &mistake.respelled);
        }
    }
    respelled
}

fn mistake_in(field: Field, item: &str, dialect: Dialect) -> Option<CronMistake> {
    let mistake = |kind, respelled| {
        let item = item.to_owned();
        Some(CronMistake { item, kind, respelled })
    };
    let weekday = |name: &str| WEEKDAYS.iter().position(|known| known.eq_ignore_ascii_case(name));

    if let Some((first, step)) = item.split_once('/') {
        let is_weekday = field == Field::DayOfWeek && is_step_on_single(item);
        if field.has_long_step(item) && is_weekday {
            return mistake(Kind::LongStep, first.to_owned());
        }
        if field.has_long_step(item) {
            return mistake(Kind::LongStep, format!("{first}/{}", field.full().count_ones()));
        }
        // Other dialects document a step after the number of a weekday.
        if is_weekday && (dialect == Dialect::Linux || weekday(first).is_some()) {
            let last = if dialect == Dialect::Spring || first == "7" {
                "7"
            } else {
                "SAT"
            };
            return mistake(Kind::StepAfterWeekday, format!("{first}-{last}/{step}"));
        }
    }

    let (first, last) = item.split_once('~')?;
    mistake(Kind::ChoiceOfWeekday, format!("{}~{}", weekday(first)?, weekday(last)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cron;

    #[test]
    fn a_respelled_line_has_no_mistake_and_the_same_due_times() {
        for line in [
            "0 9 * * FRI/2",
            "0 9 * * 1/2,7/3",
            "0 9 * * MON~FRI",
            "*/90 * * * *",
            "TZ=Asia/Tokyo 5-50/70 */36 */40 */13 */8",
        ] {
            assert!(cron_mistake(line, Dialect::Linux).is_some(), "{line}");

            let respelled = without_mistakes(line);
            assert_eq!(cron_mistake(&respelled, Dialect::Linux), None, "{respelled}");
            assert_eq!(Cron::parse(&respelled, "UTC"), Cron::parse(line, "UTC"), "{respelled}");
        }
    }

    #[test]
    fn steps_and_choices_that_say_what_they_do_are_no_mistakes() {
        for line in [
            "*/60 * * * *",
            "0 0 1 JAN/3 *",
            "0 9 * * MON-FRI/2",
            "~ 3 1~28 * *",
            "0 9 * * 1~5",
        ] {
            assert_eq!(cron_mistake(line, Dialect::Linux), None, "{line}");
        }
        assert_eq!(cron_mistake("0 0 9 ? * 2/2", Dialect::Quartz), None);
    }
}
