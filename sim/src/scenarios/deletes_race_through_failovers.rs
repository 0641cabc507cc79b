//! Tasks are deleted around their due time, just after their leader was killed, paused or cut off. The next leader does not know what
//! the old one has sent, and must not say `fired: no` of it.

use futures_util::future::join_all;

use crate::history::runs::Fired;
use crate::history::{CallResult, true_us};
use crate::stage::{Act, Client, Stage, once};

const ROUNDS: usize = 9;
/// Tasks in each round. Half of them are due at the fault, and the others later.
const TASKS: usize = 6;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut clients: Vec<Client> = (0..TASKS).map(|number| stage.client(number, number % 3)).collect();
    for round in 0..ROUNDS {
        race(&stage, &mut clients, round).await;
    }
    let deletions = stage.recorder.lock().runs.deletions.clone();
    for fired in [Fired::No, Fired::Maybe] {
        let is_said = deletions.iter().any(|deletion| deletion.fired == Some(fired));
        stage.demand(is_said, &format!("a delete has said {fired:?}"));
    }
    stage.recover(20_000).await;
}

async fn race(stage: &Stage, clients: &mut [Client], round: usize) {
    let mut dice = stage.dice(&format!("round {round}"));
    let ids = stage.ids_of_one_group(&format!("r{round}"), TASKS);
    let second = stage.now_secs() + 3;
    let creates = clients.iter_mut().zip(&ids).zip([0, 0, 0, 1, 2, 30]).map(|((client, id), later)| {
        // The response of `late` takes long enough to be lost with the leader.
        let url = dice.pick(&["http://ok.test/", "http://late.test/"]);
        client.create_surely(once(id.as_str(), second + later, url))
    });
    let created = join_all(creates).await;
    stage.demand(created.iter().all(|result| *result == CallResult::Done), "the tasks were created");
    let leader = stage.leader_of(&ids[0]).await;
    let fault_ms = true_us(second * 1_000) / 1_000 + dice.within(0..200) - 100;
    stage.sleep_ms(fault_ms.saturating_sub(stage.now_us() / 1_000)).await;
    stage.breaks(Some(leader), ["Kill", "Pause", "CutOff"][round % 3]);
    match round % 3 {
        0 => stage.act(Act::Kill(leader)).await,
        1 => stage.act(Act::Pause(leader)).await,
        _ => stage.isolate(&[leader]),
    }
    // The next leader then cannot send the run again before the delete comes.
    stage.targets.set_outage("late", dice.chance(500));
    let others = stage.others(leader);
    let deletes = clients.iter_mut().zip(&ids).map(|(client, id)| client.delete_surely(id, &others));
    let deleted = join_all(deletes).await;
    stage.demand(deleted.iter().all(|result| *result == CallResult::Done), "the majority acknowledges deletes");
    stage.targets.set_outage("late", false);
    stage.heal().await;
    stage.restart(leader).await;
    stage.ready(leader).await;
    stage.fixed(5_000);
    stage.sleep_ms(6_000).await;
}
