"""The limits and pauses that a person sets apply to every handler, and the default limit of 0.4.0 is retired."""

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import xcron
from support import eventually

from orders import is_released, most_at_once
from world import DATABASE, World

LABEL = "xcron-default-limit"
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


def leave_old_setup(world: World, concurrency: int, label: str | None, rate: str | None = None) -> None:
    """Stores the flow and the task of an earlier setup. The task is manual until the application replaces it."""
    world.client.put_flow(world.timers_flow, concurrency=concurrency, rate=rate)
    labels = {LABEL: label} if label else {}
    callback = {"url": world.url}
    world.client.put_task(world.reconciler, revive=True, schedule={"manual": True}, callback=callback, labels=labels)


def set_up(world: World) -> str:
    """Starts the application, and returns the label that its setup has written."""

    def label() -> str | None:
        with suppress(xcron.RejectedError):
            task = world.client.get_task(world.reconciler)
            if task["schedule"].get("every"):
                return task["labels"][LABEL]
        return None

    world.start_apps()
    return eventually(label)


def test_a_limit_of_three_from_before_the_first_setup_stays(stopped: World) -> None:
    stopped.client.put_flow(stopped.timers_flow, concurrency=3)

    assert (set_up(stopped), stopped.timers_limit()) == ("none", 3)


def test_the_old_limit_is_removed_five_intervals_after_the_last_old_setup(stopped: World) -> None:
    leave_old_setup(stopped, 3, label=None)
    began = int(time.time())

    stopped.start_apps()
    eventually(lambda: stopped.timers_limit() is None)

    assert time.time() >= began + 5
    eventually(lambda: stopped.client.get_task(stopped.reconciler)["labels"] == {LABEL: "none"})


@pytest.mark.parametrize(
    ("concurrency", "label", "expected"),
    [
        pytest.param(3, "4102444800", ("4102444800", 3), id="an old process may be left"),
        pytest.param(3, "none", ("none", 3), id="a person has set three"),
        pytest.param(4, "1", ("none", 4), id="a person has changed the old limit"),
    ],
)
def test_a_limit_stays(stopped: World, concurrency: int, label: str, expected: tuple[str, int]) -> None:
    leave_old_setup(stopped, concurrency, label)

    assert (set_up(stopped), stopped.timers_limit()) == expected


def test_a_rate_and_a_pause_outlast_the_old_limit(stopped: World) -> None:
    leave_old_setup(stopped, 3, label="1", rate="50/s")
    stopped.client.pause_flow(stopped.timers_flow)

    set_up(stopped)
    flow = stopped.client.get_flow(stopped.timers_flow)
    stopped.client.resume_flow(stopped.timers_flow)

    assert (flow["concurrency"], flow["rate"], bool(flow["paused"])) == (None, "50/s", True)


def test_an_explicit_concurrency_of_three_stays(stopped: World) -> None:
    leave_old_setup(stopped, 3, label="1")
    stopped.apps[0].environment["TIMERS_CONCURRENCY"] = "3"

    assert (set_up(stopped), stopped.timers_limit()) == ("none", 3)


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
