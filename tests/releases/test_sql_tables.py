"""Today's Python SDK continues from the SQL tables that each release left in a shop's database.

scripts/sdk-python.sh runs these tests. The conformance suite holds the other SDKs to the same tables.
"""

import gzip
import json
import os
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import xcron
from flask import Flask
from xcron.flask import callback
from xcron.testing import DevNode

STORED_ORIGIN = "http://127.0.24.9:9000"


def read_saved(shop: Path) -> Any:
    return json.loads(gzip.decompress(shop.with_suffix(".json.gz").read_bytes()))


def shops_with(field: str) -> pytest.MarkDecorator:
    """Runs a test on each stored shop whose JSON file has this field."""
    files = sorted(Path(__file__).parent.glob("*/app*.json.gz"))
    shops = [path.with_suffix("") for path in files]
    shops = [shop for shop in shops if field in read_saved(shop)]
    assert shops, f"no release has stored {field}"
    return pytest.mark.parametrize("shop", shops, ids=lambda path: f"{path.parent.name}-{path.stem}")


@pytest.fixture
def saved(shop: Path) -> Any:
    return read_saved(shop)


@pytest.fixture
def database(shop, tmp_path, monkeypatch):
    """Unpacks the shop's database and its node's data into the working directory."""
    monkeypatch.chdir(tmp_path)
    subprocess.run(["tar", "xzf", shop.with_suffix(".tar.gz"), "--no-same-owner"], check=True)
    return lambda: sqlite3.connect(tmp_path / "shop.sqlite", timeout=30)


def rows(database, table):
    with closing(database()) as connection:
        return sorted(map(list, connection.execute(f"SELECT * FROM {table}")))


@pytest.fixture
def node(saved: Any) -> Iterator[DevNode]:
    with DevNode(datetime.fromtimestamp(saved["written_at"] + 600, UTC)) as node:
        yield node


@contextmanager
def serve_shop(node: DevNode, database: Any) -> Iterator[tuple[xcron.Timers, str]]:
    """Serves the shop's timers, and yields them with the shop's origin. Each handler adds a row to the table `done`."""
    receiver = xcron.Receiver(*node.client.get_secrets("shop"), store=xcron.SqlStore(database))
    app = Flask("shop")
    origin = node.serve(app)
    timers = xcron.Timers(node.client, database, url=f"{origin}/app/timers", sign_with="shop", timeout=60)
    app.post("/app/timers")(callback(receiver)(timers.receive))

    @timers.handler("release")
    @timers.handler("refund")
    def record(transaction: Any, timer: xcron.Timer) -> None:
        transaction.execute("INSERT INTO done VALUES (?, ?)", (timer.key, json.dumps(timer.body)))

    with receiver, timers:
        yield timers, origin


def export_stored_tasks(origin: str) -> str:
    """Exports the tasks of the release's node, with the address at which the shop listens now."""
    export = subprocess.check_output([os.environ["XCRON_BIN"], "export", "--data", "n1"], env={}, encoding="utf-8")
    return export.replace(STORED_ORIGIN, origin)


def import_stored_tasks(node, origin):
    Path("export").write_text(export_stored_tasks(origin), encoding="utf-8")
    subprocess.run([os.environ["XCRON_BIN"], "import", "export", "--api", node.url], env={}, check=True)


def send_stored_callback(node: DevNode, origin: str, task_id: str) -> int:
    """Sends the callback of one stored task, even an overdue one that an import refuses. Returns the shop's HTTP status."""
    tasks = [json.loads(line).get("task", {}) for line in export_stored_tasks(origin).splitlines()]
    (task,) = [task for task in tasks if task.get("id") == task_id]

    node.client.create_task(id=task_id, schedule={"after": "1s"}, callback=task["callback"], retry="none")
    (attempt,) = node.advance("1s")
    return attempt["status"]


@shops_with("invoice")
def test_a_run_that_was_done_is_not_repeated(database, saved):
    (headers, body), runs = saved["invoice"], []
    century = timedelta(days=36500)
    with xcron.Receiver(saved["signing_secret"], store=xcron.SqlStore(database), tolerance=century) as receiver:
        assert receiver.handle(runs.append, headers, body.encode()).status == 200
    assert runs == []


@shops_with("done")
def test_each_stored_timer_runs_once_unless_it_is_cancelled(database, saved, node):
    with serve_shop(node, database) as (timers, origin):
        import_stored_tasks(node, origin)
        with closing(database()) as transaction, transaction:
            assert timers.cancel(transaction, "paid-later")
            assert not timers.cancel(transaction, "paid")
        timers.reconcile()
        node.advance("1s")
        for _, token, _, _, arms, _ in rows(database, "xcron_timers"):
            node.client.run_task(f"timer-{token}-{arms}")
        node.advance("1s")

    wanted = saved["done"]
    if "abandoned" in saved:
        # That row belongs to a run that is no timer. The next test takes it over.
        wanted.remove(["invoice", "null"])
    assert rows(database, "done") == wanted
    assert rows(database, "xcron_timers") == []


@shops_with("abandoned")
def test_a_run_whose_process_died_with_its_lease_is_done_once(database: Any, saved: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    headers, body = saved["abandoned"]
    later = saved["written_at"] + 600
    monkeypatch.setattr("time.time", lambda: later)
    monkeypatch.setattr("time.time_ns", lambda: later * 10**9)

    runs: list[object] = []
    with xcron.Receiver(saved["signing_secret"], store=xcron.SqlStore(database), tolerance=timedelta(days=36500)) as receiver:
        for _ in range(2):
            assert receiver.handle(runs.append, headers, body.encode()).status == 200
    assert len(runs) == 1


@shops_with("databases")
def test_a_moved_database_has_nothing_to_do_for_a_timer_that_it_rolled_back(database: Any, saved: Any, node: DevNode) -> None:
    """The file has another path now, so only the fingerprint that the release recorded identifies the database."""
    (task_id,) = saved["timers"]["rolled-back"]
    done = rows(database, "done")

    with serve_shop(node, database) as (_, origin):
        assert send_stored_callback(node, origin, task_id) == 200
    assert rows(database, "done") == done


@shops_with("databases")
@pytest.mark.usefixtures("database")
def test_another_database_refuses_a_stored_timer(saved: Any, node: DevNode, tmp_path: Path) -> None:
    (task_id,) = saved["timers"]["rolled-back"]

    with serve_shop(node, lambda: sqlite3.connect(tmp_path / "other.sqlite", timeout=30)) as (timers, origin):
        timers.create_table()
        assert send_stored_callback(node, origin, task_id) == 500


@shops_with("markers")
def test_timers_that_had_failed_or_were_held_run_once(database: Any, saved: Any, node: DevNode) -> None:
    with serve_shop(node, database) as (_, origin):
        for key in "fails", "held":
            assert send_stored_callback(node, origin, saved["tasks"][key]) == 200

    assert [key for key, _ in rows(database, "done")] == ["commits", "fails", "held"]
    assert [row[:1] for row in rows(database, "xcron_timers")] == saved["markers"]


@shops_with("markers")
def test_a_handler_that_had_committed_by_itself_still_fails_and_is_not_repeated(database: Any, saved: Any, node: DevNode) -> None:
    with serve_shop(node, database) as (_, origin):
        assert send_stored_callback(node, origin, saved["tasks"]["commits"]) == 500

    assert [key for key, _ in rows(database, "done")] == ["commits"]
