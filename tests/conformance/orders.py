"""Steps that the tests of timers share."""

from typing import Any

import httpx
from support import eventually

from world import World

HOUR = 3_600_000


def armed(world: World, name: str, **order: object) -> str:
    """Places an order that is due in an hour, and returns its task once the row and xcron agree on one."""
    world.post("/place", name=name, after_ms=HOUR, **order).raise_for_status()

    def is_armed() -> bool:
        if next_check_ms(world, name):
            return True
        world.reconcile()
        return False

    eventually(is_armed)
    return world.sql.task_of(name)


def callback_body(world: World, name: str, **order: object) -> dict[str, Any]:
    """Places an order that is due in an hour, and returns the body with which a test can call its timer early."""
    return world.client.get_task(armed(world, name, **order))["callback"]["body"]


def next_check_ms(world: World, name: str) -> int:
    return world.sql(f"SELECT check_ms FROM xcron_timers WHERE id = '{name}'")[0][0]


def make_overdue(world: World, name: str) -> None:
    world.sql(f"UPDATE xcron_timers SET due_ms = 1000, check_ms = 1 WHERE id = '{name}'")
    world.reconcile()


def is_released(world: World, name: str) -> bool:
    """Waits until the timer's row is gone, and returns whether its order was released exactly once."""
    eventually(lambda: not world.sql.task_of(name))
    return world.sql.effects(name).count("released") == 1


def found_nothing(response: httpx.Response) -> bool:
    """Returns whether a callback succeeded without running a handler, and has asked xcron to store its response."""
    is_captured = response.headers.get("xcron-capture") == "true"
    return response.status_code == 200 and is_captured and "nothing to do" in response.text


def most_at_once(events: list[str]) -> int:
    """Returns the largest number of calls that had begun and were not done."""
    running = most = 0
    for event in events:
        running += 1 if event == "began" else -1
        most = max(most, running)
    return most
