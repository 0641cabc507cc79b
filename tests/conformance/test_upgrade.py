"""A shop under load replaces the SDK of a release with this one, one instance at a time."""

import time
from collections.abc import Callable
from pathlib import Path

import httpx
from support import PATIENCE, eventually

from customers import Customers
from old_release import build_old_release
from orders import callback_body, found_nothing, is_released, most_at_once
from world import STACK, Build, Instance, World

OLD_LIMIT = 3
# A new process alone would remove the limit after five intervals of `reconcile`, at a setup in the next two.
MIXED_SECS = 10 * 3


def deploy(world: World, customers: Customers, app: Instance, build: Build) -> None:
    world.balancer.drained = httpx.URL(app.url).port
    customers.wait_for_open_requests()
    app.process.stop(PATIENCE)

    app.build = build
    world.start_apps()
    world.balancer.drained = None


def handlers_at_once(world: World, name: str) -> int:
    """Releases a backlog of slow orders, and returns the most handlers that ran at once."""
    keys = [f"{name}-{number}" for number in range(24)]

    # The pause builds the backlog, however slowly the orders are placed.
    world.client.pause_flow(world.timers_flow)
    for key in keys:
        world.post("/place", name=key, after_ms=0, then={"name": name, "ms": 1000}).raise_for_status()
    world.client.resume_flow(world.timers_flow)

    assert all(is_released(world, key) for key in keys)
    return most_at_once(world.events(name))


def test_a_rolling_deploy_from_0_5_can_be_rolled_back(tmp_path: Path, record: Callable[[str], None]) -> None:
    old_build = build_old_release(tmp_path / "old", "0.5.0")

    def paid_timer(name: str) -> dict[str, str]:
        world.reconcile()
        body = callback_body(world, name)
        world.post("/pay", name=name).raise_for_status()
        return body

    with World() as world:
        first, last = world.open(tmp_path, nodes=1).apps
        first.build = last.build = old_build
        world.start_apps()
        old_timer = paid_timer("old")

        with Customers(world).shopping(4) as customers:
            for app in first, last:
                customers.wait_for_orders(20)
                deploy(world, customers, app, Build())
            assert found_nothing(world.call_timers(**old_timer))
            new_timer = paid_timer("new")

            for app in first, last:
                customers.wait_for_orders(20)
                deploy(world, customers, app, old_build)
            assert found_nothing(world.call_timers(**new_timer))

        record(customers.check_orders())
        assert customers.errors == []
        eventually(lambda: not list(world.client.list_tasks(id_prefix="timer-", status="pending")))
        assert list(world.client.list_failed(open=True)) == []


if STACK.has_old_release:

    def test_a_rolling_deploy_from_0_4_ends_the_old_limit(tmp_path: Path, record: Callable[[str], None]) -> None:
        old_build = build_old_release(tmp_path / "old", "0.4.0")
        with World() as world:
            first, last = world.open(tmp_path).apps
            first.build = last.build = old_build
            world.start_apps()
            eventually(lambda: world.timers_limit() == OLD_LIMIT)
            world.post("/place", name="distant", after_ms=3_600_000).raise_for_status()

            with Customers(world).shopping(4) as customers:
                customers.wait_for_orders(30)

                deploy(world, customers, first, Build())
                for _ in range(MIXED_SECS * 5):
                    assert world.timers_limit() == OLD_LIMIT
                    time.sleep(0.2)
                while_mixed = handlers_at_once(world, "mixed")
                assert while_mixed <= OLD_LIMIT

                deploy(world, customers, last, Build())
                eventually(lambda: world.timers_limit() is None)
                afterwards = handlers_at_once(world, "new")
                assert afterwards > OLD_LIMIT

            world.client.patch_task(world.sql.task_of("distant"), schedule={"after": "0s"})
            assert is_released(world, "distant")

            record(f"{customers.check_orders()}; handlers at once: {while_mixed} while mixed, then {afterwards}")
            assert customers.errors == []
            assert list(world.client.list_failed(open=True)) == []
