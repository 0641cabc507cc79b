"""An asyncio client sends the writes to one task in the order in which they start. Nothing here reaches the network."""

import asyncio

import httpx
import pytest
from support import problem

import xcron

TASK = {"schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9000/"}}
WRITES = {
    "create": lambda client: client.create_task(id="a", **TASK),
    "delete": lambda client: client.delete_task("a"),
    "pause": lambda client: client.pause_task("a"),
    "touch": lambda client: client.touch_task("a", after="1h"),
    "other_touch": lambda client: client.touch_task("a", after="2h"),
    "run": lambda client: client.run_task("a"),
    "restart": lambda client: client.put_task("a", restart=True, **TASK),
    "batch": lambda client: client.batch([{"id": "b", **TASK}, {"delete": "a"}]),
    "shared_delete": lambda client: client.with_shared_requests().delete_task("a"),
    "unshared_delete": lambda client: client.with_shared_requests(False).delete_task("a"),
    "other_id": lambda client: client.delete_task("b"),
    "other_namespace": lambda client: client.request("DELETE", "/v1/tasks/a", params={"namespace": "other"}),
    "read": lambda client: client.get_task("a"),
}


class SlowNode:
    """Holds back the response to the first request until `opened` is set. Later requests succeed at once."""

    def __init__(self):
        self.methods, self.opened, self.first = [], asyncio.Event(), None

    async def handle(self, request):
        self.methods.append(request.method)
        if len(self.methods) == 1:
            await self.opened.wait()
            if self.first:
                return self.first
        return httpx.Response(200, json={"results": []})


@pytest.fixture
def slow(monkeypatch, pool_on_httpx):
    node = SlowNode()
    monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", lambda _, request: node.handle(request))
    return node


def sent_at_once(slow, names, **options):
    """Starts the named writes, and returns how many were sent before the first one had its response."""

    async def main():
        async with xcron.AsyncClient("http://node.test", **options) as client:
            calls = asyncio.gather(*(WRITES[name](client) for name in names.split()))
            for _ in range(50):
                await asyncio.sleep(0)
            count = len(slow.methods)
            slow.opened.set()
            await calls
            return count

    return asyncio.run(main())


@pytest.mark.parametrize("options", [{}, {"retries": 0}, {"timeout": 9.9}, {"transport": httpx.AsyncHTTPTransport()}])
def test_a_delete_waits_for_an_unawaited_create(slow, options):
    assert (sent_at_once(slow, "create delete", **options), slow.methods) == (1, ["POST", "DELETE"])


@pytest.mark.parametrize(
    "names",
    [
        "delete create",
        "pause run",
        "touch other_touch",
        "batch delete",
        "create batch",
        "create touch touch",
        "create shared_delete",
    ],
)
def test_later_writes_wait_for_the_first(slow, names):
    assert sent_at_once(slow, names) == 1


@pytest.mark.parametrize(
    "names", ["create other_id", "create other_namespace", "create read", "create unshared_delete"]
)
def test_an_independent_call_does_not_wait(slow, names):
    assert sent_at_once(slow, names) == 2


@pytest.mark.parametrize("name", ["touch", "run", "restart"])
def test_identical_writes_are_sent_together_and_a_delete_waits_for_all_of_them(slow, name):
    assert sent_at_once(slow, f"{name} {name} {name} delete") == 3


def test_a_batch_waits_for_the_earlier_writes_to_each_of_its_tasks(slow):
    assert sent_at_once(slow, "create other_id batch") == 2


def test_a_delete_waits_for_the_retries_of_a_create(slow):
    slow.first = problem(429, "too_many", "later", headers={"retry-after": "0"})
    sent_at_once(slow, "create delete")
    assert slow.methods == ["POST", "POST", "DELETE"]


def test_a_write_that_times_out_while_it_waits_is_not_sent(slow):
    async def main():
        slow.first = problem(429, "too_many", "later", headers={"retry-after": "30"})
        slow.opened.set()
        async with xcron.AsyncClient("http://node.test", timeout=0.05, retries=1) as client:
            created = asyncio.create_task(WRITES["create"](client))
            await asyncio.sleep(0)
            with pytest.raises(xcron.NotSentError, match="behind an earlier write"):
                await client.delete_task("a")
            created.cancel()

    asyncio.run(main())
    assert slow.methods == ["POST"]


def test_a_cancelled_write_keeps_the_order_of_the_others_and_leaves_nothing_behind(slow):
    async def main():
        async with xcron.AsyncClient("http://node.test") as client:
            calls = [asyncio.create_task(WRITES[name](client)) for name in ("create", "restart", "delete")]
            await asyncio.sleep(0)
            calls[1].cancel()
            await asyncio.sleep(0.01)
            assert slow.methods == ["POST"]
            slow.opened.set()
            await asyncio.wait(calls)
            assert (slow.methods, client._order.get()._last_writes) == (["POST", "DELETE"], {})

    asyncio.run(main())
