"""Runs the README's examples, among them the three stories on the test clock."""

import re
import sys
import textwrap
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest
from order_faults import OrderFaults, failing
from readme import EXAMPLES, FOLDER, README, example
from support import eventually

# The examples name days of this year, so they work when they are pasted before it.
pytestmark = pytest.mark.xcron(clock="2100-01-01T00:00:00Z")


@pytest.fixture
def shop(xcron_node, monkeypatch, tmp_path):
    """Serves the example shop, and yields the global variables that its code defines."""
    monkeypatch.setenv("XCRON_API", xcron_node.url)
    monkeypatch.setenv("WEBHOOK_SECRET", xcron_node.secret())
    monkeypatch.chdir(tmp_path)
    for module in "catalog", "ledger":
        monkeypatch.setitem(sys.modules, module, Mock())

    # The SDK's threads may still connect after the test has left its folder, so the path must be absolute.
    source = example("three_stories.py").replace('"shop.db"', repr(str(tmp_path / "shop.db")))
    # The shop's URL is known only after it has started.
    names = {}
    exec(source.replace('os.environ["APP_URL"]', "lambda: SHOP"), names)
    names["SHOP"] = xcron_node.serve(names["app"])
    names["create_tasks"](names["SHOP"])
    with names["client"], names["receiver"], names["timers"]:
        yield names


def test_each_block_is_run_here_or_quoted_from_an_example():
    sources = "".join(path.read_text(encoding="utf-8") for path in FOLDER.rglob("*.py"))
    blocks = re.findall(r"```python\n(.*?)```", README, re.DOTALL)

    unquoted = [code for code in blocks if code not in sources and textwrap.indent(code, "    ") not in sources]
    assert unquoted == [EXAMPLES["xcron for Python"], EXAMPLES["A test"]]


def test_the_first_example(node, namespace, sink, monkeypatch, capsys):
    monkeypatch.setenv("XCRON_API", node.url)
    monkeypatch.setenv("XCRON_NAMESPACE", namespace)
    names = {}
    exec(EXAMPLES["xcron for Python"].replace("http://127.0.0.1:9000", sink), names)
    with names["client"] as client:
        assert client.get_task("hello")["namespace"] == namespace
    assert capsys.readouterr().out


def test_payments_are_cleared_on_business_days(xcron_node, shop):
    xcron_node.advance(to="2100-01-11T12:00:00Z", wait="60s")
    days = ["2099-12-31", *(f"2100-01-{day:02}" for day in (4, 5, 7, 8))]
    assert shop["ledger"].clear.call_args_list == [call(day) for day in days]
    assert [run["reason"] for run in shop["client"].task_history("clearing")] == ["job_succeeded"] * 5


def test_a_failed_clearing_is_run_again(xcron_node, shop):
    shop["ledger"].clear.side_effect = [RuntimeError("the ledger is locked"), None]
    xcron_node.advance(to="2100-01-04T12:00:00Z", wait="60s")
    assert shop["ledger"].clear.call_args_list == [call("2099-12-31")] * 2


def test_the_price_changes_at_eight_sharp(xcron_node, shop):
    xcron_node.advance(to="2100-01-04T07:59:59.999+01:00", wait="60s")
    assert shop["sql"]("SELECT cents FROM prices") == []
    xcron_node.advance("1ms")
    assert shop["sql"]("SELECT cents FROM prices") == [(999,)]


def test_a_retried_price_does_not_overwrite_a_newer_one(xcron_node, shop):
    with failing(shop["sql"], "INSERT ON prices"):
        xcron_node.advance(to="2100-01-04T08:04:59+01:00", wait="60s")
        # An advance begins by testing the receiver, and that early retry must still fail.
        xcron_node.advance("999ms")
    assert [attempt["task"] for attempt in xcron_node.advance("1h")] == ["price-4711-2", "price-4711-1"]
    assert shop["sql"]("SELECT cents FROM prices") == [(1299,)]


class TestOrders(OrderFaults):
    @pytest.fixture
    def orders(self, shop):
        return SimpleNamespace(**shop, place=lambda: shop["on_order"](1), pay=lambda: shop["on_payment"](1))


def test_only_the_unpaid_order_is_released(xcron_node, shop):
    shop["on_order"](1)
    shop["on_order"](2)
    xcron_node.advance("29m")
    assert shop["on_payment"](1)
    xcron_node.advance("1m")
    assert shop["sql"]("SELECT * FROM orders") == [(1, "paid"), (2, "released")]
    assert not shop["on_payment"](2)


def test_the_asyncio_example(shop):
    # Lists can lag writes.
    eventually(lambda: list(shop["client"].list_tasks(id_prefix="price-4711-1")))
    exec(example("async_client.py"), {})
    assert shop["client"].get_task("price-4711-1")["paused"]["note"] == "stocktaking"


def test_the_long_job_example(xcron_node, shop):
    callback = {"url": shop["SHOP"] + "/reindex", "capture": "always"}
    callback |= {"body": {"shards": ["a", "b"]}, "completion": {"timeout": "1h"}}
    shop["client"].put_task("reindex", schedule={"after": "1m"}, callback=callback)
    xcron_node.advance("2m", wait="60s")
    (run,) = shop["client"].task_history("reindex")
    assert run["log"][-1]["report"]["output"] == "reindexed a\nreindexed b\n2 shards"


# It defines a test, which pytest collects from here.
exec(EXAMPLES["A test"])
