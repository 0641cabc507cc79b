"""The promise of doc/reference/timers.md, one race at a time."""

import time
import uuid

import pytest
from support import eventually

from orders import HOUR, armed, is_released


def tasks_of(world, name):
    return [task["id"] for task in world.client.list_tasks(id_prefix="timer-", search=name)]


def held(world, pool, gate, **order):
    """An order whose task exists while its transaction is open. A busy machine may need several tries."""
    for _ in range(10):
        name = uuid.uuid4().hex
        gate.unlink(missing_ok=True)
        placing = pool.submit(world.post, "/place", name=name, after_ms=0, gate=str(gate), **order)
        eventually(lambda name=name: world.events(name))
        # The callback arrives meanwhile.
        time.sleep(1.5)
        tasks = tasks_of(world, name)
        gate.touch()
        placing.result()
        if tasks:
            return name, world.outcome(tasks[0])["verdict"]
    raise AssertionError("`schedule` never created a task")


def test_a_callback_waits_for_a_slow_commit(world, unaided, gate, pool):
    name, verdict = held(world, pool, gate)
    assert (verdict, world.sql.effects(name)) == ("delivered", ["placed", "released"])


def test_a_timer_that_was_rolled_back_never_runs(world, gate, pool):
    name, verdict = held(world, pool, gate, fail="raise")
    assert (verdict, world.sql.effects(name), world.sql.task_of(name)) == ("delivered", [], None)


def test_a_payment_waits_for_a_release_and_loses(world, name, gate, pool):
    world.post("/place", name=name, after_ms=0, then={"name": f"{name}-release", "gate": str(gate)})
    eventually(lambda: world.events(f"{name}-release"))
    paying = pool.submit(world.post, "/pay", name=name)
    time.sleep(0.5)
    gate.touch()
    assert (paying.result().status_code, world.sql.effects(name)) == (200, ["placed", "released"])


def test_a_task_is_deleted_only_after_its_cancel_has_committed(world, name):
    world.post("/place", name=name, after_ms=HOUR)
    eventually(lambda: world.sql.task_of(name) in tasks_of(world, name))
    world.post("/pay", name=name, ms=1500, fail="raise")
    assert tasks_of(world, name)
    world.post("/pay", name=name)
    eventually(lambda: not tasks_of(world, name))
    assert world.sql.effects(name) == ["paid", "placed"]


def test_a_replaced_timer_never_runs(world, name):
    world.post("/place", name=name, after_ms=HOUR)
    old = eventually(lambda: next(world.client.list_tasks(search=name), None))
    world.post("/place", name=name, after_ms=HOUR)
    world.client.put_task(name, schedule={"after": "0s"}, callback=old["callback"])
    assert (world.outcome(name)["verdict"], world.sql.effects(name)) == ("delivered", ["placed", "placed"])
    world.post("/place", name=name, after_ms=0)
    assert is_released(world, name)


def test_keys_are_compared_exactly(world, name):
    keys = [f"{name} {end}" for end in ("e", "E", "é", "订单?%s$1")]
    for key in keys:
        world.post("/place", name=key, at="2020-01-01T00:00:00Z", then={"name": key}).raise_for_status()
    eventually(lambda: all(world.events(key).count("done") == 2 for key in keys))


@pytest.mark.parametrize("fail", ["raise", "respond"])
def test_a_handler_that_fails_writes_nothing(world, name, fail):
    world.post("/place", name=name, after_ms=0, then={"name": f"{name}-release", "fail": fail})
    eventually(lambda: world.events(f"{name}-release"))
    world.post("/pay", name=name)
    assert world.sql.effects(name) == ["paid", "placed"]


def test_an_overdue_timer_is_armed_again_unless_it_is_paused(world, name):
    lost, paused = f"{name}-lost", f"{name}-paused"
    for key, act in (paused, world.client.pause_task), (lost, world.client.delete_task):
        act(armed(world, key))
    eventually(lambda: list(world.client.list_tasks(status="paused", search=paused)))
    world.sql(f"UPDATE xcron_timers SET due_ms = 1, check_ms = 1 WHERE id IN ('{lost}', '{paused}')")
    assert is_released(world, lost)
    world.post("/pay", name=paused)
    assert world.sql.effects(paused) == ["paid", "placed"]


def test_a_rejected_definition_is_an_error_at_the_call(world, name):
    # While xcron counts as down, the row is stored as it is.
    assert "flow" in eventually(lambda: world.post("/place", name=name, after_ms=HOUR, flow="no such name").text)
    world.post("/pay", name=name)


def test_a_connection_without_a_transaction_is_an_error(world, name):
    assert "no transaction" in world.post("/place", name=name, after_ms=0, loose=True).text
    assert not world.sql.task_of(name)


def test_a_missing_table_is_an_error_with_the_statements_of_the_manual(world, name):
    world.sql("ALTER TABLE xcron_timers RENAME TO hidden")
    try:
        error = world.post("/place", name=name, after_ms=0).text
    finally:
        world.sql("ALTER TABLE hidden RENAME TO xcron_timers")
    assert ";\n".join(statement for statement in world.sql.schema if "xcron_timers" in statement) in error


def test_orders_go_on_in_an_outage_and_a_bad_one_is_reported(world, name, reconciler):
    with world.outage():
        world.post("/place", name=f"{name}-bad", after_ms=0, flow="no such name").raise_for_status()
        world.post("/place", name=name, after_ms=0).raise_for_status()
        world.post("/place", name=f"{name}-later", after_ms=HOUR).raise_for_status()
    assert is_released(world, name)

    def history():
        return world.client.request("GET", f"/v1/tasks/{reconciler}/fires")

    def successes():
        return world.client.get_task(reconciler)["counts"]["delivered"]

    eventually(lambda: f"{name}-bad" in str(history()))
    before = successes()
    world.post("/pay", name=f"{name}-bad")
    eventually(lambda: successes() > before)
    assert world.sql.effects(f"{name}-later") == ["placed"]
