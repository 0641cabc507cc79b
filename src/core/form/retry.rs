//! Checks the field `retry` of a request, and converts it between its API and stored forms.

use crate::form::json::value_at;
use crate::form::range::{duration_within, integer_within};
use crate::retry::{AGE_MS_MAX, ATTEMPTS_MAX, DELAY_MS_MAX, RetryPlan, RetryPolicy};
use crate::task::Definition;
use xcron_types::instant::duration;
use xcron_types::json::{Duration, Invalid, malformed, must_be};
use xcron_types::v1::{Retry, RetryPreset, RetryRule};

/// A persistent policy must reach its `max_age` within this many attempts, because a run counts them in 16 bits.
const PERSISTENT_ATTEMPTS_MAX: u64 = 65_000;

pub(super) fn read(rule: RetryRule) -> Result<RetryPolicy, Invalid> {
    match rule {
        RetryRule::Preset(RetryPreset::Persistent) => Ok(RetryPolicy::PERSISTENT),
        RetryRule::Preset(preset) => Ok(RetryPolicy::PRESETS[preset as usize].1),
        RetryRule::Policy(given) if given.persistent == Some(true) => read_persistent(&given),
        RetryRule::Policy(given) => read_with_defaults(&given, RetryPolicy::default()),
        _ => Err(must_be("retry", "the name of a policy, or an object")),
    }
}

/// Validates the fields of a retry policy, and takes those that are omitted from `default`.
fn read_with_defaults(given: &Retry, default: RetryPolicy) -> Result<RetryPolicy, Invalid> {
    let attempts_max = integer_within("retry.max_attempts", given.max_attempts, 1..=ATTEMPTS_MAX)?;
    let delay_max_ms = duration_within("retry.max_delay", given.max_delay, 1..=DELAY_MS_MAX)?;
    let first_delay_ms = duration_within("retry.initial_delay", given.initial_delay, 1..=DELAY_MS_MAX)?;
    let factor_percent = given.factor.map(read_factor_percent).transpose()?;
    let jitter_percent = given.jitter.as_deref().map(read_jitter_percent).transpose()?;
    let age_max_ms = duration_within("retry.max_age", given.max_age, 1..=AGE_MS_MAX)?;

    // `max_delay` caps every delay, including the first.
    let delay_max_ms = delay_max_ms.unwrap_or(default.delay_max_ms);
    let first_delay_ms = first_delay_ms.unwrap_or(default.first_delay_ms).min(delay_max_ms);

    Ok(RetryPolicy {
        attempts_max: attempts_max.unwrap_or(default.attempts_max),
        first_delay_ms,
        factor_percent: factor_percent.unwrap_or(default.factor_percent),
        delay_max_ms,
        jitter_percent: jitter_percent.unwrap_or(default.jitter_percent),
        age_max_ms: age_max_ms.unwrap_or(default.age_max_ms),
    })
}

/// Validates a persistent retry policy, which retries until `max_age` instead of counting attempts.
fn read_persistent(given: &Retry) -> Result<RetryPolicy, Invalid> {
    if given.max_attempts.is_some() {
        let problem = "cannot be combined with `retry.persistent`, which is limited by age";
        let valid_example = r#""max_age":"1d""#;
        return Err(persistent_policy_error("max_attempts", problem, valid_example));
    }

    let policy = read_with_defaults(given, RetryPolicy::PERSISTENT)?;

    // Check the value in the request, because the one in `policy` is already capped at `max_delay`.
    if given
        .initial_delay
        .is_some_and(|delay| delay.as_millis() > policy.delay_max_ms)
    {
        let problem = format!(
            "must not exceed `retry.max_delay`, which is {}",
            duration(policy.delay_max_ms)
        );
        let valid_example = r#""initial_delay":"10s","max_delay":"1h""#;
        return Err(persistent_policy_error("initial_delay", &problem, valid_example));
    }

    if policy.age_max_ms <= policy.first_delay_ms {
        let problem = format!(
            "must exceed `retry.initial_delay`, which is {}, to leave time for a retry",
            duration(policy.first_delay_ms)
        );
        let valid_example = r#""initial_delay":"10s","max_age":"1d""#;
        return Err(persistent_policy_error("max_age", &problem, valid_example));
    }

    check_attempts_reach_max_age(&policy)?;
    Ok(policy)
}

/// Refuses a persistent policy whose delays are so short that it would need more than [`PERSISTENT_ATTEMPTS_MAX`]
/// attempts to reach its `max_age`.
fn check_attempts_reach_max_age(policy: &RetryPolicy) -> Result<(), Invalid> {
    let backoff = simulate_backoff(policy);
    if backoff.total_ms < total_delay_to_reach_max_age_ms(policy) {
        return Err(delays_too_short_error(policy, backoff.final_delay_ms));
    }
    Ok(())
}

/// The error for a policy whose delays stop growing at `delay_ms`, too early to reach its `max_age`. It reads, for
/// example: "`retry.factor` keeps the delays at 1s, so 65000 attempts would not last until ...".
fn delays_too_short_error(policy: &RetryPolicy, delay_ms: u64) -> Invalid {
    // Blame the field that keeps the delays from growing.
    let field = if delay_ms == policy.delay_max_ms {
        "max_delay"
    } else {
        "factor"
    };
    let problem = format!(
        "keeps the delays at {}, so {PERSISTENT_ATTEMPTS_MAX} attempts would not last until `retry.max_age`, which is {}",
        duration(delay_ms),
        duration(policy.age_max_ms)
    );
    let valid_example = r#""factor":2,"max_delay":"1m","max_age":"3d""#;
    persistent_policy_error(field, &problem, valid_example)
}

/// The delays, before jitter, of a run that uses all of its attempts.
struct Backoff {
    total_ms: u64,
    /// The length at which the delays stop growing.
    final_delay_ms: u64,
}

/// Adds up the policy's delays between [`PERSISTENT_ATTEMPTS_MAX`] attempts.
fn simulate_backoff(policy: &RetryPolicy) -> Backoff {
    let mut retries_left = PERSISTENT_ATTEMPTS_MAX - 1;
    let mut delay_ms = policy.first_delay_ms;
    let mut total_ms = 0;

    // Add the delays one by one for as long as they grow.
    while retries_left > 0 {
        let next_delay_ms = (delay_ms * u64::from(policy.factor_percent) / 100).min(policy.delay_max_ms);
        if next_delay_ms == delay_ms {
            break;
        }
        total_ms += delay_ms;
        delay_ms = next_delay_ms;
        retries_left -= 1;
    }

    // All remaining retries have the same delay.
    Backoff {
        total_ms: total_ms + delay_ms * retries_left,
        final_delay_ms: delay_ms,
    }
}

/// The sum of delays, before jitter, that lasts until `max_age` on average.
///
/// A jitter of 20% shortens each delay by 0 to 20%, so by 10% on average. The sum must then be `max_age / 0.9`.
fn total_delay_to_reach_max_age_ms(policy: &RetryPolicy) -> u64 {
    policy.age_max_ms * 200 / (200 - u64::from(policy.jitter_percent))
}

/// `example` has the members of a valid policy, besides `persistent`.
fn persistent_policy_error(field: &str, problem: &str, example: &str) -> Invalid {
    malformed(format!(
        r#"`retry.{field}` {problem}; a valid policy is {{"persistent":true,{example}}}"#
    ))
}

fn read_factor_percent(factor: f64) -> Result<u16, Invalid> {
    // A float is displayed with the fewest digits that identify it, so 1.15 has two decimals here too.
    let text = factor.to_string();
    let (whole, decimals) = text.split_once('.').unwrap_or((&text, ""));
    let percent = format!("{whole}{decimals:0<2}").parse().ok();
    percent
        .filter(|percent| decimals.len() <= 2 && (100..=1_000).contains(percent))
        .ok_or_else(|| must_be("retry.factor", "a number from 1 to 10 with at most two decimals"))
}

fn read_jitter_percent(jitter: &str) -> Result<u8, Invalid> {
    let percent = jitter.strip_suffix('%').and_then(|digits| digits.parse().ok());
    percent
        .filter(|percent| *percent <= 100)
        .ok_or_else(|| must_be("retry.jitter", r#"a percentage from "0%" to "100%""#))
}

/// Whether a merge patch of a task turns a persistent policy into one that counts attempts, or the reverse.
pub(super) fn is_switched(stored: &RetryPolicy, patch: &str) -> bool {
    match value_at(patch, "retry.persistent") {
        Some(value) => (value == "true") != stored.is_persistent(),
        None => stored.is_persistent() && sets_max_attempts(patch),
    }
}

/// The `retry` into which `patch` is merged if the `stored` task states none.
///
/// An object that names only delays or an age would otherwise select six attempts, in place of three days of them.
pub(super) fn base_for_patch_of_default(stored: &Definition, patch: &str) -> Result<Option<RetryRule>, Invalid> {
    let has_object = value_at(patch, "retry").is_some_and(|retry| retry.starts_with('{'));
    let names_kind =
        sets_max_attempts(patch) || value_at(patch, "retry.persistent").is_some_and(|value| value != "null");
    let default = RetryPlan::of(stored, None);

    if !has_object || names_kind || !default.is_persistent() {
        Ok(None)
    } else if default.is_unlimited() {
        Ok(Some(show(RetryPolicy::PERSISTENT)))
    } else {
        Err(malformed(
            "`retry` replaces the task's default retries as a whole: also set `retry.max_attempts`, or set \
             `retry.persistent` to true if the handler is safe to repeat",
        ))
    }
}

/// Whether a task or its patch sets `retry.max_attempts`.
pub(super) fn sets_max_attempts(task: &str) -> bool {
    value_at(task, "retry.max_attempts").is_some_and(|value| value != "null")
}

pub(super) fn show(policy: RetryPolicy) -> RetryRule {
    let mut shown = if policy.is_persistent() {
        Retry::persistent()
    } else {
        Retry::attempts(policy.attempts_max)
    };

    shown.initial_delay = Some(Duration::from_millis(policy.first_delay_ms));
    shown.factor = Some(f64::from(policy.factor_percent) / 100.0);
    shown.max_delay = Some(Duration::from_millis(policy.delay_max_ms));
    shown.jitter = Some(format!("{}%", policy.jitter_percent));
    shown.max_age = (policy.age_max_ms != 0).then(|| Duration::from_millis(policy.age_max_ms));
    shown.into()
}
