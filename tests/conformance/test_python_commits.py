"""A handler's writes commit once with each kind of Python connection, although the handler catches errors."""

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Any

import flask
import pytest
import sqlalchemy
import xcron
import xcron.flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, registry, sessionmaker
from support import SECRET, signed
from xcron.testing import offline

from python_shop import HOUR, Shop
from world import DATABASE, World

# A statement that ends the transaction without the driver's knowledge. A deadlock in MySQL acts like this ROLLBACK.
FAULT = {
    "postgresql": "SELECT 1 / 0",
    "sqlite": "INSERT OR ROLLBACK INTO xcron_runs VALUES ('', NULL, 0, 0)",
}.get(DATABASE, "ROLLBACK")
ASYNC_DRIVER = {"postgresql": "asyncpg", "sqlite": "aiosqlite"}.get(DATABASE, "aiomysql")
AUTOCOMMIT = {"isolation_level": "AUTOCOMMIT"}


@pytest.fixture
def shop(opened: World) -> Iterator[Shop]:
    with Shop(opened) as shop:
        yield shop


@contextmanager
def manual_transaction(shop: Shop) -> Iterator[Any]:
    with closing(shop.connect(autocommit=True)) as connection:
        execute(connection, "BEGIN")
        yield connection
        execute(connection, "COMMIT")


def flask_database(shop: Shop) -> Callable[[], Any]:
    app = flask.Flask("shop")
    app.config["SQLALCHEMY_DATABASE_URI"] = shop.engine().url
    return xcron.flask.database(app, SQLAlchemy(app, engine_options={"poolclass": sqlalchemy.NullPool}))


DATABASES: dict[str, Callable[[Shop], Callable[[], Any]]] = {
    "driver": lambda shop: shop.connect,
    "driver with autocommit": lambda shop: partial(shop.connect, autocommit=True),
    "manual BEGIN": lambda shop: partial(manual_transaction, shop),
    "engine": lambda shop: shop.engine().begin,
    "engine with autocommit": lambda shop: shop.engine(**AUTOCOMMIT).begin,
    "session": lambda shop: sessionmaker(shop.engine()).begin,
    "session with autocommit": lambda shop: sessionmaker(shop.engine(**AUTOCOMMIT)).begin,
    "flask": flask_database,
}


def execute(tx: Any, statement: str) -> None:
    if hasattr(tx, "cursor"):
        tx.cursor().execute(statement)
    else:
        tx.execute(sqlalchemy.text(statement))


def hit_fault(tx: Any) -> None:
    execute(tx, FAULT)


def careless_handler(name: str, fault: Callable[[Any], object]) -> Callable[[Any, xcron.Timer], None]:
    """Returns a handler that ignores every error, and meets `fault` between its two writes in its first call."""
    faults = [fault]

    def release(tx: Any, _: xcron.Timer) -> None:
        execute(tx, f"INSERT INTO effects VALUES ('{name}', 'first')")
        if faults:
            with suppress(Exception):
                faults.pop()(tx)
        with suppress(Exception):
            execute(tx, f"INSERT INTO effects VALUES ('{name}', 'second')")

    return release


def store_timer(shop: Shop) -> tuple[dict[str, str], bytes]:
    """Returns the headers and the body of the timer's callback."""
    shop.timers.create_table()
    with closing(shop.connect()) as tx:
        shop.timers.schedule(tx, "key", "release", after=HOUR)
        tx.commit()

    ((token,),) = shop.world.sql(f"SELECT token FROM {shop.table}")
    return signed(json.dumps({"key": "key", "token": token}).encode())


def call_twice(shop: Shop, kind: str, handler: Callable[[Any, xcron.Timer], object]) -> list[int]:
    callback = store_timer(shop)
    shop.open(DATABASES[kind](shop))
    shop.timers.handler("release")(handler)
    return [xcron.Receiver(SECRET).handle(shop.timers.receive, *callback).status for _ in range(2)]


@pytest.mark.parametrize("kind", DATABASES)
def test_a_caught_error_repeats_no_write(shop: Shop, name: str, kind: str) -> None:
    statuses = call_twice(shop, kind, careless_handler(name, hit_fault))

    assert (statuses, shop.world.sql.effects(name)) == ([500, 200], ["first", "second"])


@pytest.mark.parametrize("kind", ["driver", "driver with autocommit", "engine", "session", "flask"])
def test_a_rollback_repeats_no_write(shop: Shop, name: str, kind: str) -> None:
    statuses = call_twice(shop, kind, careless_handler(name, lambda tx: tx.rollback()))

    assert (statuses, shop.world.sql.effects(name)) == ([500, 200], ["first", "second"])


def test_a_flask_handler_cannot_commit_after_its_rollback(shop: Shop, name: str) -> None:
    def release(session: Session, _: xcron.Timer) -> None:
        session.rollback()
        execute(session, f"INSERT INTO effects VALUES ('{name}', 'released')")
        session.commit()

    assert (call_twice(shop, "flask", release), shop.world.sql.effects(name)) == ([500, 500], [])


def test_a_connection_that_a_handler_has_released_works_for_others(shop: Shop, name: str) -> None:
    def release(session: Session, _: xcron.Timer) -> None:
        session.rollback()
        with session.get_bind().begin() as checkout:
            execute(checkout, f"INSERT INTO effects VALUES ('{name}', 'placed')")

    call_twice(shop, "session", release)

    assert shop.world.sql.effects(name) == ["placed", "placed"]


def test_the_pending_objects_of_a_session_are_written_in_the_transaction(shop: Shop) -> None:
    @registry().mapped
    class Refund:
        __tablename__ = "missing"
        id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)

    statuses = call_twice(shop, "session with autocommit", lambda session, _: session.add(Refund(id=1)))

    assert (statuses, shop.keys()) == ([500, 500], ["key"])


@pytest.mark.parametrize("options", [{}, AUTOCOMMIT], ids=["transactions", "autocommit"])
def test_a_caught_error_repeats_no_write_under_asyncio(shop: Shop, name: str, options: dict[str, str]) -> None:
    callback = store_timer(shop)
    url = shop.world.sql.url.replace(":", f"+{ASYNC_DRIVER}:", 1)
    begin = async_sessionmaker(create_async_engine(url, poolclass=sqlalchemy.NullPool, **options)).begin
    timers = xcron.AsyncTimers(shop.world.client, begin, url="", sign_with="shop", table=shop.table)
    handler = careless_handler(name, hit_fault)

    @timers.handler("release")
    async def release(tx: Any, timer: xcron.Timer) -> None:
        await tx.run_sync(handler, timer)

    async def call() -> list[int]:
        return [(await xcron.Receiver(SECRET).handle_async(timers.receive, *callback)).status for _ in range(2)]

    with timers, offline(timers):
        assert (asyncio.run(call()), shop.world.sql.effects(name)) == ([500, 200], ["first", "second"])
