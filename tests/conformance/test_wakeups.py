"""The task that wakes a timer, and the responses to its callback, as tests/conformance/protocol.md specifies them."""

import re
import time

import pytest
from support import eventually

from databases import digest
from orders import HOUR, armed, callback_body, found_nothing, is_released
from world import World

NEVER_MS = 253402300799000
DAY_MS = 24 * HOUR


def unknown_stamp(age_days: int = 0) -> str:
    return f"s{int(time.time() * 1000) - age_days * DAY_MS}123456789"


@pytest.mark.parametrize("handler", ["release", "price"])
def test_a_task_names_its_handler_and_database(world: World, name: str, handler: str) -> None:
    world.reconcile()
    task = world.client.get_task(armed(world, name, handler=handler))

    stamp = task["callback"]["body"]["database"]
    token = task["id"].split("-")[1]
    body = {"key": name, "token": token, "handler": handler, "database": stamp}
    assert (task["flow"], task["callback"]["body"]) == (f"{world.timers_flow}:{handler}", body)
    assert world.sql.has_stamp(stamp)


def test_a_task_has_the_digest_of_its_key_as_a_label(world: World, name: str) -> None:
    key = f"{name} 订单"

    assert world.client.get_task(armed(world, key))["labels"] == {"xcron-key": digest(key)}


def test_a_timer_with_history_is_found_after_its_run(world: World, name: str) -> None:
    world.post("/place", name=name, after_ms=0, history_ms=90 * DAY_MS).raise_for_status()
    assert is_released(world, name)

    (task,) = eventually(lambda: list(world.client.list_tasks(label=f"xcron-key={digest(name)}", health="succeeded")))
    assert task["history"]["for"] == "90d"


@pytest.mark.usefixtures("reconciler")
def test_a_new_application_has_no_fixed_limit(world: World) -> None:
    assert world.timers_limit() is None


def test_retries_are_persistent_by_default(world: World, name: str) -> None:
    assert world.client.get_task(armed(world, name))["retry"]["persistent"]


def test_a_replacement_has_the_options_of_the_first_task(world: World, name: str) -> None:
    world.reconcile()
    options = {"flow": "own", "retry": "none", "overdue_after_ms": 120_000, "history_ms": 90 * DAY_MS}
    first = world.client.get_task(armed(world, name, **options))

    world.client.delete_task(first["id"])
    world.sql(f"UPDATE xcron_timers SET check_ms = 1 WHERE id = '{name}'")
    world.reconcile()
    eventually(lambda: world.sql.task_of(name) != first["id"])

    for task in first, world.client.get_task(world.sql.task_of(name)):
        assert (task["flow"], task["retry"]["max_attempts"], task["overdue_after"]) == ("own", 1, "2m")
        assert task["history"]["for"] == "90d"
        stamp = task["callback"]["body"]["database"]
        assert task["callback"]["body"] == first["callback"]["body"] | {"own_flow": True, "database": stamp}
        assert world.sql.has_stamp(stamp)


@pytest.mark.parametrize(("fail", "status"), [(None, 200), ("raise", 500)])
def test_a_response_includes_the_time_of_its_handler(world: World, name: str, fail: str | None, status: int) -> None:
    response = world.call_timers(**callback_body(world, name, then={"name": name, "ms": 60, "fail": fail}))

    assert (response.status_code, response.headers.get("xcron-busy")) == (status, None)
    assert int(response.headers["xcron-handler-ms"]) >= 50


def test_a_cancelled_timer_has_nothing_to_do(world: World, name: str) -> None:
    body = callback_body(world, name)
    world.post("/pay", name=name).raise_for_status()

    response = world.call_timers(**body)

    assert found_nothing(response)
    assert world.sql.effects(name) == ["paid", "placed"]
    assert response.headers["xcron-handler-ms"].isdigit()


def test_a_callback_with_only_a_key_and_a_token_runs_once(world: World, name: str) -> None:
    token = callback_body(world, name)["token"]

    first = world.call_timers(key=name, token=token)
    repeat = world.call_timers(key=name, token=token)

    assert (first.status_code, first.headers.get("xcron-capture")) == (200, None)
    assert found_nothing(repeat)
    assert world.sql.effects(name) == ["placed", "released"]


def test_reconcile_writes_a_stamp_that_lasts_90_days(world: World) -> None:
    world.reconcile()

    row_id, *values = max(world.sql("SELECT * FROM xcron_runs WHERE id LIKE 'xcron-database-s%'"))
    stamp = re.fullmatch(r"xcron-database-s([0-9]{13})[0-9]{9}", row_id)
    assert values == ["", 0, int(stamp[1]) + 90 * DAY_MS]


def test_a_callback_fails_in_a_database_without_its_stamp(world: World, name: str) -> None:
    response = world.call_timers(key=name, token=name, handler="release", database=unknown_stamp())

    assert response.status_code == 500
    assert "run: xcron task delete --prefix timer- --health retrying" in response.text


def test_a_stamp_that_may_have_expired_is_not_checked(world: World, name: str) -> None:
    assert found_nothing(world.call_timers(key=name, token=name, handler="release", database=unknown_stamp(90)))


def test_a_digest_of_release_0_5_succeeds_only_where_that_release_has_recorded_it(world: World, name: str) -> None:
    def status(digest: str) -> int:
        return world.call_timers(key=name, token=name, handler="release", database=digest).status_code

    assert status("b" * 16) == 500

    world.sql(f"INSERT INTO xcron_runs VALUES ('xcron-database-{'a' * 16}', '', 0, {NEVER_MS})")
    assert (status("a" * 16), status("b" * 16)) == (200, 500)


def test_a_removed_handler_names_the_statement_that_ends_its_timer(world: World, name: str) -> None:
    body = callback_body(world, name) | {"handler": "removed"}
    world.sql(f"""UPDATE xcron_timers SET definition = '{{"handler":"removed"}}' WHERE id = '{name}'""")

    response = world.call_timers(**body)
    statement = f"DELETE FROM xcron_timers WHERE id = '{name}'"
    assert (response.status_code, "no timer handler" in response.text, statement in response.text) == (500, True, True)

    world.sql(statement)
    assert found_nothing(world.call_timers(**body))


def test_the_same_key_does_not_hide_the_wrong_database(world: World, name: str) -> None:
    body = callback_body(world, name) | {"token": name, "database": unknown_stamp()}

    assert (world.call_timers(**body).status_code, world.sql.effects(name)) == (500, ["placed"])


def test_a_callback_that_finds_its_token_runs_whatever_its_database(world: World, name: str) -> None:
    body = callback_body(world, name) | {"database": unknown_stamp()}

    assert (world.call_timers(**body).status_code, world.sql.effects(name)) == (200, ["placed", "released"])
