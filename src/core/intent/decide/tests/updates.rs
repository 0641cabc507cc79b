//! Updates of a task whose schedule stays: it goes on where it is.

use super::*;

#[test]
fn an_update_without_another_schedule_leaves_the_due_where_it_is() {
    let moved_ms = NOW + 190;
    let touched = |definition| but(has(definition, moved_ms), |state| state.is_touched = true);
    assert_eq!(due_of(&proposed(&touched(hourly()), url("http://y/"))), moved_ms);
    let put_off = touched(once(NOW + 10, "http://x/"));
    assert_eq!(due_of(&proposed(&put_off, url("http://y/"))), moved_ms);
    let soon = has(once(NOW + 90, "http://x/"), NOW + 90);
    assert_eq!(
        due_of(&proposed(&soon, url("http://y/"))),
        NOW + 90,
        "if it is fired before that is committed, the new revision does not fire again"
    );
    let has_come = has(hourly(), 1_000 * HOUR);
    let other_url = Intent::Put(cron("0 * * * *", "http://y/"), Condition::None);
    for update in [url("http://y/"), other_url] {
        let Op::Replace(replace) = proposed(&has_come, update) else {
            panic!("a replacement")
        };
        assert_eq!((replace.due_ms, replace.seen.is_some()), (1_000 * HOUR, true));
    }
    let held = paused(has(once(HOUR, "http://x/"), HOUR), 0, None);
    assert_eq!(due_of(&proposed(&held, url("http://y/"))), HOUR);
    let retrying = but(has(once(HOUR, "http://x/"), HOUR), |state| {
        state.next_due_ms = None;
        state.live = vec![LiveFire {
            fire: FireKey::scheduled(HOUR),
            run: 1,
            attempts: 1,
            phase: crate::task::Phase::Queued { at_ms: NOW + 5 },
        }];
    });
    assert_eq!(
        due_of(&proposed(&retrying, url("http://y/"))),
        HOUR,
        "a wrong URL can be corrected"
    );
    let ended = but(retrying, |state| state.live.clear());
    assert_eq!(decided(&ended, url("http://y/")), Err(Rejection::Finished));
}

#[test]
fn an_update_does_not_start_the_runs_again() {
    let thrice = || {
        let mut definition = hourly();
        definition.bounds.runs_max = 3;
        definition
    };
    let other_body = || {
        let mut definition = thrice();
        definition.callback.body = b"[]".to_vec();
        definition
    };
    let after = |begun| but(has(thrice(), NOW.next_multiple_of(HOUR)), |state| state.begun = begun);
    let Op::Replace(replace) = proposed(&after(2), Intent::Put(other_body(), Condition::None)) else {
        panic!("the body is another one")
    };
    assert!(replace.seen.is_some(), "the two runs count");
    let ended = but(after(3), |state| {
        (state.life, state.next_due_ms) = (Life::Finished, None);
    });
    assert!(
        is_done(&ended, Intent::Put(thrice(), Condition::None)),
        "it is as wanted"
    );
    let put = Intent::Put(other_body(), Condition::None);
    assert_eq!(decided(&ended, put), Err(Rejection::Finished));
    let patch = Intent::Patch(r#"{"name":"n"}"#.to_owned(), Condition::None);
    assert_eq!(decided(&ended, patch), Err(Rejection::Finished));
    let mut longer = thrice();
    longer.bounds.runs_max = 4;
    assert!(matches!(
        proposed(&ended, Intent::Put(longer, Condition::None)),
        Op::ChangeSchedule(replace, _) if replace.revision == 2
    ));
}

#[test]
fn a_hidden_header_goes_only_to_the_target_that_it_was_given_for() {
    let mut definition = hourly();
    definition.callback.headers = vec![("x-api-key".to_owned(), "secret".to_owned())];
    let stored = has(definition.clone(), 1_001 * HOUR);
    let patch = |text: &str| Intent::Patch(text.to_owned(), Condition::None);
    assert!(matches!(
        decided(&stored, patch(r#"{"callback":{"url":"http://x/other"}}"#)),
        Ok(Decision::Propose(..))
    ));
    for elsewhere in ["http://y/", "https://x/", "http://x:81/"] {
        let moved = patch(&format!(r#"{{"callback":{{"url":"{elsewhere}"}}}}"#));
        let Err(Rejection::Invalid(invalid)) = decided(&stored, moved) else {
            panic!("the value would go to {elsewhere}")
        };
        assert!(invalid.to_string().contains("x-api-key"), "{invalid}");
        let told = r#"{"callback":{"url":"http://y/","headers":{"x-api-key":"secret"}}}"#;
        assert!(decided(&stored, patch(told)).is_ok());
        let mut whole = definition.clone();
        (whole.callback.url, whole.callback.headers[0].1) = (elsewhere.to_owned(), "***".to_owned());
        assert!(decided(&stored, Intent::Put(whole, Condition::None)).is_err());
    }
}

#[test]
fn a_stored_schedule_that_takes_too_many_steps_stays_valid() {
    let mut costly = hourly();
    costly.schedule = Schedule::Every {
        interval_ms: 61_000,
        anchor_ms: Some(0),
    };
    let exclusion = |line: &str| Exclusion::Cron {
        expression: line.to_owned(),
        timezone: "UTC".to_owned(),
    };
    costly.bounds.exclude = ["*/2 * * * * *", "1-59/2 * * * 1-11 *"].map(exclusion).into();
    let put = || Intent::Put(costly.clone(), Condition::None);
    let refused = decided(&has(hourly(), NOW + HOUR), put());
    assert!(matches!(refused, Err(Rejection::BadSchedule(_))), "{refused:?}");
    let ended = but(has(costly.clone(), NOW), |state| {
        (state.life, state.next_due_ms) = (Life::Finished, None);
    });
    assert!(due_of(&proposed(&ended, put())) > NOW + 280 * 24 * HOUR);
}
