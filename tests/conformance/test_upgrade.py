"""A shop under load replaces the SDK of the previous release with this one, one instance at a time."""

import time
from collections.abc import Callable
from pathlib import Path

import httpx
import pytest
from support import PATIENCE, eventually

from customers import Customers
from old_release import build_old_release
from orders import callback_body, found_nothing
from world import Build, Instance, World


@pytest.fixture(scope="module")
def old_build(tmp_path_factory: pytest.TempPathFactory) -> Build:
    return build_old_release(tmp_path_factory.mktemp("old"))


def deploy(world: World, customers: Customers, app: Instance, build: Build) -> None:
    world.balancer.drained = httpx.URL(app.url).port
    customers.wait_for_open_requests()
    app.process.stop(PATIENCE)

    app.build = build
    world.start_apps()
    world.balancer.drained = None


def test_a_rolling_deploy_can_be_rolled_back(tmp_path: Path, old_build: Build, record: Callable[[str], None]) -> None:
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


def test_a_limit_of_three_outlasts_a_rollback(tmp_path: Path, old_build: Build) -> None:
    with World() as world:
        (app,) = world.open_one_process(tmp_path, RECONCILE_SECS="1").apps
        world.client.put_flow(world.timers_flow, concurrency=3)
        world.start_apps()
        eventually(lambda: list(world.client.list_tasks(id_prefix=world.reconciler)))

        app.kill()
        app.build = old_build
        world.start_apps()
        # 0.6.0 would remove the limit after five intervals of `reconcile`, at a setup in the next two.
        time.sleep(12)

        assert world.timers_limit() == 3
