//! Refuses a callback or a schedule that is well formed, but would certainly do something else than its author means.
//!
//! A stored task may keep such a mistake, because its receiver may have come to rely on it.

use crate::task::{BodyForm, Callback, Definition, Exclusion};
use crate::template::{self, YearMixUp, gives_two_hours_one_name, has_year_mix_up, unknown_placeholders};
use xcron_schedule::{CronMistake, cron_mistake};
use xcron_types::json::{Fault, Invalid, malformed};

const CALENDAR_YEAR_WITH_ISO_WEEK: YearMixUp = YearMixUp {
    wrong_year: "Yy",
    field: "V",
    right_year: "Gg",
};
const ISO_YEAR_WITH_MONTH: YearMixUp = YearMixUp {
    wrong_year: "Gg",
    field: "mbBh",
    right_year: "YyF",
};

#[derive(Clone, Copy)]
enum Mistake {
    CalendarYearWithIsoWeek,
    IsoYearWithMonth,
    QuotedFormOrXml,
}

impl Mistake {
    const ALL: [Self; 3] = [
        Self::CalendarYearWithIsoWeek,
        Self::IsoYearWithMonth,
        Self::QuotedFormOrXml,
    ];

    fn is_in(self, callback: &Callback) -> bool {
        let mixes_up = |mix_up| callback.is_template() && has_year_mix_up(callback, mix_up);
        match self {
            Self::CalendarYearWithIsoWeek => mixes_up(&CALENDAR_YEAR_WITH_ISO_WEEK),
            Self::IsoYearWithMonth => mixes_up(&ISO_YEAR_WITH_MONTH),
            Self::QuotedFormOrXml => is_quoted_form_or_xml(callback),
        }
    }

    fn error(self) -> Invalid {
        match self {
            Self::CalendarYearWithIsoWeek => Invalid::new(
                Fault::BadTemplate,
                "a placeholder combines the calendar year with the ISO week (%V), which names the wrong year around \
                 New Year: use %G with %V",
            ),
            Self::IsoYearWithMonth => Invalid::new(
                Fault::BadTemplate,
                "a placeholder combines the ISO week's year (%G) with a month, which names the wrong year around \
                 New Year: use %Y with a month",
            ),
            Self::QuotedFormOrXml => malformed(
                "`callback.body` is sent as JSON, so this string would arrive in quotes: send a form or XML in \
                 `callback.body_text`",
            ),
        }
    }
}

fn is_quoted_form_or_xml(callback: &Callback) -> bool {
    if callback.form != BodyForm::Json || !callback.body.starts_with(b"\"") {
        return false;
    }

    let content_type = callback.content_type().to_ascii_lowercase();
    let forms_and_xml = ["x-www-form-urlencoded", "/form-data", "/xml", "+xml"];
    forms_and_xml.iter().any(|kind| content_type.contains(kind))
}

/// Fails if `callback` has a mistake that the `stored` callback lacks.
pub fn check(callback: &Callback, stored: Option<&Callback>) -> Result<(), Invalid> {
    for mistake in Mistake::ALL {
        if mistake.is_in(callback) && !stored.is_some_and(|stored| mistake.is_in(stored)) {
            return Err(mistake.error());
        }
    }
    Ok(())
}

/// Fails if a recurring task, whose author has not turned `template` off, has a mistake in its placeholders that the
/// `stored` task lacks.
pub(super) fn check_placeholders(new: &Definition, stored: Option<&Definition>) -> Result<(), Invalid> {
    let has_placeholders = |task: &Definition| task.schedule.is_periodic() && task.callback.batch_max().is_none();
    if !has_placeholders(new) {
        return Ok(());
    }
    let stored = stored.filter(|stored| has_placeholders(stored));

    let kept = stored.map_or_default(|stored| unknown_placeholders(&stored.callback));
    if !unknown_placeholders(&new.callback).is_subset(&kept) {
        template::check_strictly(new).map_err(with_advice_to_send_text)?;
    }

    if gives_two_hours_one_name(new) && !stored.is_some_and(gives_two_hours_one_name) {
        let message = "`callback` would give two hours the same name: send {{period}} too, or give a format the hour (%H), \
                       and where clocks go back, the offset (%z)";
        return Err(Invalid::new(Fault::BadTemplate, message));
    }
    Ok(())
}

pub(super) fn with_advice_to_send_text(mut invalid: Invalid) -> Invalid {
    invalid.message += ". To send it as text, set `callback.template` to false (--template=false)";
    invalid
}

/// Fails if a cron expression of `new` has a mistake that the `stored` task lacks.
pub(super) fn check_cron(new: &Definition, stored: Option<&Definition>) -> Result<(), Invalid> {
    let kept = stored.map_or_default(cron_mistakes);
    match cron_mistakes(new).into_iter().find(|mistake| !kept.contains(mistake)) {
        Some(mistake) => Err(Invalid::new(Fault::BadSchedule, format!("`schedule.cron`: {mistake}"))),
        None => Ok(()),
    }
}

fn cron_mistakes(definition: &Definition) -> Vec<CronMistake> {
    let excluded = definition
        .bounds
        .exclude
        .iter()
        .filter_map(|exclusion| match exclusion {
            Exclusion::Cron { expression, .. } => Some(expression.as_str()),
            Exclusion::Span { .. } => None,
        });
    let expressions = definition
        .schedule
        .lines()
        .map(|(expression, _)| expression)
        .chain(excluded);
    expressions
        .filter_map(|expression| cron_mistake(expression, definition.bounds.dialect))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn callback_of(mut callback: Value) -> Callback {
        callback["url"] = json!("http://h/");
        let task = json!({"schedule": {"every": "1d"}, "callback": callback}).to_string();
        let task = crate::form::read::whole(task.as_bytes(), "default", 0);
        task.expect("valid").callback
    }

    fn with_format(format: &str) -> Callback {
        callback_of(json!({"template": true, "body": format!("{{{{due:{format}}}}}")}))
    }

    #[test]
    fn only_a_format_with_the_wrong_kind_of_year_is_refused() {
        for (format, advice) in [("%Y-W%V", "use %G"), ("%y%-V", "use %G"), ("%G-%m-%d", "use %Y")] {
            let error = check(&with_format(format), None).expect_err(format);
            assert!(error.to_string().contains(advice), "{format}");
        }
        for format in ["%G-W%V", "%Y-%m", "%Y-%m %G-W%V", "%Y%%V", "%Y-%W"] {
            assert!(check(&with_format(format), None).is_ok(), "{format}");
        }
    }

    #[test]
    fn only_a_json_string_sent_as_a_form_or_xml_is_refused() {
        for (field, content_type, is_refused) in [
            ("body", "application/x-www-form-urlencoded", true),
            ("body", "application/SOAP+XML; charset=utf-8", true),
            ("body", "application/json", false),
            ("body_text", "text/xml", false),
        ] {
            let callback = callback_of(json!({field: "a=1", "content_type": content_type}));
            assert_eq!(check(&callback, None).is_err(), is_refused, "{field} as {content_type}");
        }
    }

    #[test]
    fn a_stored_task_may_keep_its_mistake_but_gain_no_other() {
        let stored = with_format("%Y-W%V");
        assert!(check(&with_format("%Y/%V"), Some(&stored)).is_ok());
        assert!(check(&with_format("%G-%m"), Some(&stored)).is_err());
    }
}
