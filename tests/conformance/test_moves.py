"""An application moves to another URL, or restarts with another database: its own on a new server, or the wrong one."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support import eventually

from databases import Database, serve
from orders import armed, callback_body, found_nothing, is_released
from world import DATABASE, World

STAMPS = "SELECT id FROM xcron_runs WHERE id LIKE 'xcron-database-%'"


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[World]:
    with World() as world:
        yield world.open_one_process(tmp_path)


def restart_with(world: World, database: Database) -> None:
    world.apps[0].kill()
    world.apps[0].environment["DATABASE_URL"] = database.url
    world.sql = database
    world.start_apps()


def test_timers_follow_a_restore_onto_a_new_server(world: World) -> None:
    world.reconcile()
    pending = armed(world, "pending")
    paid = callback_body(world, "paid")
    world.post("/pay", name="paid").raise_for_status()

    world.apps[0].kill()
    moved = world.enter_context(serve(DATABASE))
    world.sql.copy_rows_to(moved)
    restart_with(world, moved)

    world.client.patch_task(pending, schedule={"after": "0s"})
    assert is_released(world, "pending")
    assert found_nothing(world.call_timers(**paid))
    assert moved.has_stamp(callback_body(world, "new")["database"])


def test_a_timer_follows_a_bulk_move_without_a_new_task(world: World, name: str) -> None:
    task = armed(world, name)
    world.client.patch_task(task, callback={"url": "http://127.0.0.1:9/xcron/timers"}, schedule={"after": "0s"})
    eventually(lambda: world.client.get_task(task)["health"] == "retrying")

    move = {"filter": {}, "action": "update", "update": {"from": "http://127.0.0.1:9", "to": world.url}}
    preview = world.client.request("POST", "/v1/tasks:bulk", json={**move, "dry_run": True})
    world.client.request("POST", "/v1/tasks:bulk", json={**move, "confirm": preview["confirm"]})

    assert is_released(world, name)
    eventually(lambda: world.client.get_task(task)["counts"]["delivered"] == 1)


def test_a_timer_is_retried_until_it_reaches_the_right_clone(world: World, name: str) -> None:
    world.reconcile()
    world.apps[0].kill()
    right, wrong = (world.sql.create_sibling(shard) for shard in ("shard1", "shard2"))
    for clone in right, wrong:
        world.sql.copy_rows_to(clone)

    restart_with(world, right)
    eventually(lambda: world.reconcile() or len(right(STAMPS)) > len(wrong(STAMPS)))
    task = armed(world, name)

    restart_with(world, wrong)
    world.reconcile()
    world.client.patch_task(task, schedule={"after": "0s"})
    eventually(lambda: world.client.get_task(task)["health"] == "retrying")

    restart_with(world, right)
    assert is_released(world, name)
