//! Parses the year field that cron expressions have in the Quartz and AWS dialects.

use std::sync::Arc;

use crate::error::CronError;
use crate::field::number;

const FIRST_YEAR: usize = 1970;
const LAST_YEAR: usize = 2199;

/// The years that a cron expression matches. Sorted, and never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Years(pub(super) Arc<[i16]>);

impl Years {
    /// Parses the year field. Returns `None` for `*`, which matches every year.
    pub(super) fn parse(text: &str) -> Result<Option<Self>, CronError> {
        if text == "*" {
            return Ok(None);
        }

        let mut years = Vec::new();
        for item in text.split(',') {
            let matching = item_years(item).ok_or_else(|| CronError::Year { item: item.to_owned() })?;
            // The conversion drops nothing, because every valid year fits an `i16`.
            years.extend(matching.filter_map(|year| i16::try_from(year).ok()));
        }

        years.sort_unstable();
        years.dedup();
        Ok(Some(Self(years.into())))
    }

    /// The first matching year that is `year` or later.
    pub(super) fn first_from(&self, year: i16) -> Option<i16> {
        self.0.get(self.0.partition_point(|earlier| *earlier < year)).copied()
    }
}

/// The years that an item such as `2030`, `2030-2040` or `*/2` matches. `None` if the item is invalid.
fn item_years(item: &str) -> Option<impl Iterator<Item = usize>> {
    let (range, step) = match item.split_once('/') {
        Some((range, step)) => (range, Some(number(step)?)),
        None => (item, None),
    };

    let (low, high) = match range.split_once('-') {
        Some((low, high)) => (number(low)?, number(high)?),
        None if range == "*" => (FIRST_YEAR, LAST_YEAR),
        // `2030/2` means every second year from 2030 on.
        None if step.is_some() => (number(range)?, LAST_YEAR),
        None => (number(range)?, number(range)?),
    };

    if step == Some(0) || low < FIRST_YEAR || low > high || high > LAST_YEAR {
        return None;
    }
    Some((low..=high).step_by(step.unwrap_or(1)))
}
