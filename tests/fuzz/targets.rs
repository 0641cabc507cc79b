//! The parsers of bytes from outside, each with inputs to begin with and what must hold for any input.
//!
//! Checksums are added here, so that the code behind them is reached. Run by libFuzzer (`fuzz.rs`), and in the gate by `tests/it/campaign_short/fuzz.rs`.

#[path = "formats.rs"]
mod formats;

use std::net::IpAddr;
use std::sync::Arc;

use chitchat::{ChitchatMessage, Deserializable, Serializable};
use xcron_cluster::gossip::{Sealer, facts};
use xcron_cluster::raft::{records, wire};
use xcron_core::address::AddressKind;
use xcron_core::backup::{BackupCheck, BackupPart, BackupRow};
use xcron_core::form::read;
use xcron_core::task::TaskState;
use xcron_core::{op, stored};
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;
use xcron_schedule::Cron;
use xcron_server::config::Config;
use xcron_storage::store::{DirSpools, Inbox};
use xcron_storage::wal::frame::{self, Kind};
use xcron_types::id::{GroupCount, GroupId, TaskId};

/// Returns `None` if the input is refused.
type Run = dyn Fn(&[u8]) -> Option<()> + Send + Sync;

pub struct Target {
    pub name: &'static str,
    pub seeds: Vec<Vec<u8>>,
    pub run: Box<Run>,
}

impl Target {
    pub fn new(
        name: &'static str,
        seeds: impl IntoIterator<Item: Into<Vec<u8>>>,
        run: impl Fn(&[u8]) -> Option<()> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name,
            seeds: seeds.into_iter().map(Into::into).collect(),
            run: Box::new(run),
        }
    }
}

pub fn all() -> Vec<Target> {
    let lines = [
        "*/5 1-3 * JAN,MAR MON-FRI\nEurope/Berlin",
        "0 30 2 L * *\nAustralia/Lord_Howe",
        "~ 0 15W * 5#2\nUTC",
        "@daily\nUTC",
    ];
    let urls = [
        "http://0x7f.1:80/a",
        "https://[64:ff9b::a9fe:a9ff]/",
        "http://169.253.1.1/",
        "http://2852039166/",
    ];
    let files = [
        "listen = \"127.0.0.1:1\"\ngroups = 16\n[fire]\ntimeout_ms = 5000\ndeny_targets = \"10.0.0.0/8,:25,.a\"\n[log]\nfilter = \"info,a=debug\"",
        "peer_listen = \"[::1]:2\"\njoin = \"a:1\"\ncompat_without_token = \"::/0\"",
    ];
    let told = br#"{"api":"127.0.0.1:1","zone":"","version":"1","commands":1,"replicas":3}
{"cluster":null,"groups":null,"draining":false,"ready":true,"left":false}
0
1:2,3:4"#;
    let frame = [&[0, 0, 0, 32, 1][..], &[0; 29], &[1, 0]].concat();
    let mut entries = vec![0];
    frame::encode_entries(&mut entries, frame::Salt::new(1), 0, 1, &[vec![1, 1, 0].into()]);
    let mut all = vec![
        Target::new("cron", lines, cron),
        Target::new("addresses", urls, addresses),
        Target::new("settings", files, |bytes| {
            toml::from_slice::<Config>(bytes).ok()?.validate().ok()
        }),
        Target::new(
            "gossip",
            [told.to_vec(), ChitchatMessage::BadCluster.serialize_to_vec()],
            gossip,
        ),
        Target::new("peer_frames", [frame, vec![1, 1, 0, 0, 0, 0, 0, 0]], peer_frames),
        Target::new("log_records", [entries, vec![1; 48], vec![2; 9]], log_records),
        Target::new(
            "snapshot",
            [b"\x01\0\x01\0\0\0\0\0\0\x01\x01\x01k\x01v\0\n\x01\x01\x01\0\0\0\0\0\0\x04\0\x01"],
            snapshot,
        ),
        Target::new("backup", [backup_part()], |bytes| {
            BackupCheck::default().add(&BackupPart::decode(bytes).ok()?).ok()
        }),
    ];
    all.extend(formats::all());
    all
}

fn cron(bytes: &[u8]) -> Option<()> {
    let (line, zone) = str::from_utf8(bytes).ok()?.split_once('\n')?;
    let cron = Cron::parse(line, zone).ok()?;
    let after_ms = u64::from(crc32fast::hash(bytes)) * 999;
    let next_ms = cron.next_after(after_ms)?;
    assert!(next_ms > after_ms);
    assert_eq!(cron.next_after(next_ms - 1), Some(next_ms));
    Some(())
}

/// No accepted URL has a link-local address, and no form of an address is more public than the address.
fn addresses(bytes: &[u8]) -> Option<()> {
    let v4 = *bytes.last_chunk::<4>()?;
    let number = u128::from(u32::from_be_bytes(v4));
    for v6 in [
        0xffff << 32 | number,
        0x0064_ff9b << 96 | number,
        0x2002 << 112 | number << 80,
    ] {
        assert!(AddressKind::of(v6.to_be_bytes().into()) >= AddressKind::of(v4.into()));
    }
    let text = str::from_utf8(bytes).ok()?;
    read::check_url(text).ok()?;
    let address = match url::Url::parse(text).expect("it was accepted").host()? {
        url::Host::Ipv4(address) => IpAddr::V4(address),
        url::Host::Ipv6(address) => address.to_canonical(),
        url::Host::Domain(_) => return Some(()),
    };
    assert!(!address.to_string().starts_with("169.254.") && !address.to_string().starts_with("fe80:"));
    Some(())
}

fn gossip(bytes: &[u8]) -> Option<()> {
    let (clock, entropy) = (Arc::new(SystemClock::default()), Arc::new(SystemEntropy::default()));
    let sealer = Sealer::new(&[[1; 32]], Some(1), clock, entropy).expect("one key");
    let mut datagram = Vec::new();
    sealer.seal(bytes, &mut datagram);
    datagram
        .iter_mut()
        .zip(bytes)
        .for_each(|(byte, change)| *byte ^= change);
    assert_eq!(sealer.open(&mut datagram).is_ok(), bytes.iter().all(|byte| *byte == 0));
    // What follows needs the cluster's secret.
    drop(ChitchatMessage::deserialize(&mut &*bytes));
    let values = ["about", "state", "clock", "led"]
        .into_iter()
        .zip(str::from_utf8(bytes).ok()?.lines());
    let value = |wanted: &str| values.clone().find(|(key, _)| *key == wanted).map(|(_, value)| value);
    facts::decode(1, ([127, 0, 0, 1], 1).into(), value).ok().map(drop)
}

/// The frames are the bytes, however these arrive.
fn peer_frames(bytes: &[u8]) -> Option<()> {
    drop((
        wire::decode_bundle(bytes),
        wire::decode_request(bytes),
        wire::decode_answer(bytes),
    ));
    drop(postcard::from_bytes::<xcron_core::intent::Request>(bytes));
    let (mut decoder, mut again) = (xcron_cluster::net::frame::Decoder::default(), Vec::new());
    for piece in bytes.chunks(7) {
        decoder.buffer().extend_from_slice(piece);
        while let Some(frame) = decoder.next_frame().ok()? {
            again.extend(frame.header().into_iter().chain(frame.body));
        }
    }
    assert!(bytes.starts_with(&again));
    (!again.is_empty()).then_some(())
}

fn log_records(bytes: &[u8]) -> Option<()> {
    drop((
        records::EntryRecord::decode(bytes),
        records::AppliedPosition::decode(bytes),
        op::decode(bytes),
    ));
    let ((kind, payload), salt) = (bytes.split_first()?, frame::Salt::new(1));
    let kind = [Kind::Entries, Kind::Head, Kind::Purge, Kind::Truncate][usize::from(kind % 4)];
    let (header, mut encoded) = (
        frame::Header {
            kind,
            group: 0,
            lsn: 2,
            durable: 1,
        },
        Vec::new(),
    );
    frame::encode(&mut encoded, salt, header, |out| out.extend(payload));
    let decoded = frame::decode(&encoded, salt).expect("it was encoded");
    assert_eq!(decoded, frame::Frame { header, payload });
    assert_eq!(frame::decode(&encoded, frame::Salt::new(2)), None);
    if let frame::Record::Entries(entries) = frame::record(&decoded)? {
        assert!(entries.iter().all(|(at, entry)| at + entry.len() <= encoded.len()));
    }
    Some(())
}

/// Each line is a chunk.
fn snapshot(bytes: &[u8]) -> Option<()> {
    let directory = tempfile::tempdir().expect("a directory");
    let inbox = Inbox::new(
        Arc::new(DirSpools::open(directory.path()).expect("writable")),
        GroupCount::new(1)?,
    );
    for chunk in bytes.split(|byte| *byte == b'\n') {
        drop(inbox.take(GroupId(0), 1, &[chunk, &crc32fast::hash(chunk).to_be_bytes()].concat()));
    }
    inbox.finish(GroupId(0), 1).ok().map(drop)
}

fn backup_part() -> Vec<u8> {
    let task =
        br#"{"schedule":{"cron":"0 1 * * *"},"labels":{"a":"b"},"callback":{"url":"http://a/","headers":{"c":"d"}}}"#;
    let (id, task) = (
        TaskId::parse("a").expect("an id"),
        read::whole(task, "default", 0).expect("a task"),
    );
    let state = TaskState::new(1, xcron_core::target::Target::default());
    let mut part = BackupPart::decode(&[1, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0]).expect("a first part without rows");
    part.rows = vec![
        BackupRow::Task(id.key(), stored::encode_new_task(&id, 0, &task).into()),
        BackupRow::State(id.key(), stored::encode_state(&state).into()),
        BackupRow::Directory(stored::encode_directory(&xcron_core::directory::Directory::default()).into()),
    ];
    part.encode()
}
