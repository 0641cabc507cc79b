"""The Python SDK notices a timer whose callback would reach another database, and disturbs no other order."""

from collections.abc import Callable, Iterator
from contextlib import closing
from contextvars import Context, ContextVar
from functools import partial
from typing import Any

import pytest
import sqlalchemy
import xcron
from support import PATIENCE, eventually

from apps.drivers import connect
from databases import Database
from python_shop import HOUR, Shop
from world import DATABASE, World

TENANT: ContextVar[Database] = ContextVar("tenant")


@pytest.fixture
def shop(opened: World) -> Iterator[Shop]:
    with Shop(opened) as shop:
        yield shop


@pytest.fixture
def tenant(opened: World, name: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Database]:
    """A second database, which is the current one in the test's context."""
    monkeypatch.setattr("xcron._stamp_keeper.WAIT_SECS_MAX", PATIENCE)
    before = TENANT.set(opened.sql.create_sibling(f"t{name}"))
    yield TENANT.get()
    TENANT.reset(before)


def open_timers(world: World, database: Callable[[], Any], **options: Any) -> xcron.Timers:
    """Returns timers without a background thread, whose tasks do not come due during the tests."""
    options = {"url": f"{world.url}/tenants", "sign_with": "shop", "reconcile_every": HOUR, **options}
    client = xcron.Client(world.nodes[0].url, namespace="tenants")
    with xcron.Timers(client, database, timeout=PATIENCE, **options) as timers:
        return timers


def connect_to_current(world: World) -> Any:
    return connect(TENANT.get(world.sql).url)


def place(timers: xcron.Timers, url: str) -> None:
    with closing(connect(url)) as tx:
        try:
            timers.schedule(tx, "key", "release", after=HOUR)
        finally:
            tx.commit()


def stamp_of(world: World, database: Database, key: str = "key") -> str:
    client = xcron.Client(world.nodes[0].url, namespace="tenants")
    task = eventually(lambda: next(client.list_tasks(id_prefix=database.task_of(key)), None))
    return task["callback"]["body"]["database"]


@pytest.fixture
def cloned(opened: World, tenant: Database) -> xcron.Timers:
    """Timers whose tenant is a clone of the main database, from before the process wrote its first stamp."""
    open_timers(opened, partial(connect, opened.sql.url)).reconcile()
    for row in opened.sql("SELECT * FROM xcron_runs WHERE id LIKE 'xcron-database-%'"):
        tenant(f"INSERT INTO xcron_runs VALUES {row}")

    timers = open_timers(opened, partial(connect_to_current, opened))
    if DATABASE == "sqlite":
        # In SQLite, `schedule` does not wait for the first stamp.
        Context().run(timers.reconcile)
    return timers


if DATABASE == "postgresql":

    def test_a_clone_that_callbacks_do_not_reach_is_refused(cloned: xcron.Timers, tenant: Database) -> None:
        with pytest.raises(xcron.DatabaseSetupError, match="its own Timers"):
            place(cloned, tenant.url)
        assert not tenant.task_of("key")

else:

    def test_the_timer_of_a_clone_cannot_succeed_elsewhere(
        opened: World, cloned: xcron.Timers, tenant: Database
    ) -> None:
        place(cloned, tenant.url)

        assert not opened.sql.has_stamp(stamp_of(opened, tenant))


if DATABASE != "sqlite":

    def test_an_old_snapshot_is_not_taken_for_another_database(opened: World, tenant: Database) -> None:
        timers = open_timers(opened, partial(connect, tenant.url))

        with closing(connect(tenant.url)) as tx:
            tx.cursor().execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            tx.cursor().execute("SELECT * FROM effects")
            timers.schedule(tx, "key", "release", after=HOUR)
            tx.commit()

        assert tenant.has_stamp(stamp_of(opened, tenant))


if DATABASE in ("mariadb", "mysql"):

    def test_schedule_does_not_begin_the_snapshot_of_its_caller(
        opened: World, tenant: Database, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("xcron._stamps.SETTLED_MS", -HOUR.seconds)
        timers = open_timers(opened, partial(connect, tenant.url))
        timers.reconcile()

        with closing(connect(tenant.url)) as tx:
            timers.schedule(tx, "key", "release", after=HOUR)
            tenant("INSERT INTO effects VALUES ('other', 'placed')")

            assert tx.cursor().execute("SELECT * FROM effects") == 1


def test_the_timer_of_a_tenant_with_a_newer_stamp_cannot_succeed_elsewhere(opened: World, tenant: Database) -> None:
    tenant(f"INSERT INTO xcron_runs VALUES ('xcron-database-s{'9' * 22}', '', 0, 0)")

    place(open_timers(opened, partial(connect_to_current, opened)), tenant.url)
    assert not opened.sql.has_stamp(stamp_of(opened, tenant))


def test_a_database_that_0_5_0_has_reached_is_accepted_before_its_first_stamp(opened: World, tenant: Database) -> None:
    tenant("INSERT INTO xcron_runs VALUES ('xcron-database-0123456789abcdef', '', 0, 0)")

    place(open_timers(opened, partial(connect_to_current, opened)), tenant.url)
    assert tenant.task_of("key")


def test_a_database_that_another_process_reconciles_is_accepted(opened: World, tenant: Database) -> None:
    open_timers(opened, partial(connect_to_current, opened)).reconcile()

    place(open_timers(opened, partial(connect_to_current, opened)), tenant.url)
    assert tenant.has_stamp(stamp_of(opened, tenant))


def test_a_database_that_reconcile_reaches_is_accepted(opened: World, tenant: Database) -> None:
    timers = open_timers(opened, partial(connect_to_current, opened))
    timers.reconcile()

    place(timers, tenant.url)
    assert tenant.task_of("key")


def test_a_url_that_depends_on_the_caller_is_accepted(opened: World, tenant: Database) -> None:
    def url() -> str:
        return f"{opened.url}/{'tenant' if TENANT.get(None) else 'main'}"

    place(open_timers(opened, partial(connect_to_current, opened), url=url), tenant.url)
    assert tenant.task_of("key")


def test_a_missing_table_of_records_causes_one_warning(
    opened: World, tenant: Database, caplog: pytest.LogCaptureFixture
) -> None:
    tenant("DROP TABLE xcron_runs")
    timers = open_timers(opened, partial(connect, tenant.url))

    place(timers, tenant.url)
    timers.reconcile()
    timers.reconcile()

    assert tenant.task_of("key")
    assert caplog.text.count("timers could not use the table xcron_runs") == 1


def test_a_pool_of_one_connection_is_enough(shop: Shop) -> None:
    engine = shop.engine(pool_size=1, max_overflow=0, pool_timeout=None)
    timers = open_timers(shop.world, engine.begin, table=shop.table)
    timers.create_table()

    with engine.begin() as tx:
        timers.schedule(tx, "key", "release", after=HOUR)
    assert shop.keys() == ["key"]


def test_a_shared_connection_is_not_committed(shop: Shop) -> None:
    engine = shop.engine(poolclass=sqlalchemy.StaticPool)
    timers = open_timers(shop.world, engine.begin, table=shop.table)
    timers.create_table()

    with engine.connect() as tx:
        timers.schedule(tx, "key", "release", after=HOUR)
    assert shop.keys() == []


if DATABASE == "postgresql":

    def test_a_role_needs_only_the_table_of_timers(opened: World, tenant: Database, name: str) -> None:
        tenant(f"CREATE ROLE r{name} LOGIN")
        tenant(f"GRANT ALL ON xcron_timers TO r{name}")
        url = tenant.url.replace("root@", f"r{name}@")
        timers = open_timers(opened, partial(connect, url))

        timers.create_table()
        timers.reconcile()
        place(timers, url)

        assert tenant.task_of("key")
