//! Parses the year field that cron expressions have in the Quartz and AWS dialects.

use std::sync::Arc;

use crate::error::CronError;
use crate::field::number;

const FIRST: usize = 1970;
const LAST: usize = 2199;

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
            let found = item_years(item).ok_or_else(|| CronError::Year { item: item.to_owned() })?;
            years.extend(found.filter_map(|year| i16::try_from(year).ok()));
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

fn item_years(item: &str) -> Option<impl Iterator<Item = usize>> {
    let (range, step) = item
        .split_once('/')
        .map_or((item, None), |(range, step)| (range, Some(step)));
    let (low, high) = match range.split_once('-') {
        _ if range == "*" => (FIRST, LAST),
        Some((low, high)) => (number(low)?, number(high)?),
        None if step.is_some() => (number(range)?, LAST),
        None => (number(range)?, number(range)?),
    };
    let step = step.map_or(Some(1), number).filter(|step| *step > 0)?;
    (FIRST <= low && low <= high && high <= LAST).then(|| (low..=high).step_by(step))
}
