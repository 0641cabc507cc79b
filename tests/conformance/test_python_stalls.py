"""With each driver of the Python SDK, a deadline ends a waiting statement on both sides."""

import asyncio
from collections.abc import Iterator

import pytest
import xcron
from sqlalchemy.ext.asyncio import create_async_engine
from support import eventually
from xcron.testing import offline

from apps.drivers import connect, drivers_of
from python_shop import Shop
from world import DATABASE, World

DRIVERS = drivers_of(DATABASE)
ASYNC_DRIVERS = {"postgresql": ["asyncpg", "psycopg"], "sqlite": []}.get(DATABASE, ["aiomysql"])


@pytest.fixture
def shop(opened: World) -> Iterator[Shop]:
    with Shop(opened) as shop:
        shop.timers.create_table()
        yield shop


@pytest.mark.parametrize("driver", DRIVERS)
def test_a_checkout_leaves_no_statement_waiting(shop: Shop, driver: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sql = shop.world.sql
    tx = connect(sql.url, driver=driver)
    monkeypatch.setattr("xcron._connection.CALLER_SECS", 0.2)

    with sql.locking(shop.table):
        with pytest.raises(xcron.XcronError, match="did not respond"):
            shop.timers.cancel(tx, "key")
        eventually(lambda: not sql.waiting_statements(shop.table))


@pytest.mark.parametrize("driver", ASYNC_DRIVERS)
def test_an_asyncio_checkout_leaves_no_statement_waiting(
    shop: Shop, driver: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    sql = shop.world.sql
    engine = create_async_engine(sql.url.replace(":", f"+{driver}:", 1))
    timers = xcron.AsyncTimers(shop.world.client, engine.begin, url="", table=shop.table)
    monkeypatch.setattr("xcron._connection.CALLER_SECS", 0.2)

    async def cancel() -> None:
        with pytest.raises(xcron.XcronError, match="did not respond"):
            async with engine.begin() as tx:
                await timers.cancel(tx, "key")
        await engine.dispose()

    with timers, offline(timers), sql.locking(shop.table):
        asyncio.run(cancel())
        eventually(lambda: not sql.waiting_statements(shop.table))


if DATABASE != "sqlite":

    def test_a_connection_that_cannot_be_cut_is_logged(
        shop: Shop, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
    ) -> None:
        def connect_slowly() -> object:
            eventually(lambda: "could not be cut" in caplog.text)
            return shop.connect()

        monkeypatch.setattr("xcron._transactions.STEP_SECS", 0.1)
        shop.open(connect_slowly)

        with pytest.raises(xcron.XcronError, match="did not respond"):
            shop.fire("key")
