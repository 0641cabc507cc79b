"""An instance is killed or frozen while it has work that no caller waits for."""

import signal
import uuid
from collections.abc import Iterator

import httpx
import pytest
from support import eventually

from orders import HOUR, armed, is_due_in_time, next_check_ms, place_without_waiting
from world import World


@pytest.fixture(scope="module")
def opened(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with World() as world:
        yield world.open(tmp_path_factory.mktemp("crashes"), nodes=1, GUNICORN_CMD_ARGS="--workers=1")


@pytest.mark.parametrize("stop", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_the_timers_in_the_queue_are_neither_lost_nor_late(world: World, unaided: None, stop: signal.Signals) -> None:
    stopping, other = world.apps
    world.balancer.drained = httpx.URL(other.url).port
    place_without_waiting(world)

    # The queue's first request hangs, so that the later tasks never leave the process.
    keys = [uuid.uuid4().hex for _ in range(10)]
    with world.outage():
        for key in keys:
            world.post("/place", name=key, after_ms=HOUR).raise_for_status()
        stopping.signal(stop)

    world.balancer.drained = httpx.URL(stopping.url).port
    try:
        eventually(lambda: world.reconcile() or all(next_check_ms(world, key) for key in keys))
        assert [key for key in keys if not is_due_in_time(world, key)] == []
    finally:
        stopping.kill()
        world.balancer.drained = None


def test_a_cancellation_that_was_rolled_back_leaves_the_proof_of_a_run(world: World, name: str) -> None:
    world.balancer.drained = httpx.URL(world.apps[1].url).port
    world.client.pause_flow(world.timers_flow)
    world.post("/place", name=name, after_ms=0, history_ms=90 * 24 * HOUR).raise_for_status()
    eventually(lambda: next_check_ms(world, name))
    task = world.sql.task_of(name)

    world.post("/pay", name=name, fail="raise")
    world.client.resume_flow(world.timers_flow)
    eventually(lambda: not world.sql.task_of(name))

    # The process has looked at the first cancellation again by the time that it deletes the task of a later one.
    armed(world, later := uuid.uuid4().hex)
    world.post("/pay", name=later).raise_for_status()
    eventually(lambda: not list(world.client.list_tasks(search=later)))
    assert world.outcome(task)["verdict"] == "delivered"
