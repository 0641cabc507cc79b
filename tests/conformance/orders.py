"""Steps that the tests of timers share."""

import time
import uuid
from datetime import datetime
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


def place_without_waiting(world: World) -> str:
    """Places orders until `schedule` leaves one's task to the queue, and returns that one's name. Needs `unaided`."""

    def place() -> str | None:
        name = uuid.uuid4().hex
        world.post("/place", name=name, after_ms=HOUR).raise_for_status()
        if next_check_ms(world, name):
            return None

        # While xcron counts as down, nothing is queued.
        for _ in range(20):
            if list(world.client.list_tasks(search=name)):
                return name
            time.sleep(0.1)
        return None

    return eventually(place)


def is_due_in_time(world: World, name: str) -> bool:
    """Whether the timer's task is due with its row. A request on a busy machine may add up to a minute."""
    ((due_ms,),) = world.sql(f"SELECT due_ms FROM xcron_timers WHERE id = '{name}'")
    task_due = datetime.fromisoformat(world.client.get_task(world.sql.task_of(name))["next_due_at"])
    return -10 < task_due.timestamp() * 1000 - due_ms < 60_000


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
