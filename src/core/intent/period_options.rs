//! The frozen form in which nodes send a request to run a period. It lacks `body`, which has an intent of its own.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use xcron_types::periods::RunPeriod;

pub(super) fn serialize<S: Serializer>(run: &RunPeriod, serializer: S) -> Result<S::Ok, S::Error> {
    (
        run.identify,
        &run.period,
        run.again,
        run.early,
        run.ignore_needs,
        &run.note,
    )
        .serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RunPeriod, D::Error> {
    let mut run = RunPeriod::default();
    (
        run.identify,
        run.period,
        run.again,
        run.early,
        run.ignore_needs,
        run.note,
    ) = Deserialize::deserialize(deserializer)?;
    Ok(run)
}
