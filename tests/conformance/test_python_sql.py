"""The Python SDK in this process, on a real database: wrappers, migrations, isolation levels and lost transactions."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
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

from python_shop import HOUR, Shop
from world import DATABASE, World


@pytest.fixture
def shop(opened: World) -> Iterator[Shop]:
    with Shop(opened) as shop:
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


def test_an_async_handler_of_a_blocking_database_is_refused(shop: Shop) -> None:
    async def release(*_: object) -> None:
        pass

    with pytest.raises(TypeError, match="AsyncTimers"):
        shop.run(release)


def test_workers_can_create_the_table_together(shop: Shop, pool: ThreadPoolExecutor) -> None:
    list(pool.map(lambda _: shop.timers.create_table(), range(8)))
    assert shop.keys() == []


def test_creating_an_existing_table_waits_for_no_order(shop: Shop, pool: ThreadPoolExecutor) -> None:
    shop.timers.create_table()
    with closing(shop.connect()) as tx:
        shop.timers.schedule(tx, "key", "release", after=HOUR)
        assert pool.submit(shop.timers.create_table).exception(PATIENCE) is None


def test_alembic_keeps_the_tables_of_the_manual_and_of_the_sdk(shop: Shop) -> None:
    shop.timers.create_table()
    add_tables(models := sqlalchemy.MetaData())
    add_tables(models, timers=shop.table)

    options = {"include_name": lambda name, kind, _: kind != "table" or name in models.tables}
    with shop.engine().connect() as connection:
        changes = compare_metadata(MigrationContext.configure(connection, opts=options), models)
    # SQLite allows NULL in a primary key, as `add_tables` mentions.
    expected = {"modify_nullable"} if DATABASE == "sqlite" else set()
    assert {change[0][0] if isinstance(change, list) else change[0] for change in changes} == expected


# SQLite has one writer at a time, and so neither isolation levels nor row locks.
if DATABASE != "sqlite":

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
