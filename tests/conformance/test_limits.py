"""The limits and pauses that a person sets apply to every handler."""

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import xcron
from support import eventually

from orders import is_released, most_at_once
from world import DATABASE, World

# A change of a flow takes effect within two seconds.
FLOW_CHANGE_SECS = 2


@pytest.fixture(scope="module")
def opened(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with World() as world:
        yield world.open_one_process(tmp_path_factory.mktemp("limits"), RECONCILE_SECS="1")


@pytest.fixture
def stopped(opened: World) -> World:
    """A world whose application has never set up, as far as xcron can tell. The test starts the application."""
    opened.apps[0].kill()
    opened.apps[0].environment.pop("TIMERS_CONCURRENCY", None)
    opened.client.put_flow(opened.timers_flow)
    opened.client.batch([{"delete": opened.reconciler}])
    return opened


def set_up(world: World) -> None:
    """Starts the application, and waits for the last step of its setup."""

    def has_reconciler() -> bool:
        with suppress(xcron.RejectedError):
            return world.client.get_task(world.reconciler)["status"] == "pending"
        return False

    world.start_apps()
    eventually(has_reconciler)


def test_a_limit_from_before_the_first_setup_stays(stopped: World) -> None:
    stopped.client.put_flow(stopped.timers_flow, concurrency=3)

    set_up(stopped)

    assert stopped.timers_limit() == 3


def test_a_rate_and_a_pause_outlast_an_explicit_concurrency(stopped: World) -> None:
    stopped.client.put_flow(stopped.timers_flow, concurrency=4, rate="50/s")
    stopped.client.pause_flow(stopped.timers_flow)
    stopped.apps[0].environment["TIMERS_CONCURRENCY"] = "3"

    set_up(stopped)
    flow = stopped.client.get_flow(stopped.timers_flow)
    stopped.client.resume_flow(stopped.timers_flow)

    assert (flow["concurrency"], flow["rate"], bool(flow["paused"])) == (3, "50/s", True)


@pytest.mark.parametrize("paused", ["timers", "target"])
def test_a_pause_stops_every_handler(world: World, name: str, paused: str) -> None:
    flow = world.timers_flow if paused == "timers" else world.url
    world.client.pause_flow(flow)
    time.sleep(FLOW_CHANGE_SECS)

    for handler in "release", "price":
        world.post("/place", name=f"{name}-{handler}", after_ms=0, handler=handler, then={"name": name})
    time.sleep(2)
    during_pause = world.events(name)
    world.client.resume_flow(flow)

    assert during_pause == []
    eventually(lambda: world.events(name).count("done") == 2)


# SQLite runs one handler at a time.
if DATABASE != "sqlite":

    def test_a_limit_applies_to_all_handlers_together(stopped: World, name: str) -> None:
        stopped.client.put_flow(stopped.timers_flow, concurrency=1)
        set_up(stopped)
        time.sleep(FLOW_CHANGE_SECS)

        for number, handler in enumerate(["release", "price"] * 3):
            stopped.post("/place", name=f"{name}-{number}", after_ms=0, handler=handler, then={"name": name, "ms": 300})

        eventually(lambda: stopped.events(name).count("done") == 6)
        assert most_at_once(stopped.events(name)) == 1

    @pytest.mark.parametrize("source", ["option", "flow"])
    def test_an_explicit_concurrency_raises_the_limit(stopped: World, name: str, gate: Path, source: str) -> None:
        if source == "option":
            stopped.apps[0].environment["TIMERS_CONCURRENCY"] = "5"
        else:
            stopped.client.put_flow(stopped.timers_flow, concurrency=5)
        set_up(stopped)

        keys = [f"{name}-{number}" for number in range(8)]
        for key in keys:
            stopped.post("/place", name=key, after_ms=0, then={"name": name, "gate": str(gate)})
        eventually(lambda: len(stopped.events(name)) >= 5)
        gate.touch()

        assert all(is_released(stopped, key) for key in keys)
        assert (stopped.timers_limit(), most_at_once(stopped.events(name))) == (5, 5)
