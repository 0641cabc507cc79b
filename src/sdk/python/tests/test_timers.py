"""The setup, `schedule` and `reconcile` of timers against a real node, while the background thread is frozen."""

import json
import sqlite3
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import Any

import httpx
import pytest
from support import PATIENCE, SECRET, Node, eventually, problem, signed

import xcron
from xcron._reconcile import PAGE_ROWS
from xcron._timer_tasks import LABELS_MAX, digest
from xcron.types import Task

HOUR = timedelta(hours=1)


class Shop(httpx.HTTPTransport):
    """Timers in SQLite. Their requests are recorded, and `intercept` can respond in the node's place."""

    def __init__(self, node: Node, namespace: str, url: str, file: Path) -> None:
        super().__init__(verify=False)
        self.url = url
        self.file = file
        self.flow = f"timers-{digest(url)}"
        self.reconciler = f"timers-reconcile-{digest(url)}"
        self.requests: list[str] = []
        self.intercept: Callable[[httpx.Request], httpx.Response | None] = lambda _: None
        self.client = xcron.Client(node.url, namespace=namespace, transport=self)
        self.start()

    def start(self, **options: Any) -> None:
        self.timers = xcron.Timers(
            self.client, self.connect, url=self.url, sign_with="shop", timeout=PATIENCE, **options
        )
        self.timers.create_table()

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        self.requests.append(f"{request.method} {request.url.path}")
        return self.intercept(request) or super().handle_request(request)

    def connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.file, timeout=PATIENCE)

    def sql(self, statement: str) -> list[Any]:
        with closing(self.connect()) as tx, tx:
            return tx.execute(statement).fetchall()

    def place(self, *keys: str, handler: str = "release", after: timedelta = HOUR, **options: Any) -> None:
        with closing(self.connect()) as tx, tx:
            for key in keys:
                self.timers.schedule(tx, key, handler, after=after, **options)

    def task(self, key: str) -> Task:
        ((token, arms),) = self.sql(f"SELECT token, arms FROM xcron_timers WHERE id = '{key}'")
        return self.client.get_task(f"timer-{token}-{arms}")

    def call(self) -> int:
        """Sends the callback of a timer that does not exist, and returns the status."""
        headers, body = signed(json.dumps({"key": "key", "token": "a", "handler": "release"}).encode())
        return xcron.Receiver(SECRET).handle(self.timers.receive, headers, body).status


@pytest.fixture
def shop(node: Node, namespace: str, sink: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    monkeypatch.setattr(xcron.Timers, "_maintain", lambda *_: None)
    with Shop(node, namespace, sink, tmp_path / "db") as shop:
        yield shop


def refuse_connection(_: httpx.Request) -> None:
    raise httpx.ConnectError("refused")


def test_schedule_sets_up_once(shop: Shop) -> None:
    shop.start(reconcile_every=HOUR)
    shop.place("a", "b")

    assert shop.requests.count(f"PUT /v1/tasks/{shop.reconciler}") == 1


def test_a_schedule_that_races_the_first_setup_uses_its_handlers_flow(shop: Shop) -> None:
    def place_meanwhile(_: httpx.Request) -> None:
        shop.intercept = lambda _: None
        with ThreadPoolExecutor(1) as pool:
            pool.submit(shop.place, "racing").result()

    shop.intercept = place_meanwhile
    shop.place("first")

    assert shop.task("racing")["flow"] == f"{shop.flow}:release"


@pytest.mark.parametrize("path", ["/v1/flows", "/v1/clock", "/v1/tasks/timers-reconcile"])
def test_a_forbidden_setup_fails_no_order(shop: Shop, path: str) -> None:
    shop.intercept = lambda request: problem(403, "forbidden") if request.url.path.startswith(path) else None
    shop.place("a")

    assert shop.task("a")["status"] == "pending"


@pytest.mark.parametrize(("option", "warning"), [(None, "could not be read"), (3, "--concurrency 3")])
def test_a_token_that_cannot_read_the_flow_follows_the_protocol(
    shop: Shop, caplog: pytest.LogCaptureFixture, option: int | None, warning: str
) -> None:
    shop.intercept = lambda request: problem(403, "forbidden") if request.url.path.startswith("/v1/flows") else None
    shop.start(concurrency=option, process_concurrency=1)
    shop.place("a")

    task: Any = shop.task("a")
    assert (task["flow"], task["callback"]["body"]["handler"]) == (f"{shop.flow}:release", "release")
    assert task["retry"]["persistent"]
    assert shop.client.get_task(shop.reconciler)["status"] == "pending"
    assert f"PUT /v1/flows/{shop.flow}" not in shop.requests
    assert caplog.text.count(warning) == 1

    assert shop.call() == 200
    with shop.timers._state().slots.take("release", 1):
        assert shop.call() == 429


def test_orders_do_not_contact_xcron_while_it_is_down(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("xcron._timer_setup.GRACE_SECS", PATIENCE)
    shop.intercept = refuse_connection
    shop.place("a", "b", "c")

    assert len(shop.requests) == 1


def test_schedule_notices_the_end_of_an_outage(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.intercept = refuse_connection
    shop.place("during")

    shop.intercept = lambda _: None
    monkeypatch.setattr("xcron._timer_setup.GRACE_SECS", 0)
    shop.place("after")

    assert shop.task("after")["status"] == shop.client.get_task(shop.reconciler)["status"] == "pending"


@pytest.mark.parametrize("managed", [10, None])
def test_a_flow_that_apply_manages_replaces_the_option(shop: Shop, managed: int | None) -> None:
    limits = {"concurrency": managed, "rate": "100/s"}
    shop.client.request("PUT", f"/v1/flows/{shop.flow}", json=limits, params={"owner": "ops"})

    shop.start(concurrency=2)
    shop.place("a")

    assert shop.client.get_flow(shop.flow)["concurrency"] == managed


@pytest.mark.parametrize(("option", "status"), [(None, 429), (2, 200)])
def test_a_process_that_only_receives_has_the_limit_of_its_option_or_flow(
    shop: Shop, option: int | None, status: int
) -> None:
    shop.client.put_flow(shop.flow, concurrency=1)
    shop.start(process_concurrency=option)

    with shop.timers._state().slots.take("release", 1):
        assert shop.call() == status


def test_an_unusual_handler_name_is_digested(shop: Shop) -> None:
    shop.place("a", handler="释放 order")

    assert shop.task("a")["flow"] == f"{shop.flow}:{digest('释放 order')}"


def test_a_timer_can_use_all_labels(shop: Shop) -> None:
    labels = {f"label-{number}": "a" for number in range(LABELS_MAX)}
    shop.place("a", labels=labels)

    assert shop.task("a")["labels"] == labels


def test_sqlite_is_unlocked_while_a_task_is_created(shop: Shop) -> None:
    shop.start(reconcile_every=timedelta(minutes=10))
    shop.place("first")

    def write_meanwhile(_: httpx.Request) -> None:
        shop.sql("DELETE FROM xcron_timers WHERE id = 'first'")

    shop.intercept = write_meanwhile
    shop.place("second")

    eventually(lambda: list(shop.client.list_tasks(search="second")))


def test_sqlite_still_reports_options_that_xcron_refuses(shop: Shop) -> None:
    shop.place("a")

    with pytest.raises(xcron.RejectedError):
        shop.place("b", flow="no such name")


def test_a_refusal_in_the_queue_reaches_a_later_checkout(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    def is_refused() -> bool:
        try:
            shop.place("b")
        except xcron.RejectedError:
            return True
        return False

    shop.place("a")
    shop.intercept = lambda _: problem(401, "unauthorised")

    eventually(is_refused)
    assert "left to reconcile" in caplog.text


def test_schedule_waits_if_nothing_would_create_a_lost_task(shop: Shop) -> None:
    shop.intercept = lambda request: problem(403, "forbidden") if request.method == "PUT" else None
    shop.place("a", "b")

    assert shop.sql("SELECT id FROM xcron_timers WHERE check_ms = 0") == []


def test_new_timers_are_checked_without_reading_their_tasks(shop: Shop) -> None:
    shop.start(reconcile_every=timedelta(minutes=10))
    shop.place(*(f"order-{number}" for number in range(PAGE_ROWS + 2)))
    shop.requests.clear()

    eventually(lambda: shop.timers.reconcile() == 0 and not shop.sql("SELECT id FROM xcron_timers WHERE check_ms = 0"))
    assert [request for request in shop.requests if request.startswith("GET /v1/tasks")] == []


def test_history_needs_room_for_the_label_of_the_key(shop: Shop) -> None:
    labels = {f"label-{number}": "a" for number in range(LABELS_MAX)}

    with pytest.raises(ValueError, match="at most 7 labels"):
        shop.place("a", labels=labels, history="90d")


def test_a_history_of_over_a_year_is_refused(shop: Shop) -> None:
    shop.place("a")

    with pytest.raises(xcron.RejectedError, match="history"):
        shop.place("b", history=timedelta(days=366))


def test_a_lost_task_in_a_backlog_is_found_without_reading_each_task(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("xcron._reconcile.RECONCILE_SECS_MAX", 5 * PATIENCE)
    monkeypatch.setattr("xcron._reconcile.LIST_SECS_MAX", PATIENCE)

    shop.client.pause_flow(shop.flow)
    definition = json.dumps({"handler": "release", "after_ms": 0})
    rows = [str((f"order-{number}", f"t{number}", definition, 1, 0, 0)) for number in range(PAGE_ROWS + 1)]
    shop.sql(f"INSERT INTO xcron_timers VALUES {', '.join(rows)}")
    shop.timers.reconcile()

    shop.client.delete_task(shop.task("order-7")["id"])
    shop.sql("UPDATE xcron_timers SET check_ms = 1")
    shop.requests.clear()

    assert shop.timers.reconcile() == 1
    assert len(shop.requests) < PAGE_ROWS / 10
    assert shop.sql(f"SELECT id FROM xcron_timers WHERE check_ms < {time.time() * 1000}") == []
