"""An SDK keeps the limit of three while the cluster may return to a release that counts busy responses as attempts."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import eventually

from orders import armed, callback_body, is_released
from world import World


def test_the_fallback_lasts_until_the_nodes_know_the_protocol(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XCRON_DOWNGRADE_TO", "0.4.0")
    with World() as world:
        world.open_one_process(tmp_path, RECONCILE_SECS="1").start_apps()
        eventually(lambda: world.timers_limit() == 3)
        early = world.client.get_task(armed(world, "early"))
        assert early["flow"] == world.timers_flow
        assert "retry" not in early

        monkeypatch.delenv("XCRON_DOWNGRADE_TO")
        (node,) = world.nodes
        node.kill()
        node.start()
        node.wait_until_ready()

        eventually(lambda: world.timers_limit() is None)
        eventually(lambda: world.client.get_task(armed(world, "late"))["flow"] == f"{world.timers_flow}:release")
        world.client.patch_task(early["id"], schedule={"after": "0s"})
        assert is_released(world, "early")


def test_hung_handlers_cannot_take_the_whole_pool(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, gate: Path, pool: ThreadPoolExecutor
) -> None:
    monkeypatch.setenv("XCRON_DOWNGRADE_TO", "0.4.0")
    with World() as world:
        world.open_one_process(tmp_path, TIMERS_CONCURRENCY="1").start_apps()
        eventually(lambda: world.timers_limit() == 1)
        # On older nodes, only a callback with a stamp needs a slot, and in SQLite the first timer may have none.
        world.reconcile()
        second = callback_body(world, "second")

        pool.submit(world.call_timers, **callback_body(world, "first", then={"name": "hung", "gate": str(gate)}))
        eventually(lambda: world.events("hung"))

        assert world.call_timers(**second).status_code == 429
