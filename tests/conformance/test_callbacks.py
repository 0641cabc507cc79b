"""Signatures, repeats, failures and batches."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from support import SECRET, TEST_ID, eventually, signed

from world import HTTP


def send(world, name, order=None, tamper=b"", **options):
    # A receiver that parsed the body first would lose this spacing.
    body = json.dumps({"name": name, "text": "é"} | (order or {}), indent=3, ensure_ascii=False).encode()
    headers, _ = signed(body, **{"id": name, "task": name, "secret": world.secret} | options)
    headers["content-type"] = "application/json"
    return HTTP.post(world.apps[0].url + "/xcron/work", headers=headers, content=body + tamper).status_code


@pytest.mark.parametrize(
    "fault", [{"secret": SECRET}, {"age": 600}, {"age": -600}, {"tamper": b" "}, {"extra": {"Webhook-Signature": ""}}]
)
def test_a_forged_or_old_callback_is_refused(world, name, fault):
    assert (send(world, name, **fault), world.events(name)) == (401, [])


def test_a_repeat_is_not_handled_again(world, name):
    assert [send(world, name), send(world, name), world.events(name)] == [200, 200, ["began", "done"]]


@pytest.mark.parametrize("fail", ["raise", "respond"])
def test_a_failed_run_is_not_remembered(world, name, fail):
    assert [send(world, name, {"fail": fail}), send(world, name)] == [500, 200]
    assert world.events(name) == ["began", "began", "done"]


def test_a_run_in_progress_is_not_acknowledged(world, name, gate, pool):
    pool.submit(send, world, name, {"gate": str(gate)})
    eventually(lambda: world.events(name))
    assert send(world, name) == 409


def test_an_older_generation_is_fenced(world, name):
    # A stalled node began its attempt before the new leader's arrived.
    statuses = [send(world, name, id=f"{name}{number}", generation=number, age=60) for number in (2, 1, 3)]
    assert statuses == [200, 409, 200]


def test_a_test_call_runs_nothing(world, name):
    assert (send(world, name, id=TEST_ID), world.events(name)) == (200, [])


def test_the_unsigned_test_header_does_not_lose_a_run(world, name):
    assert send(world, name, extra={"xcron-test": "true"}) >= 400
    assert world.events(name) == []


def batched(world, orders, timeout, **options):
    callback = {"url": world.url + "/xcron/work", "sign_with": "shop", "batch": {}, "timeout": timeout}
    tasks = [{"id": order["name"], "callback": callback | {"body": order}, **options} for order in orders]
    while tasks:
        schedule = {"at": datetime.now(UTC) + timedelta(seconds=2)}
        results = world.client.batch(task | {"schedule": schedule} for task in tasks)
        # On a busy machine, the instant can pass before a node reads the request.
        assert {result["problem"]["code"] for result in results if result.get("problem")} <= {"past"}
        tasks = [task for task, result in zip(tasks, results, strict=True) if result.get("problem")]
    return [world.outcome(order["name"]) for order in orders]


def test_only_the_failed_runs_of_a_batch_fail(world, name):
    orders = [{"name": f"{name}-{number}", "fail": fail} for number, fail in enumerate(["raise", "respond", None] * 4)]
    # A receiver also lists the runs that it had no time to start, so the timeout must be out of reach.
    runs = batched(world, orders, "10m", retry="none")
    assert [run["verdict"] for run in runs] == ["failed", "failed", "delivered"] * 4


def test_a_batch_that_outlasts_its_timeout_is_done_in_parts(world, name):
    orders = [{"name": f"{name}-{number}", "ms": 300} for number in range(48)]
    runs = batched(world, orders, "4s", retry={"max_attempts": 20, "initial_delay": "1s", "factor": 1})
    assert [world.events(order["name"]) for order in orders] == [["began", "done"]] * 48
    assert {attempt["reason"] for run in runs for attempt in run["log"]} == {"rejected", "http_200"}
