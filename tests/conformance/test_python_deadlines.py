"""The Python SDK gives up on a silent connection, and on nothing else."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Any

import pytest
import sqlalchemy
import xcron
from dbutils.pooled_db import PooledDB
from sqlalchemy.ext.asyncio import create_async_engine
from support import PATIENCE
from xcron._transactions import Transactions
from xcron.testing import offline

from apps.drivers import connect, drivers_of
from database_proxies import Relay
from python_shop import HOUR, Shop
from test_python_commits import ASYNC_DRIVER, execute
from world import DATABASE, World


@pytest.fixture
def shop(opened: World) -> Iterator[Shop]:
    with Shop(opened) as shop:
        shop.timers.create_table()
        yield shop


@pytest.fixture
def relay(opened: World) -> Iterator[Relay]:
    with Relay(opened.sql) as relay:
        yield relay


def store_timer(shop: Shop) -> None:
    with closing(shop.connect()) as tx:
        shop.timers.schedule(tx, "key", "release", after=HOUR)
        tx.commit()


# SQLite has no connection that could go silent.
if DATABASE != "sqlite":

    def test_a_pool_discards_a_silent_connection(shop: Shop, relay: Relay, monkeypatch: pytest.MonkeyPatch) -> None:
        store_timer(shop)
        engine = sqlalchemy.create_engine(shop.engine().url.set(port=relay.front.port), pool_size=1, max_overflow=0)
        shop.callback(engine.dispose)
        engine.connect().close()
        shop.open(engine.begin)
        shop.timers.handler("release")(print)

        relay.fail_over()
        monkeypatch.setattr("xcron._transactions.STEP_SECS", 0.1)
        with pytest.raises(xcron.XcronError, match="did not respond"):
            shop.fire("key")

        monkeypatch.undo()
        assert shop.fire("key")

    def test_an_asyncio_pool_discards_a_silent_connection(
        shop: Shop, relay: Relay, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        engine = create_async_engine(relay.front.url.replace(":", f"+{ASYNC_DRIVER}:", 1), pool_size=1, max_overflow=0)
        timers = xcron.AsyncTimers(shop.world.client, engine.begin, url="", sign_with="shop", table=shop.table)

        async def fire_twice(fire: Any) -> bool:
            await fire("key")
            relay.fail_over()
            monkeypatch.setattr("xcron._transactions.STEP_SECS", 0.1)
            with pytest.raises(xcron.XcronError, match="did not respond"):
                await fire("key")

            monkeypatch.undo()
            has_run = await fire("key")
            await engine.dispose()
            return has_run

        with timers, offline(timers) as fire:
            assert asyncio.run(fire_twice(fire)) is False

    @pytest.mark.parametrize("driver", drivers_of(DATABASE))
    def test_a_checkout_gives_up_on_a_silent_connection(
        shop: Shop, relay: Relay, monkeypatch: pytest.MonkeyPatch, driver: str
    ) -> None:
        monkeypatch.setattr("xcron._connection.CALLER_SECS", 0.1)
        tx = connect(relay.front.url, driver=driver)
        relay.fail_over()

        with pytest.raises(xcron.XcronError, match="did not respond"):
            shop.timers.schedule(tx, "key", "release", after=HOUR)

    def test_a_checkout_fails_although_its_pool_repeats_the_statement(
        shop: Shop, relay: Relay, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("xcron._connection.CALLER_SECS", 0.1)
        tx = PooledDB(partial(connect, relay.front.url)).connection()
        relay.fail_over()

        with pytest.raises(xcron.XcronError, match="did not respond"):
            shop.timers.cancel(tx, "key")

    def test_a_handler_that_waits_on_a_silent_connection_fails(
        shop: Shop, relay: Relay, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        store_timer(shop)
        monkeypatch.setattr("xcron._deadlines.UNWATCHED_SECS", 0)
        shop.open(partial(connect, relay.front.url))
        shop.timers.handler("release")(lambda tx, _: execute(tx, "SELECT 'trap'"))
        relay.trap = b"trap"

        with pytest.raises(xcron.XcronError, match="transaction is gone"):
            shop.fire("key")

    def test_a_slow_handler_keeps_its_transaction(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
        is_locked, has_probed = Transactions.is_locked, threading.Event()

        def probe(database: Transactions, id: str) -> bool:
            results.append(is_locked(database, id))
            has_probed.set()
            return results[-1]

        results: list[bool] = []
        monkeypatch.setattr("xcron._deadlines.UNWATCHED_SECS", 0)
        monkeypatch.setattr(Transactions, "is_locked", probe)

        assert shop.run(lambda *_: has_probed.wait(PATIENCE))
        assert (results, shop.keys()) == ([True], [])

    def test_a_slow_handler_survives_a_probe_at_another_writer(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
        probes = threading.Semaphore(0)
        monkeypatch.setattr("xcron._deadlines.UNWATCHED_SECS", 0)
        monkeypatch.setattr(Transactions, "is_locked", lambda *_: probes.release())
        monkeypatch.setattr("xcron._sql.Rows.has_several_writers", lambda _: True)

        # A second probe shows that the first has spared the handler.
        assert shop.run(lambda *_: probes.acquire(timeout=PATIENCE) and probes.acquire(timeout=PATIENCE))
