"""An SDK that offers batches runs each timer of one alone, and lists all that it has not committed."""

import json
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from support import PATIENCE, eventually, signed

from orders import callback_body
from test_capacity import DEFAULT_LIMIT
from world import World

BATCH_SECS_MAX = 0.5


@pytest.fixture(scope="module")
def opened(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with World() as world:
        yield world.open_one_process(tmp_path_factory.mktemp("batches"))


def send_batch(world: World, calls: list[dict[str, object]], attempt: int = 1) -> httpx.Response:
    """Sends the bodies of timers in one request. A run's id is its timer's key."""
    shared = {"due": "2027-01-01T00:00:00.000Z", "attempt": attempt, "generation": 1}
    runs = [shared | {"id": call["key"], "task": f"timer-{call['token']}-0", "body": call} for call in calls]

    extra = {"content-type": "application/json", "xcron-batch": str(len(runs)), "xcron-timeout": "600"}
    headers, body = signed(json.dumps(runs).encode(), id=uuid.uuid4().hex, secret=world.secret, extra=extra)
    del headers["Xcron-Task-Id"]
    return httpx.post(world.url + "/xcron/timers", headers=headers, content=body, timeout=PATIENCE)


def test_a_quick_timer_offers_batches(world: World) -> None:
    eventually(lambda: world.call_timers(key="absent", token="absent").headers.get("xcron-batch-max") == "16")


def test_a_failing_timer_leaves_the_others_of_its_batch_committed(world: World) -> None:
    def effects_if_in_time() -> list[list[str]] | None:
        """On a busy machine, a batch may also list the timers for which it had no time."""
        before, failing, after = (uuid.uuid4().hex for _ in range(3))
        work = {"name": f"{failing}-release", "fail": "raise"}
        calls = [callback_body(world, before), callback_body(world, failing, then=work), callback_body(world, after)]

        response = send_batch(world, calls)

        assert response.headers["xcron-handler-ms"].isdigit()
        assert failing in response.json()["failed"]
        if response.json()["failed"] != [failing]:
            return None
        return [world.sql.effects(key) for key in (before, failing, after)]

    assert eventually(effects_if_in_time) == [["placed", "released"], ["placed"], ["placed", "released"]]


def test_a_timer_without_a_row_is_left_to_its_single_callback(world: World, name: str) -> None:
    assert send_batch(world, [{"key": name, "token": "absent", "handler": "release"}]).json() == {"failed": [name]}


def test_the_retry_of_a_task_with_its_own_batch_setting_can_end(world: World, name: str) -> None:
    call = {"key": name, "token": "absent", "handler": "release"}

    assert send_batch(world, [call], attempt=2).json() == {"failed": []}


def test_a_batch_waits_for_its_slow_timer_and_starts_no_other(
    world: World, name: str, gate: Path, pool: ThreadPoolExecutor
) -> None:
    slow = callback_body(world, f"{name}-slow", then={"name": f"{name}-work", "gate": str(gate)})
    sending = pool.submit(send_batch, world, [slow, callback_body(world, name)])
    eventually(lambda: world.events(f"{name}-work"))

    time.sleep(BATCH_SECS_MAX + 0.1)
    gate.touch()

    assert sending.result().json() == {"failed": [name]}
    assert (world.sql.effects(f"{name}-slow"), world.sql.effects(name)) == (["placed", "released"], ["placed"])


def test_a_full_process_declines_a_batch(world: World, name: str, gate: Path, pool: ThreadPoolExecutor) -> None:
    work = {"name": f"{name}-hung", "gate": str(gate)}
    for number in range(DEFAULT_LIMIT):
        pool.submit(world.call_timers, **callback_body(world, f"{name}-{number}", then=work))
    eventually(lambda: len(world.events(work["name"])) == DEFAULT_LIMIT)
    calls = [callback_body(world, name)]

    eventually(lambda: send_batch(world, calls).headers.get("xcron-busy") == "true")

    assert world.sql.effects(name) == ["placed"]
