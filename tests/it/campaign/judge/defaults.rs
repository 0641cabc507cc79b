//! Randomised test of tasks that state no option. Over four days, their receiver is down, fails, rejects, works slowly,
//! streams or breaks off. Nothing may be lost, and the bounds on attempts must hold (`defaults/law.rs`).

mod law;
mod receiver;

use std::sync::Arc;

use jiff::SignedDuration;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::campaign::judge::api::{Api, TASK, start_node, time_of};
use crate::campaign::judge::stage::advance;
use crate::campaign::judge::trial::{self, Effort, Transcript, judge};
use crate::harness::client::Client;
use law::{FAULTS, Records};
use receiver::Mood;

/// The minutes at which a receiver may change its mood. None is a due time. At the last, every receiver works.
const TICK_MINUTES: [i64; 14] = [
    0, 32, 37, 50, 95, 200, 420, 800, 1_450, 2_200, 2_900, 4_000, 4_500, 5_000,
];
/// By this minute, even a run that has used up its spare attempts has been sent again.
const END_MINUTE: i64 = 6_000;
const WORTH_REACHING: &str = "Down, Busy, Errors, Rejects, Slow, Streams, BreaksOff, resumed, gave up, open failure";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Order,
    OriginalOrder,
    /// Its runs have a `period`.
    Clearing,
    /// A recurring task whose runs all send the same request.
    Sync,
    /// A recurring task whose callback names its due time.
    Report,
}

impl Work {
    const ALL: [Self; 5] = [
        Self::Order,
        Self::OriginalOrder,
        Self::Clearing,
        Self::Sync,
        Self::Report,
    ];

    fn is_timer(self) -> bool {
        matches!(self, Self::Order | Self::OriginalOrder)
    }

    /// The minutes at which the task is due. The clock starts at 16:00 UTC.
    fn due_minutes(self) -> Vec<i64> {
        match self {
            Self::Order | Self::OriginalOrder => vec![30],
            Self::Clearing => (60..END_MINUTE).step_by(1_440).collect(),
            Self::Sync | Self::Report => (60..END_MINUTE).step_by(720).collect(),
        }
    }

    async fn create(self, api: &mut Api, url: &str) {
        let recurring =
            |cron: &str, body: Value| json!({"schedule": {"cron": cron}, "callback": {"url": url, "body": body}});
        let task = match self {
            Self::Order => json!({"schedule": {"after": "30m"}, "callback": {"url": url}}),
            Self::OriginalOrder => {
                let format = (time_of(0).as_second() + 1_800).to_string();
                let task = json!({"type": 2, "format": format, "task_id": "story", "callback": {"url": url}});
                let response = api.post("/xcron/createTask", &task).await.expect("a response");
                return assert_eq!(response["code"], 0, "{response}");
            }
            Self::Clearing => {
                let mut task = recurring("0 17 * * *", json!({"day": "{{period}}"}));
                task["period"] = json!({"unit": "day"});
                task
            }
            Self::Sync => recurring("0 5,17 * * *", json!({})),
            Self::Report => recurring("0 5,17 * * *", json!({"until": "{{due}}"})),
        };
        api.put(TASK, &task).await;
    }
}

type Script = trial::Script<Work, Mood>;

fn draw(seed: u64) -> Script {
    let mut random = StdRng::seed_from_u64(seed);
    let work = *Work::ALL.choose(&mut random).expect("not empty");

    // Some receivers keep their mood for days.
    let change_chance = random.random_range(0.0..0.6);
    let mut steps = Vec::new();
    for tick in 0..TICK_MINUTES.len() - 1 {
        if tick == 0 || random.random_bool(change_chance) {
            steps.push((tick, *Mood::WEIGHTED.choose(&mut random).expect("not empty")));
        }
    }
    Script {
        seed,
        settings: work,
        steps,
    }
}

async fn play(scripts: &[Script]) -> Vec<Option<Transcript>> {
    let (_node, address) = start_node(time_of(0)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let own = listener.local_addr().expect("it listens");
    let records: Arc<[_]> = scripts
        .iter()
        .map(|script| Mutex::new(Records::new(script.settings)))
        .collect();
    let server = tokio::spawn(receiver::serve(listener, address, records.clone()));

    let mut apis = Vec::new();
    for (seat, script) in scripts.iter().enumerate() {
        let mut api = Api::new(address, format!("n{seat}"));
        script.settings.create(&mut api, &format!("http://{own}/{seat}")).await;
        apis.push(api);
    }

    let mut clock = Client::new(address);
    let mut advance_to = async |minute| advance(&mut clock, time_of(0) + SignedDuration::from_mins(minute)).await;
    for (tick, minute) in TICK_MINUTES.into_iter().enumerate() {
        advance_to(minute).await;
        for (script, records) in scripts.iter().zip(records.iter()) {
            let repair = (tick == TICK_MINUTES.len() - 1).then_some(Mood::Works);
            if let Some(mood) = repair.or(script.steps_at(tick).pop()) {
                records.lock().change_mood(minute, mood);
            }
        }

        advance_to(minute + 1).await;
        for records in records.iter() {
            records.lock().check_resumption(minute);
        }
    }
    advance_to(END_MINUTE).await;

    let mut transcripts = Vec::new();
    for (api, records) in apis.iter_mut().zip(records.iter()) {
        let task = api.get(TASK).await.unwrap_or_default();
        let transcript = records.lock().judge(task["open_failures"].as_u64().unwrap_or(0));
        transcripts.push((!api.is_unsure).then_some(transcript));
    }
    server.abort();
    transcripts
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_and_attempts_are_bounded() {
    let effort = Effort {
        scripts_per_node: 64,
        ..Effort::default()
    };
    judge(draw, play, FAULTS, WORTH_REACHING, &[], effort).await;
}
