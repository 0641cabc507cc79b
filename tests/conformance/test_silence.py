"""The database fails over, and the connections to the old server go silent instead of being closed."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from support import eventually

from database_proxies import Relay
from orders import is_released
from world import DATABASE, STACK, World

SLOTS = 3
# The promise of doc/reference/timers.md.
RECOVERY_SECS_MAX = 120
# PostgreSQL's JDBC driver prepares its COMMIT, so that only MySQL's can be recognised.
TRAPS = {"handler": b"released"} | ({} if DATABASE == "postgresql" else {"commit": rb"(?i)\bcommit\b"})


@pytest.mark.parametrize("step", TRAPS)
def test_timers_run_again_after_a_silent_failover(tmp_path: Path, record: Callable[[str], None], step: str) -> None:
    keys = [f"order-{number}" for number in range(12)]
    with World() as world:
        world.open_one_process(tmp_path)
        relay = world.enter_context(Relay(world.sql))
        world.apps[0].environment["DATABASE_URL"] = relay.front.url
        world.start_apps()

        world.client.pause_flow(world.timers_flow)
        for key in keys:
            world.post("/place", name=key, after_ms=0).raise_for_status()

        # The worst case: each slot has a timer that waits in this step, and the whole pool is dead.
        relay.trap = TRAPS[step]
        world.client.resume_flow(world.timers_flow)
        eventually(lambda: len(relay.trapped) >= SLOTS)
        relay.fail_over()

        began = time.monotonic()
        eventually(lambda: time.sleep(0.5) or not world.sql("SELECT id FROM xcron_timers"), RECOVERY_SECS_MAX)
        record(f"all timers had run {time.monotonic() - began:.0f} s after the failover")
        assert all(is_released(world, key) for key in keys)

        if STACK.closes_connections:
            # The relay closes its side when the application has closed the other.
            eventually(lambda: all(connection.fileno() == -1 for connection in relay.trapped), RECOVERY_SECS_MAX)
