"""One process protects its connections, and shares them between its handlers."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import eventually

from orders import callback_body, is_released
from world import World

DEFAULT_LIMIT = 3


@pytest.fixture(scope="module")
def opened(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with World() as world:
        yield world.open_one_process(tmp_path_factory.mktemp("capacity"))


@pytest.fixture
def full(world: World, name: str, gate: Path, pool: ThreadPoolExecutor) -> World:
    """A process in which hung calls of `release` take every ordinary slot, until the gate opens."""
    work = {"name": f"{name}-hung", "gate": str(gate)}
    for number in range(DEFAULT_LIMIT):
        pool.submit(world.call_timers, **callback_body(world, f"{name}-{number}", then=work))

    eventually(lambda: len(world.events(work["name"])) == DEFAULT_LIMIT)
    return world


def test_a_full_process_responds_that_it_is_busy(full: World, name: str) -> None:
    response = full.call_timers(**callback_body(full, name))

    assert (response.status_code, response.headers.get("xcron-busy")) == (429, "true")
    assert response.headers["xcron-handler-ms"].isdigit()
    assert full.sql.effects(name) == ["placed"]


def test_busy_responses_use_no_attempts(full: World, name: str, gate: Path) -> None:
    before = full.balancer.busy_responses
    full.post("/place", name=name, after_ms=0, retry="none").raise_for_status()
    eventually(lambda: full.balancer.busy_responses >= before + 2)
    task = full.sql.task_of(name)

    gate.touch()

    outcome = full.outcome(task)
    assert (outcome["verdict"], outcome["attempts"]) == ("delivered", 1)
    assert is_released(full, name)


def test_only_one_slot_is_reserved(full: World, name: str, gate: Path, pool: ThreadPoolExecutor) -> None:
    work = {"name": f"{name}-price", "gate": str(gate)}
    pool.submit(full.call_timers, **callback_body(full, f"{name}-first", handler="price", then=work))
    eventually(lambda: full.events(work["name"]))

    assert full.call_timers(**callback_body(full, name, handler="price")).status_code == 429
    assert full.call_timers(key=name, token="without-a-handler").status_code == 429


def test_a_timer_with_its_own_flow_needs_no_slot(full: World, name: str) -> None:
    assert full.call_timers(**callback_body(full, name, flow="own")).status_code == 200


def test_reconcile_needs_no_slot(full: World) -> None:
    full.reconcile()


def test_hung_calls_and_their_backlog_do_not_stop_another_handler(world: World, name: str, gate: Path) -> None:
    work = {"name": f"{name}-hung", "gate": str(gate)}
    keys = [f"{name}-{number}" for number in range(10)]
    for key in keys:
        world.post("/place", name=key, after_ms=0, then=work).raise_for_status()
    eventually(lambda: len(world.events(work["name"])) >= DEFAULT_LIMIT)

    world.post("/place", name=name, after_ms=0, handler="price").raise_for_status()
    eventually(lambda: world.sql.effects(name) == ["placed", "priced"])
    assert world.events(work["name"]) == ["began"] * DEFAULT_LIMIT

    gate.touch()
    assert all(is_released(world, key) for key in keys)
