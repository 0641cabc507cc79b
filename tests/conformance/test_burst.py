"""Checkouts go on while many timers come due together, in one instance with a pool of five connections."""

import json
import os
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from support import PATIENCE, eventually

from world import World

TIMERS = int(os.environ.get("CONFORMANCE_TIMERS", "10000"))
HANDLER_MS = 10


def store_timers(world: World) -> float:
    """Copies the row and the task of one real order, which is cheaper than placing them all. Returns their start."""
    world.post("/place", name="model", at="2100-01-01T00:00:00Z", then={"name": "burst", "ms": HANDLER_MS})
    model = eventually(lambda: next(world.client.list_tasks(search="model"), None))
    ((definition,),) = world.sql("SELECT definition FROM xcron_timers")
    assert json.loads(definition)["body"]["ms"] == HANDLER_MS
    # The pause makes all timers start together, however long it takes to store them.
    world.client.pause_flow(world.timers_flow)
    shared, rows = {"flow": model["flow"], "retry": "persistent", "schedule": {"after": "3s"}}, []
    for start in range(0, TIMERS, 1000):
        tasks = []
        for number in range(start, min(start + 1000, TIMERS)):
            key, token = f"burst-{number}", uuid.uuid4().hex
            rows.append((key, token, definition))
            callback = model["callback"] | {"body": model["callback"]["body"] | {"key": key, "token": token}}
            tasks.append(shared | {"id": f"timer-{token}-0", "name": key, "callback": callback})
        eventually(lambda tasks=tasks: not any(result.get("problem") for result in world.client.batch(tasks)))
    due_ms = int(time.time() * 1000)
    values = ", ".join(str((*row, due_ms, 0, due_ms + 30_000)) for row in rows)
    world.sql(f"INSERT INTO xcron_timers (id, token, definition, due_ms, arms, check_ms) VALUES {values}")
    world.client.resume_flow(world.timers_flow)
    return time.time()


def check_out(world: World) -> tuple[bool, float]:
    began = time.monotonic()
    return world.post("/place", name=uuid.uuid4().hex, after_ms=3_600_000).is_success, time.monotonic() - began


def test_no_checkout_is_refused_during_a_burst(
    tmp_path: Path, pool: ThreadPoolExecutor, record: Callable[[str], None]
) -> None:
    with World() as world:
        world.open(tmp_path, proxied=False, instances=1, POOL_SIZE="5", RECONCILE_SECS="30").start_apps()
        due = store_timers(world)
        checkouts, left, progress_at = [], TIMERS, time.monotonic()
        while left:
            for _ in range(5):
                checkouts.append(pool.submit(check_out, world))
                time.sleep(0.2)
            ((count,),) = world.sql("SELECT COUNT(*) FROM xcron_timers WHERE id LIKE 'burst-%'")
            if count < left:
                left, progress_at = count, time.monotonic()
            assert time.monotonic() < progress_at + PATIENCE, f"{left} timers are stuck"
        drained = time.time() - due
        accepted, waits = zip(*(checkout.result() for checkout in checkouts), strict=True)
        tasks = world.client.list_tasks(id_prefix="timer-", search="burst-", outcomes=1)
        attempts = [run["attempts"] for task in tasks for run in task["outcomes"]]
        retried = sum(count > 1 for count in attempts)
        record(
            f"{TIMERS} timers drained in {drained:.0f} s, {retried} retried; {accepted.count(False)} of {len(waits)} "
            f"checkouts refused, median {median(waits) * 1000:.0f} ms, slowest {max(waits) * 1000:.0f} ms"
        )
        released = world.sql("SELECT COUNT(*), COUNT(DISTINCT name) FROM effects WHERE what = 'released'")
        assert (all(accepted), released, list(world.client.list_failed())) == (True, [(TIMERS, TIMERS)], [])
