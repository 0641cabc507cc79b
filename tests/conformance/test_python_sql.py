"""The Python SDK in this process, on a real database: wrappers, migrations, isolation levels and lost transactions."""

import re
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import sqlalchemy
import xcron
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from dbutils.pooled_db import PooledDB
from opentelemetry.instrumentation.dbapi import instrument_connection
from support import PATIENCE, eventually
from xcron.sqlalchemy import add_tables
from xcron.testing import offline

from apps.drivers import connect
from world import DATABASE, World

HOUR = timedelta(hours=1)


class Shop(ExitStack):
    """Timers in a table of their own, which the applications' `reconcile` does not read."""

    def __init__(self, world: World) -> None:
        super().__init__()
        self.world, self.table, self.connect = world, f"t{uuid.uuid4().hex}", partial(connect, world.sql.url)

    def open(self, database: Callable[[], Any] | None = None) -> None:
        self.database = database or self.connect
        self.timers = xcron.Timers(self.world.client, self.database, url="", sign_with="shop", table=self.table)
        self.fire = self.enter_context(offline(self.timers))
        self.enter_context(self.timers)

    def run(self, handler: Callable[[Any, xcron.Timer], object]) -> bool:
        self.timers.create_table()
        self.timers.handler("release")(handler)
        with closing(self.database()) as tx:
            self.timers.schedule(tx, "key", "release", after=HOUR)
            tx.commit()
        return self.fire("key")

    def keys(self) -> list[str]:
        return [key for (key,) in self.world.sql(f"SELECT id FROM {self.table}")]

    def engine(self, **options: object) -> sqlalchemy.Engine:
        url = self.world.sql.url.replace("mysql:", "mysql+pymysql:").replace("postgresql:", "postgresql+psycopg:")
        engine = sqlalchemy.create_engine(url, **options)
        self.callback(engine.dispose)
        return engine


@pytest.fixture
def shop(opened: World) -> Iterator[Shop]:
    with Shop(opened) as shop:
        shop.open()
        yield shop


@pytest.mark.parametrize("wrapper", ["opentelemetry", "dbutils", "sqlalchemy"])
def test_a_wrapped_connection_works(shop: Shop, wrapper: str) -> None:
    wrappers = {
        "opentelemetry": lambda: instrument_connection("shop", shop.connect(), DATABASE),
        "dbutils": PooledDB(shop.connect).connection,
        "sqlalchemy": shop.engine().raw_connection,
    }
    shop.open(wrappers[wrapper])
    assert (shop.run(print), shop.keys()) == (True, [])


def test_a_rollback_is_noticed_although_a_payment_has_deleted_the_key(shop: Shop, name: str) -> None:
    def release(tx: Any, _: xcron.Timer) -> None:
        tx.rollback()
        shop.world.sql(f"DELETE FROM {shop.table}")
        tx.cursor().execute(f"INSERT INTO effects VALUES ('{name}', 'released')")

    with pytest.raises(xcron.XcronError, match="ended inside its handler"):
        shop.run(release)
    assert shop.world.sql.effects(name) == []


if DATABASE in ("mysql", "mariadb"):

    def test_autocommit_commits_nothing_after_a_rollback(shop: Shop, name: str) -> None:
        def release(tx: Any, _: xcron.Timer) -> None:
            tx.rollback()
            tx.cursor().execute(f"INSERT INTO effects VALUES ('{name}', 'released')")

        shop.open(partial(shop.connect, autocommit=True))
        shop.database = shop.connect
        with pytest.raises(xcron.XcronError, match="ended inside its handler"):
            shop.run(release)
        assert (shop.world.sql.effects(name), shop.keys()) == ([], ["key"])


def test_a_handler_can_schedule_its_own_key_again(shop: Shop) -> None:
    assert shop.run(lambda tx, timer: shop.timers.schedule(tx, timer.key, "release", after=HOUR))
    assert shop.keys() == ["key"]


def test_a_handler_that_commits_by_itself_succeeds(shop: Shop) -> None:
    assert (shop.run(lambda tx, _: tx.commit()), shop.keys()) == (True, [])


def test_reconcile_removes_a_marker_that_was_committed(shop: Shop) -> None:
    with suppress(ZeroDivisionError):
        shop.run(lambda tx, _: tx.commit() or 1 / 0)
    shop.world.sql(f"UPDATE {shop.table} SET check_ms = 1")
    assert (len(shop.keys()), shop.timers.reconcile(), shop.keys()) == (1, 0, [])


def test_an_async_handler_of_a_blocking_database_gets_a_warning(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    async def release(*_: object) -> None:
        pass

    assert (shop.run(release), "AsyncTimers" in caplog.text) == (True, True)


def test_workers_can_create_the_table_together(shop: Shop, pool: ThreadPoolExecutor) -> None:
    list(pool.map(lambda _: shop.timers.create_table(), range(8)))
    assert shop.keys() == []


def test_creating_an_existing_table_waits_for_no_order(shop: Shop, pool: ThreadPoolExecutor) -> None:
    shop.timers.create_table()
    with closing(shop.connect()) as tx:
        shop.timers.schedule(tx, "key", "release", after=HOUR)
        assert pool.submit(shop.timers.create_table).exception(PATIENCE) is None


def test_alembic_keeps_existing_tables(shop: Shop) -> None:
    if DATABASE in ("mysql", "mariadb"):
        # Alembic assumes that an index named after its column belongs to a foreign key, and ignores that index.
        readme = (Path(__file__).parents[2] / "src/sdk/python/README.md").read_text()
        for statement in re.findall(r"ALTER TABLE \w+ RENAME INDEX [^;]+", readme):
            shop.world.sql(statement)
    add_tables(models := sqlalchemy.MetaData())
    options = {"include_name": lambda name, kind, _: kind != "table" or name.startswith("xcron_")}
    with shop.engine().connect() as connection:
        changes = compare_metadata(MigrationContext.configure(connection, opts=options), models)
    # SQLite allows NULL in a primary key, as the README mentions.
    expected = {"modify_nullable"} if DATABASE == "sqlite" else set()
    assert {change[0][0] if isinstance(change, list) else change[0] for change in changes} == expected


# SQLite has one writer at a time, and so neither isolation levels nor row locks.
if DATABASE != "sqlite":

    def test_hanging_handlers_take_no_more_than_the_limit(
        shop: Shop, pool: ThreadPoolExecutor, gate: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("xcron._overrun.SLOW_SECS", 0)
        began = []
        shop.timers.create_table()
        shop.timers.handler("hang")(lambda _, timer: began.append(timer) or eventually(gate.exists))
        with closing(shop.connect()) as tx:
            for key in "abcd":
                shop.timers.schedule(tx, key, "hang", after=HOUR)
            tx.commit()
        hanging = pool.map(shop.fire, "abc")
        eventually(lambda: len(began) == 3)
        with pytest.raises(xcron.XcronError, match="all handlers are busy"):
            shop.fire("d")
        gate.touch()
        assert (all(hanging), shop.fire("d")) == (True, True)

    def test_a_handler_keeps_the_lock_timeout_of_its_application(shop: Shop) -> None:
        show = "SHOW lock_timeout" if DATABASE == "postgresql" else "SELECT @@innodb_lock_wait_timeout"
        seen = []

        def release(tx: Any, _: xcron.Timer) -> None:
            (cursor := tx.cursor()).execute(show)
            seen.extend(cursor.fetchall())

        shop.run(release)
        assert seen == shop.world.sql(show)

    @pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
    def test_a_job_commits_after_a_renewal_and_a_repeat(shop: Shop, name: str, level: str) -> None:
        begin, sql = shop.engine(isolation_level=level).begin, shop.world.sql
        store, other = (xcron.SqlStore(begin, lease=timedelta(seconds=1)) for _ in range(2))
        run = xcron.Run(
            id=name, namespace="default", task=name, due=datetime.now(UTC), attempt=1, generation=1, body=b""
        )
        lease = f"SELECT check_ms FROM xcron_runs WHERE id = 'lease:{name}'"
        assert store.claim(run) == "new"
        with begin() as tx:
            tx.exec_driver_sql("SELECT COUNT(*) FROM effects")
            before = sql(lease)
            eventually(lambda: sql(lease) > before)
            # The lease must not lapse before the repeat, however busy the machine is.
            sql(f"UPDATE xcron_runs SET holder = '', check_ms = check_ms + 600000 WHERE id = 'lease:{name}'")
            assert other.claim(run) == "running"
            store.mark_done(tx, run)
        store.finish(run, False)
        assert other.claim(run) == "done"
