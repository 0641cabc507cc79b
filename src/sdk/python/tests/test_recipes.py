"""Runs the examples for Django, Flask-SQLAlchemy and async SQLAlchemy, on SQLite."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import flask
import httpx
import pytest
from readme import example
from sqlalchemy import create_engine, text
from support import PATIENCE, SECRET, reserved_address, signed

import xcron
import xcron.flask
from xcron.testing import DevNode, offline

HOUR = timedelta(hours=1)
DJANGO_SETTINGS = """
SECRET_KEY, ROOT_URLCONF, INSTALLED_APPS = "test", "urls", ["xcron.django", "shop"]
def sqlite(*names):
    shared = {"ENGINE": "django.db.backends.sqlite3"}
    return {name: shared | {"NAME": name, "TEST": {"DEPENDENCIES": []}} for name in names}
"""
REPLICA_SETTINGS = """
class Router:
    def db_for_read(self, model, **hints):
        return "replica"
    def db_for_write(self, model, **hints):
        return PRIMARY
DATABASES = {"default": {}} | sqlite(PRIMARY, "replica")
DATABASE_ROUTERS = [Router()]
"""


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with reserved_address() as nobody:
        monkeypatch.setenv("XCRON_API", f"http://{nobody}")
        monkeypatch.setenv("APP_URL", f"http://{nobody}")
        monkeypatch.setenv("WEBHOOK_SECRET", SECRET)
        yield


def load(source: str) -> SimpleNamespace:
    """A test learns the application's URL only after it has started, so the recipe reads the URL late."""
    names = {"__name__": __name__}
    exec(source.replace('os.environ["APP_URL"]', 'lambda: os.environ["APP_URL"]'), names)
    return SimpleNamespace(**names)


@pytest.fixture
def flask_shop(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[SimpleNamespace]:
    monkeypatch.setenv("DATABASE_URL", f"sqlite:///{tmp_path}/db")
    shop = load(example("flask_shop.py"))
    with shop.timers, shop.app.app_context():
        shop.db.create_all()
        shop.app.post("/place")(lambda: str(shop.place()))
        shop.app.post("/pay/<int:id>", endpoint="pay")(lambda id: str(shop.pay(id)).lower())
        shop.app.post("/reconcile", endpoint="reconcile")(lambda: str(shop.timers.reconcile()))
        yield shop


@pytest.fixture
def async_shop(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[SimpleNamespace]:
    monkeypatch.setenv("DATABASE_URL", f"sqlite+aiosqlite:///{tmp_path}/db")
    shop = load(example("async_shop.py"))
    shop.Base.metadata.create_all(create_engine(f"sqlite:///{tmp_path}/db"))
    for path, view in ("/place", shop.place), ("/pay/{id}", shop.pay), ("/reconcile", shop.timers.reconcile):
        shop.app.post(path)(view)
    with shop.timers:
        yield shop
    asyncio.run(shop.engine.dispose())


@pytest.mark.parametrize("recipe", ["flask_shop", "async_shop"])
def test_only_the_unpaid_order_is_released(
    recipe: str, xcron_node: DevNode, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("XCRON_API", xcron_node.url)
    monkeypatch.setenv("WEBHOOK_SECRET", xcron_node.secret())
    monkeypatch.setenv("APP_URL", xcron_node.serve(request.getfixturevalue(recipe).app))
    with httpx.Client(base_url=os.environ["APP_URL"], trust_env=False, timeout=PATIENCE) as http:
        assert [http.post(path).json() for path in ("/place", "/place", "/pay/1")] == [1, 2, True]
        # On a busy machine, `schedule` may have given up on the node.
        http.post("/reconcile").raise_for_status()
        xcron_node.advance("1h")
        assert [http.post(path).json() for path in ("/pay/1", "/pay/2")] == [True, False]


def test_each_shard_runs_its_own_timers(xcron_node: DevNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    released = []
    app = flask.Flask("shop")
    receiver = xcron.Receiver(xcron_node.secret())
    engines = {shard: create_engine(f"sqlite:///{tmp_path}/{shard}") for shard in ("east", "west")}
    monkeypatch.setenv("APP_URL", xcron_node.serve(app))

    def release(tx: Any, timer: xcron.Timer) -> None:
        released.append((timer.key, tx.engine))

    names: dict[str, Any] = {}
    exec(example("shards.py"), names)
    for shard, timers in names["serve_timers"](app, xcron_node.client, receiver, engines, release).items():
        timers.create_table()
        with timers, engines[shard].begin() as tx:
            timers.schedule(tx, shard, "release", after=HOUR)
        # On a busy machine, `schedule` may have given up on the node.
        timers.reconcile()
    xcron_node.advance("2h")

    assert sorted(released) == list(engines.items())


def test_an_order_without_a_timer_can_be_paid(flask_shop: SimpleNamespace) -> None:
    flask_shop.db.session.add(flask_shop.Order(id=7))
    assert flask_shop.pay(7)


def test_a_flask_handler_that_rolls_back_has_failed(flask_shop: SimpleNamespace) -> None:
    timers, session = flask_shop.timers, flask_shop.db.session
    timers.handler("undo")(lambda *_: session.rollback())
    with offline(timers) as fire:
        timers.schedule(session, "key", "undo", after=HOUR)
        session.commit()
        with pytest.raises(xcron.XcronError, match="ended inside its handler"):
            fire("key")


@pytest.mark.parametrize("hook_has_read", [False, True])
@pytest.mark.parametrize("writes", [False, True])
def test_a_flask_timer_stays_if_its_writes_would_be_lost(
    flask_shop: SimpleNamespace, hook_has_read: bool, writes: bool
) -> None:
    db, app = flask_shop.db, flask_shop.app
    if hook_has_read:
        db.session.execute(text("SELECT 1"))

    with xcron.Timers(xcron.Client(), db.engine.begin, url="", sign_with="shop") as timers, offline(timers):
        timers.handler("release")(lambda *_: writes and db.session.add(flask_shop.Order()))
        app.post("/old", endpoint="old")(xcron.flask.callback(xcron.Receiver(SECRET))(timers.receive))
        with db.engine.begin() as tx:
            timers.schedule(tx, "key", "release", after=HOUR)
            tx.execute(text("UPDATE xcron_timers SET token = 'a'"))

        headers, body = signed(b'{"key": "key", "token": "a"}')
        response = app.test_client().post("/old", headers=headers, data=body)
        with db.engine.begin() as tx:
            is_pending = timers.cancel(tx, "key")
    assert (response.status_code >= 500, "xcron.flask.database" in response.text, is_pending) == (writes,) * 3


def test_a_blocking_transaction_refuses_an_async_handler() -> None:
    async def release(*_: object) -> None: ...

    with (
        xcron.Timers(xcron.Client(), create_engine("sqlite://").begin, url="") as timers,
        pytest.raises(TypeError, match="AsyncTimers"),
    ):
        timers.handler("release")(release)


def test_a_bind_key_selects_the_database(flask_shop: SimpleNamespace, tmp_path: Path) -> None:
    app = flask_shop.Flask("shop")
    app.config["SQLALCHEMY_BINDS"] = {"orders": f"sqlite:///{tmp_path}/orders"}
    db = flask_shop.SQLAlchemy(app)
    flask_shop.add_tables(db.metadatas["orders"])
    timers = xcron.Timers(xcron.Client(), xcron.flask.database(app, db, bind_key="orders"), url="", sign_with="shop")
    timers.handler("release")(print)
    with timers, offline(timers) as fire, app.app_context():
        db.create_all("orders")
        timers.schedule(db.session, "key", "release", after=HOUR)
        db.session.commit()
        assert [fire("key"), fire("key")] == [True, False]


def test_a_cancelled_async_handler_keeps_its_timer(async_shop: SimpleNamespace) -> None:
    timers, began = async_shop.timers, asyncio.Event()

    @timers.handler("hang")
    async def hang(*_: object) -> None:
        began.set()
        await asyncio.sleep(PATIENCE)

    async def scenario(fire: Any) -> bool:
        async with async_shop.engine.begin() as tx:
            await timers.schedule(tx, "key", "hang", after=HOUR)
        firing = asyncio.create_task(fire("key"))
        await began.wait()
        firing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await firing
        async with async_shop.engine.begin() as tx:
            return await timers.cancel(tx, "key")

    with offline(timers) as fire:
        assert asyncio.run(scenario(fire))


def test_a_flask_handler_cannot_use_up_its_timer_by_a_commit(flask_shop: SimpleNamespace) -> None:
    timers, session = flask_shop.timers, flask_shop.db.session
    timers.handler("commit")(lambda *_: session.commit())
    with offline(timers) as fire:
        timers.schedule(session, "key", "commit", after=HOUR)
        session.commit()
        with pytest.raises(xcron.XcronError, match="must not commit"):
            fire("key")
        assert timers.cancel(session, "key")


@pytest.mark.parametrize(("fault", "error"), [("commit", xcron.XcronError), ("hang", TimeoutError)])
def test_a_faulty_async_handler_keeps_its_timer(
    async_shop: SimpleNamespace, fault: str, error: type[Exception]
) -> None:
    begin, limit = async_shop.Session.begin, timedelta(0) if fault == "hang" else HOUR
    timers = xcron.AsyncTimers(xcron.Client(), begin, url="", sign_with="shop", handler_timeout=limit)

    @timers.handler("release")
    async def release(tx: Any, _: xcron.Timer) -> None:
        await (tx.commit() if fault == "commit" else asyncio.sleep(PATIENCE))

    async def scenario(fire: Any) -> bool:
        async with begin() as tx:
            await timers.schedule(tx, "key", "release", after=HOUR)
        with pytest.raises(error):
            await fire("key")
        async with begin() as tx:
            return await timers.cancel(tx, "key")

    with timers, offline(timers) as fire:
        assert asyncio.run(scenario(fire))


def test_a_failed_timer_gives_its_error_and_its_key(
    flask_shop: SimpleNamespace, caplog: pytest.LogCaptureFixture
) -> None:
    timers, session = flask_shop.timers, flask_shop.db.session
    timers.handler("fail")(lambda *_: ValueError("the warehouse is closed\nparameters"))
    timers.schedule(session, "order-7", "fail", after=HOUR)
    session.execute(text("UPDATE xcron_timers SET token = 'a'"))
    session.commit()
    headers, body = signed(b'{"key": "order-7", "token": "a"}')
    response = flask_shop.app.test_client().post("/xcron/timers", headers=headers, data=body)
    assert (response.json, "order-7" in caplog.text) == ({"detail": "ValueError: the warehouse is closed"}, True)


def test_async_timers_refuse_a_blocking_handler(async_shop: SimpleNamespace) -> None:
    with pytest.raises(TypeError, match="must be `async`"):
        async_shop.timers.handler("blocking")(print)


def run_django_tests(folder: Path, cases: str, settings: str) -> str:
    """Runs the example project with more tests from the file `cases`, and returns Django's report."""
    files = {
        "shop/__init__.py": "",
        "shop/models.py": example("django_project/shop/models.py"),
        "shop/orders.py": example("django_project/shop/orders.py"),
        "shop/tests.py": example("django_project/shop/tests.py"),
        "shop/test_more.py": (Path(__file__).parent / cases).read_text(),
        "support.py": (Path(__file__).parent / "support.py").read_text(),
        "urls.py": example("django_project/urls.py"),
        "settings.py": DJANGO_SETTINGS + settings,
    }
    (folder / "shop").mkdir()
    for name, source in files.items():
        (folder / name).write_text(source)

    command = [sys.executable, "-m", "django", "test", "--settings=settings"]
    result = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    return result.stderr


def test_the_django_recipe(tmp_path: Path) -> None:
    assert "Ran 9 tests" in run_django_tests(tmp_path, "django_cases.py", "DATABASES = sqlite('default', 'orders')")


@pytest.mark.parametrize("primary", ["default", "primary"])
def test_the_django_recipe_with_a_replica(tmp_path: Path, primary: str) -> None:
    settings = f"PRIMARY = {primary!r}{REPLICA_SETTINGS}"
    assert "Ran 4 tests" in run_django_tests(tmp_path, "django_replica_cases.py", settings)
