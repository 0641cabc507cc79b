"""A shop under load replaces the SDK of the previous release with this one, one instance at a time."""

import time
from collections.abc import Callable
from datetime import datetime, timedelta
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


def test_both_releases_share_the_task_of_reconcile(tmp_path: Path, old_build: Build) -> None:
    with World() as world:
        old, _ = world.open(tmp_path, nodes=1, RECONCILE_SECS="1").apps
        old.build = old_build
        world.start_apps()
        eventually(lambda: list(world.client.list_tasks(id_prefix=world.reconciler)))

        # Each instance puts its definition every two intervals.
        time.sleep(12)
        runs = list(world.client.task_history(world.reconciler))

        # On a busy machine, a run can outlast its interval, and the next one is then skipped.
        assert {run["verdict"] for run in runs} - {"skipped"} == {"delivered"}
        due_times = sorted(datetime.fromisoformat(run["due_at"]) for run in runs)
        assert {(due - due_times[0]) % timedelta(seconds=1) for due in due_times} == {timedelta(0)}
        assert due_times[-1] - due_times[0] >= timedelta(seconds=5)


def test_an_unfinished_run_of_reconcile_outlasts_a_deploy(tmp_path: Path, old_build: Build) -> None:
    with World() as world:
        (app,) = world.open_one_process(tmp_path, RECONCILE_SECS="1").apps
        # No callback reaches the application, so the first run keeps retrying.
        world.balancer.drained = httpx.URL(app.url).port
        app.build = old_build
        world.start_apps()
        eventually(lambda: list(world.client.list_tasks(id_prefix=world.reconciler)))
        (run,) = eventually(lambda: world.client.get_task(world.reconciler)["retrying"])

        app.kill()
        app.build = Build()
        app.environment = app.environment | {"RECONCILE_SECS": "2"}
        world.start_apps()
        eventually(lambda: world.client.get_task(world.reconciler)["schedule"]["every"] == "2s")
        world.balancer.drained = None

        def verdicts() -> list[str]:
            history = world.client.task_history(world.reconciler)
            return [ended["verdict"] for ended in history if ended["due_at"] == run["due_at"]]

        assert eventually(verdicts) == ["delivered"]
