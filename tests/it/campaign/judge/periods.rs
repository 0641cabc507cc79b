//! The judge of periods: none is done twice unasked, or before its parents, and each that is owed is done or listed as not done.
//!
//! A seed draws a pipeline and what its operator does for four weeks with changes of daylight saving time (`periods/operator.rs`). Halfway,
//! all pipelines are exported and imported into a new node. `periods/books.rs` has the receivers' records and the law.

mod books;
mod operator;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::block_in_place;
use xcron_cli::receiver::{Receive, serve};
use xcron_client::TestNode;

use crate::campaign::judge::api::{Api, program, start_node};
use crate::campaign::judge::stage::advance;
use crate::harness::client::Client;
use crate::harness::node::Place;
use crate::harness::setting;
use books::Books;
use operator::Operator;

const SEEDS: u64 = 32;
const ONCE_FAILED: [u64; 2] = [285, 732];
const SEEDS_PER_NODE: usize = 32;
/// 2027-03-10T12:10:00Z.
const START: Timestamp = Timestamp::constant(1_804_680_600, 0);
const TICK: SignedDuration = SignedDuration::from_hours(7);
/// The operator stops on 5 April.
const TICKS: i32 = 90;
const IMPORT_TICK: i32 = 40;
const CALM: SignedDuration = SignedDuration::from_hours(8 * 24);
const WORTH_REACHING: &str = "edit pause resume skip-next touch cancel-run run again early backfill redrive resolve holiday delete failed \
    missed waiting restored";

struct Receivers(Vec<Arc<Mutex<Books>>>);

impl Receive for Receivers {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let seat: usize = request.uri().path()[1..].parse().map_err(|_| "no such pipeline")?;
        let status = self.0[seat].lock().receive(request.headers());
        Ok(Response::builder()
            .status(status)
            .body(Full::default())
            .expect("a valid response"))
    }
}

fn types(node: &TestNode, arguments: &[&str]) -> Vec<u8> {
    let output = block_in_place(|| program().args(arguments).args(["--api", node.url()]).output()).expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

async fn play(seeds: Vec<u64>) -> Vec<Operator> {
    let (listener, (mut node, mut address)) = (
        TcpListener::bind("127.0.0.1:0").await.expect("a free port"),
        start_node(START).await,
    );
    let (own, mut all) = (listener.local_addr().expect("it listens"), Vec::new());
    for (seat, seed) in seeds.into_iter().enumerate() {
        all.push(
            Operator::set_up(
                seed,
                Api::new(address, format!("n{seed}")),
                format!("http://{own}/{seat}"),
            )
            .await,
        );
    }
    let server = tokio::spawn(serve(
        listener,
        Arc::new(Receivers(all.iter().map(|one| one.books.clone()).collect())),
    ));
    for tick in 1..=TICKS {
        let now = START + TICK * tick;
        if tick == IMPORT_TICK {
            join_all(all.iter_mut().map(Operator::undelete)).await;
            let place = Place::new();
            std::fs::write(place.path("export"), types(&node, &["export", "--all"])).expect("writable");
            // The old node goes on for a while.
            advance(&mut Client::new(address), now).await;
            (node, address) = start_node(now).await;
            for one in &mut all {
                one.api = Api::new(address, one.api.namespace.clone());
                one.books.lock().note_import();
            }
            types(&node, &["import", &place.path("export").display().to_string()]);
        }
        advance(&mut Client::new(address), now).await;
        join_all(all.iter_mut().map(|one| one.act(now))).await;
    }
    let end = START + TICK * TICKS + CALM;
    join_all(all.iter_mut().map(Operator::calm_down)).await;
    advance(&mut Client::new(address), end).await;
    join_all(all.iter_mut().map(|one| one.judge(false))).await;
    advance(&mut Client::new(address), end + TICK).await;
    join_all(all.iter_mut().map(|one| one.judge(true))).await;
    server.abort();
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn each_period_is_done_once_and_after_its_parents() {
    let (first, count) = (setting("XCRON_TEST_SEED", 1), setting("XCRON_TEST_JUDGE_SEEDS", SEEDS));
    let once_failed = ONCE_FAILED.into_iter().filter(|_| (first, count) == (1, SEEDS));
    let nodes = stream::iter((first..first + count).chain(once_failed))
        .chunks(SEEDS_PER_NODE)
        .map(|seeds| tokio::spawn(play(seeds)));
    let (mut nodes, mut failing, mut reached, mut done) = (nodes.buffered(3), Vec::new(), BTreeSet::new(), 0);
    while let Some(all) = nodes.next().await {
        for one in all.expect("no panic") {
            let books = one.books.lock();
            if let Some(fault) = books.faults.first() {
                println!("{}\n{}: {fault}", books.log.join("\n"), one.api.namespace);
                failing.push(one.api.namespace.clone());
            }
            done += books.periods.values().filter(|record| !record.ids.is_empty()).count();
            reached.extend(one.reached.iter().cloned());
        }
    }
    println!("{count} pipelines have done {done} periods");
    assert!(
        failing.is_empty(),
        "{failing:?}; repeat one seed with XCRON_TEST_SEED=N XCRON_TEST_JUDGE_SEEDS=1"
    );
    let missed: Vec<_> = WORTH_REACHING
        .split(' ')
        .filter(|what| !reached.contains(*what))
        .collect();
    assert!(count < SEEDS || missed.is_empty(), "no seed has reached {missed:?}");
}
