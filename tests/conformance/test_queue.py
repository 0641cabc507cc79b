"""`schedule` leaves a distant timer's task to a queue, and `reconcile` makes up for what the queue loses."""

import json
import time
import uuid

from support import eventually

from orders import HOUR, is_due_in_time, next_check_ms, place_without_waiting
from world import World


def store_without_task(world: World, name: str, **options: object) -> None:
    """Stores the row that a crash leaves behind. It was set with a delay of two hours, of which one remains."""
    definition = json.dumps({"handler": "release", "after_ms": 2 * HOUR, **options})
    due_ms = int(time.time() * 1000) + HOUR
    world.sql(f"INSERT INTO xcron_timers VALUES ('{name}', '{uuid.uuid4().hex}', '{definition}', {due_ms}, 0, 0)")


def test_a_distant_timer_gets_its_task_outside_the_transaction(world: World, unaided: None) -> None:
    name = place_without_waiting(world)
    (task,) = world.client.list_tasks(search=name)

    world.reconcile()
    eventually(lambda: next_check_ms(world, name))
    assert world.sql.task_of(name) == task["id"]


def test_a_timer_that_is_due_soon_has_its_task_at_the_commit(world: World, unaided: None) -> None:
    def has_task_at_once() -> bool:
        """On a busy machine, xcron can count as down."""
        name = uuid.uuid4().hex
        world.post("/place", name=name, after_ms=8000).raise_for_status()
        rows = world.sql(f"SELECT check_ms FROM xcron_timers WHERE id = '{name}'")
        world.post("/pay", name=name).raise_for_status()
        return bool(rows and rows[0][0])

    place_without_waiting(world)

    eventually(has_task_at_once)


def test_reconcile_creates_a_lost_task_with_the_remaining_delay(world: World, name: str) -> None:
    store_without_task(world, name)

    eventually(lambda: world.reconcile() or next_check_ms(world, name))

    assert world.sql.task_of(name).endswith("-0")
    assert is_due_in_time(world, name)


def test_reconcile_names_a_new_timer_that_xcron_refuses(world: World, name: str, unaided: None) -> None:
    store_without_task(world, name, flow="no such name")

    try:
        eventually(lambda: name in world.call_timers(reconcile="now").text)
    finally:
        world.sql(f"DELETE FROM xcron_timers WHERE id = '{name}'")
