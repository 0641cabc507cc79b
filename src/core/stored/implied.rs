//! The policies that earlier releases implied for a task without storing them.

use crate::retry::RetryPolicy;
use crate::task::{Definition, MisfirePolicy};

/// The label that `xcron import --from crontab` gives its tasks.
const CRONTAB_LABEL: &str = "crontab";

/// Gives a `definition` that an earlier release has stored the policies that it had there.
pub(super) fn state_policies(definition: &mut Definition) {
    if is_dated_with_latest(definition) {
        definition.misfire.policy = MisfirePolicy::All;
    }
    if is_crontab_without_retry(definition) {
        definition.retry = Some(RetryPolicy::default());
    }
}

/// Whether [`state_policies`] would change `definition`.
pub(super) fn has_other_policies(definition: &Definition) -> bool {
    is_dated_with_latest(definition) || is_crontab_without_retry(definition)
}

/// Every task that stated no policy was stored with `latest`, but each lost run of a dated task counted as a failure.
fn is_dated_with_latest(definition: &Definition) -> bool {
    definition.misfire.policy == MisfirePolicy::Latest && definition.default_misfire_policy() == MisfirePolicy::All
}

/// The label alone limited the retries to ten minutes.
fn is_crontab_without_retry(definition: &Definition) -> bool {
    let has_label = definition.labels.iter().any(|(name, _)| name == CRONTAB_LABEL);
    has_label && definition.retry.is_none() && !definition.schedule.is_fixed_delay()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::read::whole;
    use crate::stored::{decode_task, encode_task};
    use crate::task::Task;
    use crate::task::testing::task;

    fn hourly(url: &str, fields: &str) -> Task {
        let json =
            format!(r#"{{"schedule":{{"cron":"0 * * * *"}},"callback":{{"url":"{url}","template":true}}{fields}}}"#);
        task("t", whole(json.as_bytes(), "default", 0).expect("valid"))
    }

    /// Reads the bytes of `task` with `from` replaced by `to`, which no encoder has seen.
    fn stored_with(task: &Task, from: &str, to: &str) -> Definition {
        let mut bytes = encode_task(task);
        let at = bytes.windows(from.len()).position(|word| word == from.as_bytes());
        bytes[at.expect("it is there")..][..to.len()].copy_from_slice(to.as_bytes());
        decode_task(&bytes).expect("readable").definition
    }

    #[test]
    fn a_stored_dated_task_gets_all() {
        let stored = stored_with(&hourly("http://h/{{run}}", ""), "{{run}}", "{{due}}");
        assert_eq!(stored.misfire.policy, MisfirePolicy::All);
    }

    #[test]
    fn a_stored_crontab_import_keeps_its_ten_minutes() {
        let stored = stored_with(
            &hourly("http://h/", r#","labels":{"crontax":"a"}"#),
            "crontax",
            "crontab",
        );
        assert_eq!(stored.retry, Some(RetryPolicy::default()));
    }

    #[test]
    fn a_new_task_keeps_the_policies_that_it_has() {
        let latest = hourly("http://h/{{due}}", r#","misfire":{"policy":"latest"}"#);
        let labelled = hourly("http://h/", r#","labels":{"crontab":"a"}"#);
        for task in [latest, labelled] {
            assert_eq!(decode_task(&encode_task(&task)), Ok(task));
        }
    }
}
