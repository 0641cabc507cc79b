"""An application moves to another URL, or restarts with another database: a copy of its own, or the wrong one."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support import eventually

from databases import Database
from orders import armed, callback_body, found_nothing, is_released
from world import World


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[World]:
    with World() as world:
        yield world.open_one_process(tmp_path)


def restart_with(world: World, database: Database) -> None:
    world.apps[0].kill()
    world.apps[0].environment["DATABASE_URL"] = database.url
    world.sql = database
    world.start_apps()


def test_timers_follow_a_database_that_moves(world: World) -> None:
    pending = armed(world, "pending")
    paid = callback_body(world, "paid")
    world.post("/pay", name="paid").raise_for_status()
    world.reconcile()

    moved = world.sql.create_sibling("moved")
    world.sql.copy_rows_to(moved)
    restart_with(world, moved)

    world.client.patch_task(pending, schedule={"after": "0s"})
    assert is_released(world, "pending")
    assert found_nothing(world.call_timers(**paid))
    assert callback_body(world, "new")["database"] == moved.fingerprint() != paid["database"]


def test_a_timer_follows_a_bulk_move_without_a_new_task(world: World, name: str) -> None:
    task = armed(world, name)
    world.client.patch_task(task, callback={"url": "http://127.0.0.1:9/xcron/timers"}, schedule={"after": "0s"})
    eventually(lambda: world.client.get_task(task)["health"] == "retrying")

    move = {"filter": {}, "action": "update", "update": {"from": "http://127.0.0.1:9", "to": world.url}}
    preview = world.client.request("POST", "/v1/tasks:bulk", json={**move, "dry_run": True})
    world.client.request("POST", "/v1/tasks:bulk", json={**move, "confirm": preview["confirm"]})

    assert is_released(world, name)
    eventually(lambda: world.client.get_task(task)["counts"]["delivered"] == 1)


def test_a_timer_is_retried_until_it_reaches_its_database(world: World, name: str) -> None:
    task = armed(world, name)
    right = world.sql

    restart_with(world, right.create_sibling("wrong"))
    world.reconcile()
    world.client.patch_task(task, schedule={"after": "0s"})
    eventually(lambda: world.client.get_task(task)["health"] == "retrying")

    restart_with(world, right)
    assert is_released(world, name)
