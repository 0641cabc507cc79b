"""The shop of doc/receivers/orders.go, on PostgreSQL and the test clock. scripts/example-go.sh runs these tests."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import PATIENCE, eventually, reserved_address
from xcron.testing import DevNode

import databases

SHOP = os.environ["GO_SHOP"]
SCHEMA = Path(__file__).parents[2] / "doc/receivers/orders.sql"


@pytest.fixture(scope="module")
def sql() -> Iterator[databases.Database]:
    with databases.serve("postgresql") as database:
        yield database


@pytest.fixture
def node(sql: databases.Database, monkeypatch: pytest.MonkeyPatch) -> Iterator[DevNode]:
    """A node whose callbacks reach a running shop without orders."""
    sql("DROP TABLE IF EXISTS orders;" + SCHEMA.read_text())
    with DevNode() as node, reserved_address() as address:
        monkeypatch.setenv("DATABASE_URL", sql.url + "?sslmode=disable")
        monkeypatch.setenv("SHOP_URL", f"http://{address}/")
        monkeypatch.setenv("XCRON_API", node.url)
        monkeypatch.setenv("WEBHOOK_SECRET", " ".join(node.client.get_secrets("shop")))
        with subprocess.Popen([SHOP, "serve", address.split(":")[1]], stdout=subprocess.PIPE) as server:
            try:
                assert server.stdout.readline().startswith(b"listening")
                eventually(lambda: list(node.client.list_tasks(id_prefix="orders-sweep")))
                yield node
            finally:
                server.kill()


def shop(*arguments: str, **environment: str) -> str:
    return subprocess.check_output([SHOP, *arguments], env=os.environ | environment, text=True).strip()


def states(sql: databases.Database) -> list[str]:
    return [state for (state,) in sql("SELECT state FROM orders ORDER BY id")]


def test_a_timer_releases_only_an_unpaid_order(node: DevNode, sql: databases.Database) -> None:
    for order in "123":
        shop("place", order)
    eventually(lambda: len(list(node.client.list_tasks(id_prefix="order-"))) == 3)
    assert shop("pay", "1") == "paid"
    sql("UPDATE orders SET state = 'paid' WHERE id = 2")
    node.advance("30m")
    assert (shop("pay", "3"), states(sql)) == ("released", ["paid", "paid", "released"])


def test_the_sweep_releases_an_overdue_order_from_an_outage(node: DevNode, sql: databases.Database) -> None:
    with reserved_address() as dead:
        for order in "12":
            shop("place", order, XCRON_API=f"http://{dead}")
    sql("UPDATE orders SET release_at = now() WHERE id = 1")
    node.advance("1m")
    assert states(sql) == ["released", "unpaid"]


def test_an_order_that_fails_is_reported_and_stops_no_other(node: DevNode, sql: databases.Database) -> None:
    sql("INSERT INTO orders VALUES (1, 'unpaid', now()), (2, 'unpaid', now())")
    sql("ALTER TABLE orders ADD CHECK (id <> 1 OR state = 'unpaid')")
    node.advance("1m")
    assert states(sql) == ["unpaid", "released"]
    assert [run["reason"] for run in node.client.get_task("orders-sweep")["retrying"]] == ["http_500"]


@pytest.mark.parametrize("secret", ["", " ", "whsec_"])
def test_an_empty_secret_is_refused(secret: str) -> None:
    ended = subprocess.run([SHOP], env={"WEBHOOK_SECRET": secret}, capture_output=True, timeout=PATIENCE, check=False)
    assert (ended.returncode, b"WEBHOOK_SECRET is" in ended.stderr) == (1, True)
