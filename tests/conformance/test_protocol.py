"""The rules that every SDK follows so that processes of different releases can share tables, and xcron can alert."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from support import eventually

from apps.drivers import connect
from orders import armed, is_released, make_overdue, next_check_ms
from test_callbacks import send
from test_jobs import start
from test_store import credit
from world import DATABASE, World


def failing(world: World, name: str, retry: object) -> str:
    """Returns the task of a timer whose first attempt has failed."""
    task = armed(world, name, then={"name": f"{name}-release", "fail": "raise"})
    world.client.patch_task(task, retry=retry, schedule={"after": "0s"})
    eventually(lambda: world.client.get_task(task)["health"] in ("retrying", "failed"))
    return task


def test_a_task_that_is_retrying_is_left_alone(world: World, name: str) -> None:
    task = failing(world, name, {"initial_delay": "5h", "max_delay": "5h"})
    planned = world.client.get_task(task)["retrying"]

    make_overdue(world, name)
    eventually(lambda: next_check_ms(world, name) > 1)

    assert (world.sql.task_of(name), world.client.get_task(task)["retrying"]) == (task, planned)


def test_a_failed_timer_is_redriven_and_stays_open(world: World, name: str) -> None:
    task = failing(world, name, "none")
    make_overdue(world, name)
    eventually(lambda: world.outcome(task)["trigger"] == "redrive")
    assert (world.sql.task_of(name), world.client.get_task(task)["open_failures"]) == (task, 1)


def test_a_resolved_timer_gets_a_new_task_with_its_original_due_time(world: World, name: str) -> None:
    task = failing(world, name, "none")
    world.client.resolve(fires=[{"task": task, "fire_id": world.outcome(task)["fire_id"]}], note="by mistake")
    make_overdue(world, name)
    eventually(lambda: world.sql.task_of(name) != task)
    assert world.client.get_task(world.sql.task_of(name))["name"] == f"{name} (due 1970-01-01T00:00:01Z)"
    world.post("/pay", name=name)


def test_a_timer_that_is_retrying_at_another_url_moves(world: World, name: str) -> None:
    task = armed(world, name)
    world.client.patch_task(task, callback={"url": world.url + "/old/xcron/path"}, schedule={"after": "0s"})
    eventually(lambda: world.client.get_task(task)["health"] != "scheduled")
    make_overdue(world, name)
    eventually(lambda: world.sql.effects(name) == ["placed", "released"])


def test_the_lost_task_of_a_very_late_timer_is_replaced_after_three_minutes(world: World, name: str) -> None:
    task = armed(world, name)
    world.client.pause_task(task)
    make_overdue(world, name)
    eventually(lambda: next_check_ms(world, name) > 1)

    world.client.delete_task(task)
    world.sql(f"UPDATE xcron_timers SET check_ms = check_ms - 180000 WHERE id = '{name}'")
    world.reconcile()

    assert is_released(world, name)


def test_the_retry_of_a_handler_that_committed_by_itself_is_no_success(world: World, name: str) -> None:
    world.sql(f"INSERT INTO xcron_timers VALUES ('xcron-running-c0ffee', '', '', 0, 0, {int(time.time() * 2000)})")
    statuses = [world.call_timers(key=name, token=token).status_code for token in ("c0ffee", "decade")]
    world.sql("DELETE FROM xcron_timers WHERE id = 'xcron-running-c0ffee'")
    assert statuses == [500, 200]


# SQLite has no row locks, and cannot add a constraint to a table.
if DATABASE != "sqlite":

    def test_a_marker_outlasts_the_retries_and_the_open_failure(world: World, name: str) -> None:
        armed(world, name)
        ((token,),) = world.sql(f"SELECT token FROM xcron_timers WHERE id = '{name}'")
        failure_expires_ms = int(time.time() * 1000) + (3 + 14) * 86_400_000

        # No other transaction can see the marker, so the database checks it.
        condition = f"id <> 'xcron-running-{token}' OR check_ms > {failure_expires_ms}"
        world.sql(f"ALTER TABLE xcron_timers ADD CONSTRAINT marker_lasts CHECK ({condition})")
        response = world.call_timers(key=name, token=token)
        world.sql("ALTER TABLE xcron_timers DROP CONSTRAINT marker_lasts")

        assert (response.status_code, world.sql.effects(name)) == (200, ["placed", "released"])

    def test_a_callback_gives_up_on_a_locked_key(world: World, name: str) -> None:
        with closing(connect(world.sql.url)) as migration:
            migration.cursor().execute(f"INSERT INTO xcron_timers VALUES ('{name}', 'a', '', 0, 0, 0)")
            response = world.call_timers(key=name, token="a")

        assert (response.status_code, response.headers.get("xcron-busy")) == (409, None)
        assert response.headers["xcron-handler-ms"].isdigit()


def test_a_renewal_leaves_the_row_of_the_run_alone(
    world: World, name: str, gate: Path, pool: ThreadPoolExecutor
) -> None:
    def expiry(id: str) -> int:
        return world.sql(f"SELECT check_ms FROM xcron_runs WHERE id = '{id}'")[0][0]

    pool.submit(credit, world, 0, name, gate=str(gate))
    eventually(lambda: world.events(name))
    run, lease = expiry(name), expiry(f"lease:{name}")
    eventually(lambda: expiry(f"lease:{name}") > lease)
    assert expiry(name) == run


def test_the_lower_generation_of_a_new_cluster_is_accepted(world: World, name: str) -> None:
    assert send(world, name, generation=9) == 200
    world.sql(f"UPDATE xcron_runs SET check_ms = check_ms - 60000 WHERE id = 'default/{name}'")
    assert send(world, name, id=f"{name}1", generation=1) == 200


def test_a_failed_job_reports_its_trace_and_instance(world: World, name: str) -> None:
    start(world, name, fail="raise")
    *trace, instance = world.outcome(name)["log"][-1]["report"]["output"].splitlines()
    assert (len(trace) > 1, instance.partition(" ")[0]) == (True, "Instance:")
