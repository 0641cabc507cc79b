//! The bytes of calls between nodes are frozen, and decode to the same calls.

use crate::router::handlers::FEATURES;
use crate::router::pages::Rows;
use crate::router::reads::*;
use crate::router::rpc::GroupRequest;
use proptest::prelude::*;
use xcron_core::forecast::Forecast;
use xcron_core::intent::Request;
use xcron_core::secondary_index::IndexTerm;
use xcron_types::id::{GroupId, TaskId, TaskKey};

use super::*;
use xcron_core::forecast::TargetForecast;
use xcron_core::intent::{Condition, Intent, Rejection, When};
use xcron_core::target::Target;
use xcron_core::task::testing::{cron, once, task, view};
use xcron_types::id::FireId;

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

fn id() -> TaskId {
    TaskId::parse("a-1").expect("valid")
}

fn request(intent: Intent) -> Request {
    Request {
        id: id(),
        key: 5,
        received_ms: 6,
        intent,
    }
}

fn write(intent: Intent) -> Bytes {
    round_trip(&WRITE, &request(intent))
}

fn round_trip<T: PartialEq + std::fmt::Debug>(codec: &impl Codec<T>, value: &T) -> Bytes {
    let message = codec.encode(value);
    assert_eq!(codec.decode(&message).as_ref(), Some(value));
    message
}

#[test]
fn calls_are_frozen_and_decode() {
    let pause = Intent::Pause {
        until_ms: Some(2),
        note: "n".to_owned(),
    };
    let patch = "{}".to_owned();
    let head = "0100 03612d31 05 06";
    let once = || once(1, "u");
    for (call, bytes) in [
        (write(Intent::Create(once())), format!("{head} 00 0001 0175 027b7d 00")),
        (
            write(Intent::Put(once(), Condition::Revision(3))),
            format!("{head} 01 0001 0175 027b7d 00 0103"),
        ),
        (
            write(Intent::Patch(patch, Condition::None)),
            format!("{head} 02 027b7d 00"),
        ),
        (write(Intent::Delete(Condition::Absent)), format!("{head} 03 02")),
        (write(pause), format!("{head} 04 0102 016e")),
        (
            write(Intent::Restarting(Box::new(Intent::Resume))),
            format!("{head} 15 05"),
        ),
        (write(Intent::Resume), format!("{head} 05")),
        (write(Intent::Run), format!("{head} 06")),
        (write(Intent::Touch(When::After(9))), format!("{head} 07 0109")),
        (
            round_trip(
                &BATCH,
                &vec![
                    request(Intent::Create(once())),
                    request(Intent::Delete(Condition::None)),
                ],
            ),
            "010a 02 03612d31 05 06 00 0001 0175 027b7d 00 03612d31 05 06 03 00".to_owned(),
        ),
        (
            write(Intent::Backfill { from_ms: 1, to_ms: 2 }),
            format!("{head} 08 01 02"),
        ),
        (
            write(Intent::Redrive(FireId::parse(&"ab".repeat(16)).expect("an id"))),
            format!("{head} 09 {}", "ab".repeat(16)),
        ),
        (write(Intent::SkipNext), format!("{head} 0a")),
        (ReadTask(id()).encode(), "0101 03612d31".to_owned()),
        (ReadStaleTask(id()).encode(), "0102 03612d31".to_owned()),
        (ReadPage(GroupId(3), b"r".to_vec()).encode(), "0103 03 0172".to_owned()),
        (
            FindByIndexTerm(GroupId(3), IndexTerm::Label(7), b"r".to_vec()).encode(),
            "010b 03 0007 0172".to_owned(),
        ),
        (
            FindByIds(GroupId(3), "/a".to_owned(), b"r".to_vec()).encode(),
            "010e 03 022f61 0172".to_owned(),
        ),
    ] {
        assert_eq!(hex(&call), bytes.replace(' ', ""), "{call:?}");
    }
}

#[test]
fn answers_come_back() {
    let task = || view(task("t", cron("@daily", "http://a/")), 7);
    let written = Written {
        revision: 3,
        is_new: true,
        fired: None,
    };
    for found in [None, Some(SentTask(task()))] {
        round_trip(&ReadTask::codec(), &found);
    }
    round_trip(
        &ReadPage::codec(),
        &Rows {
            tasks: vec![SentTask(task()), SentTask(task())],
            next: Some(b"n".to_vec()),
        },
    );
    round_trip(&REFUSED, &Refusal::Failed("no".to_owned()));
    round_trip(&REFUSED, &Refusal::Rejected(Rejection::Outdated { revision: 2 }));
    assert_eq!(hex(&round_trip(&WriteReplyCodec, &written)), "01000301");
    assert_eq!(hex(&round_trip(&REFUSED, &Refusal::NotLeader(Some(9)))), "0103000109");
    let target = TargetForecast {
        task: TaskKey([1; 16]),
        minutes: [(4, 5)].into(),
    };
    let forecast = Forecast {
        minutes: [(2, 3)].into(),
        targets: [(Target([2; 16]), target)].into(),
        is_estimate: true,
    };
    let (task, target) = ("01".repeat(16), "02".repeat(16));
    let bytes = CountDayOf::codec().encode(&forecast);
    assert_eq!(
        hex(&bytes),
        format!("010a010203 01{target}{task}010405 01").replace(' ', "")
    );
    let batch = round_trip(&WriteReplyCodec, &vec![Ok(written), Err(Refusal::Unknown)]);
    assert_eq!(hex(&batch), "0109020003010103");
}

#[test]
fn verdicts_are_sent_beside_the_frozen_bytes_of_a_write() {
    let deleted = Written {
        revision: 3,
        is_new: false,
        fired: Some(xcron_types::tasks::Fired::Maybe),
    };
    let reserved = Refusal::Rejected(Rejection::Reserved {
        until_ms: 7,
        is_create: true,
    });
    for (answer, bytes) in [
        (round_trip(&WriteReplyCodec, &deleted), "01 13 0300 02"),
        (
            round_trip(&WriteReplyCodec, &vec![Ok(deleted), Err(reserved)]),
            "01 14 02 000300 01050c0701 02 0102 00",
        ),
    ] {
        assert_eq!(hex(&answer), bytes.replace(' ', ""));
    }
}

#[test]
fn a_put_that_revives_or_restarts_keeps_its_bytes() {
    let encoded = |intent| {
        let request = Request {
            id: TaskId::parse("t").expect("valid"),
            key: 1,
            received_ms: 2,
            intent,
        };
        hex(&WRITE.encode(&request))
    };
    let arming = xcron_core::intent::Arming {
        revives: true,
        restarts: false,
        max_wait_ms: Some(9),
    };
    let definition = cron("@daily", "http://a/");
    let put = encoded(Intent::Put(definition.clone(), Condition::None));
    let expected = put.replacen("0174010201", "017401020b", 1) + "01000109";
    assert_eq!(encoded(Intent::Arm(definition, Condition::None, arming)), expected);
}

#[test]
fn no_tag_begins_with_another() {
    let mut tags: Vec<&[u8]> = vec![&WRITE, &BATCH, &QUOTA_USAGE_REQUEST, &BACKUP_NEXT];
    tags.extend(FEATURES.iter().copied().flatten().map(|(tag, _)| *tag));
    tags.sort_unstable();
    assert!(tags.windows(2).all(|pair| !pair[1].starts_with(pair[0])), "{tags:?}");
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _: Option<Request> = WRITE.decode(&[&[1, 0], &bytes[..]].concat());
        let _ = ReadPage::codec().decode(&[&[1, 2], &bytes[..]].concat());
    }
}
