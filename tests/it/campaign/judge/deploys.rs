//! Randomised test that changing a task's definition never destroys or contradicts its history.
//!
//! A team defines a clearing task and a statement task in a file (`deploys/file.rs`). A seed generates two weeks of
//! renames, prunes, rollbacks, end dates and moves to a new cluster (`deploys/script.rs`), which `deploys/operator.rs`
//! carries out. The receiving bank (`deploys/bank.rs`) records work by date, whatever the task is called, and checks
//! the invariants.

mod bank;
mod file;
mod operator;
mod script;

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};

use crate::campaign::judge::api::{Api, health, program, start_node};
use crate::campaign::judge::stage::advance;
use crate::campaign::judge::trial::{Effort, Transcript, each, judge};
use crate::harness::client::Client;
use crate::harness::eventually;
use bank::{Bank, FAULTS};
use operator::Operator;
use script::{CALM_TICK, LAST_TICK, MOVE_TICK, Script, Step, draw, time_of};

/// Upper bound on repair rounds. Each round repairs one period per team, and every team has fewer periods than this.
const REPAIR_ROUNDS: usize = 24;
const WORTH_REACHING: &str = "Edit, Rename, Prune, RollBack, RollForward, OldClient, ForgetHolidays, End, Move, safe rename, \
    in doubt and booked, resolved without its task, report after a delete, last day run by name, statement after the end";

struct Banks(Vec<Arc<Mutex<Bank>>>);

impl Receive for Banks {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut")?.to_bytes();
        let body = serde_json::from_slice(&body).map_err(|_| "the body is no JSON")?;
        let (seat, _) = head.uri.path()[1..].split_once('/').ok_or("no such path")?;
        let bank = &self.0[seat.parse::<usize>().map_err(|_| "no such script")?];
        let status = bank.lock().receive(&head.headers, &body);
        Ok(Response::builder()
            .status(status)
            .body(Full::default())
            .expect("a valid response"))
    }
}

fn moves(script: &Script) -> bool {
    script.steps.iter().any(|(_, step)| matches!(step, Step::Move { .. }))
}

/// Plays the scripts and returns their transcripts. Teams that move to a new cluster share one node, which is stopped
/// at the move; the others share a second node.
async fn play(scripts: &[Script]) -> Vec<Option<Transcript>> {
    let (moving, staying): (Vec<_>, Vec<_>) = scripts.iter().partition(|script| moves(script));
    let (staying, moving) = tokio::join!(play_together(&staying), play_together(&moving));
    let mut transcripts = [staying.into_iter(), moving.into_iter()];
    scripts
        .iter()
        .map(|script| transcripts[usize::from(moves(script))].next().flatten())
        .collect()
}

async fn export(url: &str) -> String {
    eventually("an export", async || {
        let mut command = tokio::process::Command::from(program());
        let output = command
            .args(["export", "--all", "--api", url])
            .output()
            .await
            .expect("it starts");
        output
            .status
            .success()
            .then(|| String::from_utf8(output.stdout).expect("UTF-8"))
    })
    .await
}

/// Lets the operators who are repairing retry or resolve their unfinished periods, and then repeats the deploys that
/// `xcron apply` had refused.
async fn repair(operators: &mut [Operator], clock: &mut Client, now: Timestamp) {
    for _ in 0..REPAIR_ROUNDS {
        advance(clock, now).await;
        if operators.iter().all(|one| !one.is_repairing) {
            break;
        }
        each(operators, Operator::repair).await;
    }
    each(operators, Operator::deploy_again).await;
}

async fn play_together(scripts: &[&Script]) -> Vec<Option<Transcript>> {
    let Some(first) = scripts.first() else {
        return Vec::new();
    };
    let (mut node, mut address) = start_node(time_of(0)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let own = listener.local_addr().expect("it listens");
    let seats = scripts.iter().enumerate();
    let mut operators: Vec<_> = seats
        .map(|(seat, script)| {
            Operator::new(
                script,
                Api::new(address, format!("n{seat}")),
                format!("http://{own}/{seat}"),
            )
        })
        .collect();
    let banks = Banks(operators.iter().map(|one| one.bank.clone()).collect());
    let server = tokio::spawn(serve(listener, Arc::new(banks)));
    for tick in 0..=LAST_TICK {
        let now = time_of(tick);
        each(&mut operators, async |one| one.bank.lock().now = now).await;
        advance(&mut Client::new(address), now).await;
        // Check only at the even ticks, which are at 12:30. Nothing comes due between then and the next tick at 00:30.
        if tick.is_multiple_of(2) {
            let report = health(address, "").await;
            each(&mut operators, async |one| one.check_listing(&report).await).await;
        }
        if tick == MOVE_TICK && moves(first) {
            let export = export(node.url()).await;
            (node, address) = start_node(now).await;
            each(&mut operators, async |one| one.move_to(address, &export).await).await;
        }
        let clock = &mut Client::new(address);
        each(&mut operators, async |one| match tick {
            0 | CALM_TICK => one.take(Step::RollForward).await,
            LAST_TICK => one.take(Step::Repair).await,
            _ => one.act(tick).await,
        })
        .await;
        advance(clock, now).await;
        each(&mut operators, Operator::finish_jobs).await;
        repair(&mut operators, clock, now).await;
    }
    server.abort();
    let transcript = |one: &Operator| (!one.api.is_unsure).then(|| one.bank.lock().close());
    operators.iter().map(transcript).collect()
}

mod campaign_short {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_deploy_repeats_or_drops_a_period() {
        // The listed seeds are regression cases, in which the calendar drops a holiday just before the team moves to a new
        // cluster.
        judge(
            draw,
            play,
            &FAULTS,
            WORTH_REACHING,
            &[261, 398, 423, 427],
            Effort::default(),
        )
        .await;
    }
}
