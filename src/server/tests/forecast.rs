//! The fires of the next day.

use super::*;
use xcron_cluster::router::{Missing, Outlook};
use xcron_core::flow::flow_key_of;
use xcron_core::forecast::{Forecast, TargetForecast};
use xcron_core::target::Target;
use xcron_types::id::GroupId;

pub(super) fn outlook() -> Outlook {
    let target = TargetForecast {
        task: TaskKey([1; 16]),
        minutes: [(1, 41_200)].into(),
    };
    Outlook {
        forecast: Forecast {
            minutes: [(0, 1), (1, 41_200)].into(),
            targets: [(Target([1; 16]), target.clone())].into(),
            is_estimate: true,
        },
        targets: vec![(
            flow_key_of(&TaskId::parse("t").expect("an id"), None, "http://h:81/path?secret"),
            target,
        )],
        missing: vec![Missing {
            group: GroupId(5),
            reason: "no leader".to_owned(),
        }],
    }
}

#[tokio::test]
async fn the_busiest_minutes_and_targets_are_named() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let answer = get(&app, "/v1/forecast").await.json();
    assert_eq!(answer["from"], "2026-03-01T00:00:00.000Z");
    assert_eq!((&answer["fires"], &answer["estimated"]), (&json!(41_201), &json!(true)));
    assert_eq!(
        answer["busiest"][0],
        json!({"at": "2026-03-01T00:01:00.000Z", "fires": 41_200})
    );
    let target = &answer["targets"][0];
    assert_eq!(
        (&target["target"], &target["fires"]),
        (&json!("http://h:81"), &json!(41_200))
    );
    for minutes in [&answer["minutes"], &target["minutes"]] {
        assert_eq!(
            (minutes.as_array().map(Vec::len), &minutes[1]),
            (Some(1_440), &json!(41_200))
        );
    }
    assert_eq!(answer["incomplete"], json!([{"group": 5, "reason": "no leader"}]));
    assert_eq!(get(&app, "/v1/forecast?hours=48").await.status, StatusCode::BAD_REQUEST);
}
