"""Forks, Flask's tuples, Django's transactions, threads and drivers. tests/conformance has what all SDKs share."""

import json
import os
import sqlite3
import threading
from contextlib import closing
from datetime import UTC, datetime, timedelta

import django
import flask
import httpx
import pytest
from django.conf import settings
from django.db import connection
from django.test import RequestFactory
from support import PATIENCE, SECRET, batch_of, signed

import xcron
import xcron.django
import xcron.flask


@pytest.mark.parametrize("transport", [lambda: None, httpx.HTTPTransport])
def test_each_process_gets_its_own_responses_after_a_fork(node, namespace, sink, transport):
    client, children = xcron.Client(node.url, namespace=namespace, transport=transport(), retries=0), []
    for id in "abcd":
        client.put_task(id, schedule={"manual": True}, callback={"url": sink})
    for id in "abcd":
        if not (pid := os.fork()):
            try:
                os._exit(any(client.get_task(id)["id"] != id for _ in range(50)))
            finally:
                os._exit(2)
        children.append(pid)
    assert [os.waitpid(pid, 0)[1] for pid in children] == [0] * 4
    assert client.get_task("a")["id"] == "a"


@pytest.mark.parametrize(
    ("result", "status"), [(("down", 503), 500), (({}, "409 Conflict", {}), 500), (("ok", 201), 200), ((1, 499), 200)]
)
def test_a_flask_handler_may_return_its_status_in_a_tuple(result, status):
    app, (headers, body) = flask.Flask("shop"), signed()
    app.post("/")(xcron.flask.callback(xcron.Receiver(SECRET))(lambda run: result))
    assert app.test_client().post("/", headers=headers, data=body).status_code == status


def test_a_django_run_counts_only_once_its_transaction_has_committed():
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:", "ATOMIC_REQUESTS": True}
    settings.configure(DATABASES={"default": database})
    django.setup()
    sql = connection.cursor().execute
    sql("CREATE TABLE parts (id INTEGER PRIMARY KEY, parent REFERENCES parts DEFERRABLE INITIALLY DEFERRED)")

    @xcron.django.callback(xcron.Receiver(SECRET))
    def view(run):
        sql("INSERT INTO parts VALUES (1, %s)", [run.json()["parent"]])
        return run.json()["result"]

    def post(**order):
        headers, body = signed(json.dumps(order).encode())
        return view(RequestFactory().post("/", body, "application/json", headers=headers)).status_code

    assert [post(parent=1), post(parent=2, result=0), post(parent=1, result=0)] == [500, 500, 200]
    assert sql("SELECT * FROM parts").fetchall() == [(1, 1)]


def test_with_threads_a_run_that_hangs_does_not_hold_up_its_batch():
    receiver, gate = xcron.Receiver(SECRET, batch_concurrency=2), threading.Event()
    response = receiver.handle(lambda run: run.id == "a" and gate.wait(), *batch_of("abc", "2"))
    gate.set()
    assert json.loads(response.body) == {"failed": ["a"]}


def test_a_batch_that_has_waited_out_its_timeout_starts_nothing():
    receiver, runs = xcron.Receiver(SECRET), []
    # The first only shows that the node's clock is behind.
    for id, age in ("a", 100), ("b", 120):
        receiver.handle(lambda run: runs.append(run.id), *batch_of(id, "10", age))
    assert runs == ["a"]


@pytest.fixture
def timers(xcron_node, tmp_path, sink):
    def connect():
        return sqlite3.connect(tmp_path / "db", isolation_level=None)

    timers = xcron.Timers(xcron_node.client, connect, url=sink + "/?token=secret", sign_with="shop", timeout=60)
    timers.create_table()
    with timers, closing(sqlite3.connect(tmp_path / "db")) as timers.tx:
        yield timers


@pytest.mark.parametrize(
    "fault", [{"key": ""}, {"key": "a "}, {"body": "x" * 16_000}, {"after": "30m"}, {"handler": "relase"}]
)
def test_a_bad_timer_is_an_error_at_the_call(timers, fault):
    timers.handler("release")(print)
    with pytest.raises((TypeError, ValueError)):
        timers.schedule(timers.tx, **{"key": "a", "handler": "release", "after": timedelta(0)} | fault)


@pytest.mark.parametrize("key", ["old", "new"])
def test_a_rejected_timer_leaves_the_table_as_it_was(timers, key):
    timers.schedule(timers.tx, "old", "release", after=timedelta(hours=1))
    before = timers.tx.execute("SELECT * FROM xcron_timers").fetchall()
    with pytest.raises(xcron.RejectedError):
        timers.schedule(timers.tx, key, "release", after=timedelta(0), retry="sometimes")
    assert timers.tx.execute("SELECT * FROM xcron_timers").fetchall() == before


def test_reconcile_keeps_a_task_whose_url_has_a_secret(timers):
    with timers.tx:
        timers.schedule(timers.tx, "key", "release", at=datetime(2100, 1, 1, tzinfo=UTC))
        timers.tx.execute("UPDATE xcron_timers SET check_ms = 1")
    assert timers.reconcile() == 0


def test_reconcile_goes_through_all_pages(timers, monkeypatch):
    monkeypatch.setattr("xcron._reconcile.RECONCILE_SECS_MAX", 5 * PATIENCE)
    rows = [(f"order-{number}", str(number), '{"handler":"release"}', 4 * 10**12) for number in range(600)]
    with timers.tx:
        timers.tx.executemany("INSERT INTO xcron_timers VALUES (?, ?, ?, ?, 0, 0)", rows)
    assert [timers.reconcile(), timers.reconcile()] == [600, 0]
