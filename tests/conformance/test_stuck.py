"""A timer whose handler always fails reaches a person, once. The node runs on the test clock."""

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support import eventually
from xcron.testing import serve

from world import World


@pytest.fixture
def frozen(tmp_path: Path) -> Iterator[World]:
    with World() as world:
        world.open(tmp_path, on_test_clock=True).start_apps()
        yield world


@pytest.fixture
def alerts(frozen: World) -> Iterator[list[dict[str, Any]]]:
    """The messages of the default alert rule."""
    messages = []

    def chat(environ: dict[str, Any], respond: Callable[..., object]) -> list[bytes]:
        messages.append(json.loads(environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))))
        respond("200 OK", [])
        return []

    with serve(chat) as url:
        frozen.client.put_channel("chat", kind="webhook", url=url)
        frozen.client.put_alert("all", channels=["chat"])
        yield messages


def let_pass(world: World, minutes: int) -> None:
    """Advances the node's clock. The application keeps real time, so its rows are aged instead."""
    world.nodes[0].advance(f"{minutes}m")
    world.sql(f"UPDATE xcron_timers SET due_ms = due_ms - {minutes * 60_000}, check_ms = check_ms - {minutes * 60_000}")
    world.reconcile()


def test_a_failing_handler_is_reported_within_20_minutes(
    frozen: World, alerts: list[dict[str, Any]], record: Callable[[str], None]
) -> None:
    orders = {"order-quick": {"retry": "quick"}, "order-default": {}, "order-patient": {"retry": "patient"}}
    for key, options in orders.items():
        frozen.post("/place", name=key, after_ms=0, then={"name": f"{key}-release", "fail": "raise"}, **options)
    frozen.reconcile()
    tasks = [frozen.sql.task_of(key) for key in orders]
    for _ in range(16):
        let_pass(frozen, 1)
    # The search for overdue work follows real time, but its message waits for the node's clock.
    for _ in range(120):
        if all(task in str(alerts) for task in tasks):
            break
        time.sleep(0.5)
        frozen.nodes[0].advance("2s")
    assert [task for task in tasks if task not in str(alerts)] == []
    record("a failing handler was reported within 20 minutes")
    assert [key for key in orders if key not in str(alerts)] == [], "an alert names the timer's key"

    attempts = {key: len(frozen.events(f"{key}-release")) for key in orders}
    for _ in range(8):
        let_pass(frozen, 45)
    retries = {key: len(frozen.events(f"{key}-release")) - attempts[key] for key in orders}
    assert all(retries.values())
    assert retries["order-quick"] >= 8, "each check redrives a task that has failed"
    assert [frozen.sql.task_of(key) for key in orders] == tasks
    assert not list(frozen.client.list_failed(open=True, task=tasks[1])), "a persistent task does not give up"
    assert eventually(lambda: list(frozen.client.list_failed(open=True, task=tasks[0])))
    assert sum(tasks[0] in str(message) for message in alerts) == 1, "a redrive raises no new alert"
