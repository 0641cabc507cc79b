//! Describes an interval of calendar days or months.

use crate::words::{WEEKDAYS, chinese, ordinal};
use crate::{LocalInterval, LocalStep};
use xcron_types::language::Language;

/// Every month has this many days.
const SHORTEST_MONTH_DAYS: u8 = 28;

impl LocalInterval {
    /// The interval as part of a sentence, such as `every 2 weeks on Friday at 09:00 (UTC), counted from 2027-01-08`.
    pub fn phrase(&self, language: Language) -> String {
        let anchor = self.local_anchor();
        let date = anchor.date();
        let time = anchor.strftime(if anchor.second() == 0 { "%H:%M" } else { "%H:%M:%S" });
        let zone = self.clock.name();

        let weekday = usize::from(date.weekday().to_monday_zero_offset().unsigned_abs());
        let day = date.day().unsigned_abs();
        match language {
            Language::English => {
                let days = english_days(self.step, weekday, day);
                format!("{days} at {time} ({zone}), counted from {date}")
            }
            Language::Chinese => {
                let days = chinese_days(self.step, weekday, day);
                format!("从 {date} 起，{days}，{time}（{zone}）")
            }
        }
    }
}

fn english_days(step: LocalStep, weekday: usize, day: u8) -> String {
    let every = |count: u32, unit: &str| match count {
        1 => format!("every {unit}"),
        _ => format!("every {count} {unit}s"),
    };

    match step {
        LocalStep::Days(days) if days.is_multiple_of(7) => {
            format!("{} on {}", every(days / 7, "week"), WEEKDAYS[weekday])
        }
        LocalStep::Days(days) => every(days, "day"),
        LocalStep::Months(months) => {
            let fallback = if day > SHORTEST_MONTH_DAYS {
                ", or the last day of a shorter month,"
            } else {
                ""
            };
            format!("{} on the {}{fallback}", every(months, "month"), ordinal(day.into()))
        }
    }
}

fn chinese_days(step: LocalStep, weekday: usize, day: u8) -> String {
    let every = |count: u32, unit: &str| match count {
        1 => format!("每{unit}"),
        _ => format!("每 {count} {unit}"),
    };

    match step {
        LocalStep::Days(days) if days.is_multiple_of(7) => {
            format!("{}的{}", every(days / 7, "周"), chinese::WEEKDAYS[weekday])
        }
        LocalStep::Days(days) => every(days, "天"),
        LocalStep::Months(months) => {
            let fallback = if day > SHORTEST_MONTH_DAYS {
                "（当月没有这一天时为最后一天）"
            } else {
                ""
            };
            format!("{}的 {day} 日{fallback}", every(months, "个月"))
        }
    }
}
