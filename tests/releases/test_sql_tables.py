"""Today's Python SDK continues from the SQL tables that each release left in a shop's database.

scripts/sdk-python.sh runs these tests. The conformance suite holds the other SDKs to the same tables.
"""

import json
import os
import sqlite3
import subprocess
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import xcron
from flask import Flask
from xcron.flask import callback
from xcron.testing import DevNode

RELEASES = sorted(path.parent for path in Path(__file__).parent.glob("*/app.json"))
STORED_ORIGIN = "http://127.0.24.9:9000"


@pytest.fixture(params=RELEASES, ids=lambda path: path.name)
def release(request: pytest.FixtureRequest) -> Path:
    return Path(request.param)


@pytest.fixture
def saved(release: Path) -> Any:
    return json.loads((release / "app.json").read_text(encoding="utf-8"))


@pytest.fixture
def database(release, tmp_path, monkeypatch):
    """Unpacks the shop's database and its node's data into the working directory."""
    monkeypatch.chdir(tmp_path)
    subprocess.run(["tar", "xzf", release / "app.tar.gz", "--no-same-owner"], check=True)
    return lambda: sqlite3.connect(tmp_path / "shop.sqlite", timeout=30)


def rows(database, table):
    with closing(database()) as connection:
        return sorted(map(list, connection.execute(f"SELECT * FROM {table}")))


def import_stored_tasks(node, origin):
    """Copies the tasks of the release's node, with the address at which the shop listens now."""
    program = os.environ["XCRON_BIN"]
    export = subprocess.check_output([program, "export", "--data", "n1"], env={}, encoding="utf-8")
    Path("export").write_text(export.replace(STORED_ORIGIN, origin), encoding="utf-8")
    subprocess.run([program, "import", "export", "--api", node.url], env={}, check=True)


def test_a_run_that_was_done_is_not_repeated(database, saved):
    (headers, body), runs = saved["invoice"], []
    century = timedelta(days=36500)
    with xcron.Receiver(saved["signing_secret"], store=xcron.SqlStore(database), tolerance=century) as receiver:
        assert receiver.handle(runs.append, headers, body.encode()).status == 200
    assert runs == []


def test_each_stored_timer_runs_once_unless_it_is_cancelled(database, saved):
    with DevNode(datetime.fromtimestamp(saved["written_at"] + 600, UTC)) as node:
        receiver = xcron.Receiver(*node.client.get_secrets("shop"), store=xcron.SqlStore(database))
        app = Flask("shop")
        origin = node.serve(app)
        timers = xcron.Timers(node.client, database, url=f"{origin}/app/timers", sign_with="shop", timeout=60)
        app.post("/app/timers")(callback(receiver)(timers.receive))

        @timers.handler("release")
        def release(transaction, timer):
            transaction.execute("INSERT INTO done VALUES (?, ?)", (timer.key, json.dumps(timer.body)))

        with receiver, timers:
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


@pytest.mark.parametrize("release", [Path(__file__).parent / "3fa4523"], ids=["3fa4523"])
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
