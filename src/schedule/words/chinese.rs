//! Describes a cron expression in Chinese, from the month down to the second.

use crate::error::Field;
use crate::field::{Bits, Parsed, SpecialDay};
use crate::line::{DayRule, Fields};
use crate::words::{FULL_MINUTE, TIMES_NAMED_MAX, clock, even_step, is_full, monday_first, numbers, runs};

const DAILY: &str = "每天";
pub(super) const WEEKDAYS: [&str; 7] = ["周一", "周二", "周三", "周四", "周五", "周六", "周日"];

pub(super) fn describe(fields: &Fields, zone: &str) -> String {
    let months = if fields.month.bits == Field::Month.full() {
        String::new()
    } else {
        format!("每年 {} 月，", listed(fields.month.bits))
    };
    let (days, times) = (days(fields), times(fields));
    // What happens every hour or more often needs no "daily".
    if months.is_empty() && days == DAILY && times.starts_with('每') {
        return format!("{times}（{zone}）");
    }
    format!("{months}{days}，{times}（{zone}）")
}

fn times(fields: &Fields) -> String {
    let (seconds, minutes, hours) = (fields.second.bits, fields.minute.bits, fields.hour.bits);
    if seconds == FULL_MINUTE && minutes.count_ones() * hours.count_ones() <= TIMES_NAMED_MAX {
        let named = numbers(hours).flat_map(|hour| numbers(minutes).map(move |minute| clock(hour, minute)));
        return named.collect::<Vec<_>>().join("、");
    }
    let each = |bits: Bits, unit: &str| match even_step(bits) {
        Some(1) => format!("每{unit}"),
        Some(step) => format!("每 {step} {unit}"),
        None => format!("第 {} {unit}", listed(bits)),
    };
    let hours = match (hours == Field::Hour.full(), even_step(minutes)) {
        (true, Some(_)) => None,
        (true, None) => Some("每小时".to_owned()),
        (false, _) => Some(format!("{} 点", listed(hours))),
    };
    let parts = [
        hours,
        (even_step(minutes) != Some(1) || seconds == FULL_MINUTE || even_step(seconds).is_none())
            .then(|| each(minutes, "分钟")),
        (seconds != FULL_MINUTE).then(|| each(seconds, "秒")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("的")
}

fn days(fields: &Fields) -> String {
    let (date, weekday) = (date(fields.day_of_month), weekday(fields.day_of_week));
    let is_any = (
        is_full(fields.day_of_month, Field::DayOfMonth),
        is_full(fields.day_of_week, Field::DayOfWeek),
    );
    match (fields.day_rule(), is_any) {
        (DayRule::BothFields, (true, false)) => weekday,
        (DayRule::BothFields, (false, true)) => date,
        (DayRule::BothFields, (false, false)) => format!("{date}，且仅限{weekday}"),
        (DayRule::EitherField, (false, false)) => format!("{date}以及{weekday}"),
        _ => DAILY.to_owned(),
    }
}

fn date(parsed: Parsed) -> String {
    match parsed.special_day {
        Some(SpecialDay::LastDay { before: 0 }) => "每月最后一天".to_owned(),
        Some(SpecialDay::LastDay { before }) => format!("每月倒数第 {} 天", before + 1),
        Some(SpecialDay::LastWorkday) => "每月最后一个工作日（周一至周五）".to_owned(),
        Some(SpecialDay::NearestWorkday { day }) => format!("每月离 {day} 日最近的工作日（周一至周五）"),
        _ => format!("每月 {} 日", listed(parsed.bits)),
    }
}

fn weekday(parsed: Parsed) -> String {
    let name = |from_sunday: u8| WEEKDAYS[(usize::from(from_sunday) + 6) % 7];
    match parsed.special_day {
        Some(SpecialDay::Nth { weekday, nth }) => format!("每月第 {nth} 个{}", name(weekday)),
        Some(SpecialDay::LastWeekday { weekday }) => format!("每月最后一个{}", name(weekday)),
        _ => format!(
            "每{}",
            spans(monday_first(parsed.bits), "至", |day| WEEKDAYS[day].to_owned())
        ),
    }
}

fn listed(bits: Bits) -> String {
    spans(bits, " 至 ", |number| number.to_string())
}

fn spans(bits: Bits, to: &str, word: impl Fn(usize) -> String) -> String {
    let span = |(first, last): (usize, usize)| match last - first {
        0 => word(first),
        1 => [word(first), word(last)].join("、"),
        _ => [word(first), word(last)].join(to),
    };
    runs(bits).into_iter().map(span).collect::<Vec<_>>().join("、")
}

#[cfg(test)]
mod tests {
    use crate::Cron;
    use xcron_types::language::Language;

    #[test]
    fn lines_are_described() {
        for (line, words) in [
            ("30 1 * * MON-FRI", "每周一至周五，01:30"),
            ("*/20 8-18 * * *", "每天，8 至 18 点的每 20 分钟"),
            ("15,45 30 * * * *", "每小时的第 30 分钟的第 15、45 秒"),
            ("*/20 * * * * *", "每 20 秒"),
            ("0 0 13 * FRI", "每月 13 日以及每周五，00:00"),
            ("0 0 */15 * SUN", "每月 1、16、31 日，且仅限每周日，00:00"),
            ("0 12 L-1 2 *", "每年 2 月，每月倒数第 2 天，12:00"),
            ("0 12 * * SUN#2", "每月第 2 个周日，12:00"),
        ] {
            let cron = Cron::parse(line, "UTC").expect(line);
            assert_eq!(cron.phrase(Language::Chinese), format!("{words}（UTC）"));
        }
    }
}
