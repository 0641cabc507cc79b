"""Shared requests, against a real node."""

import asyncio
import time

import httpx
import pytest

import xcron

TASK = {"schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9000/"}}


@pytest.fixture
def together(node, namespace):
    """Returns the results of concurrent calls, and the number of requests."""

    async def together(calls, lost):
        sent = []

        class Transport(httpx.AsyncHTTPTransport):
            async def handle_async_request(self, request):
                response = await super().handle_async_request(request)
                sent.append(request)
                if len(sent) <= lost:
                    raise httpx.ReadError("reset")
                return response

        async with xcron.AsyncClient(node.url, namespace=namespace, transport=Transport()) as client:
            return await asyncio.gather(*calls(client.with_shared_requests()), return_exceptions=True), len(sent)

    return lambda calls, lost=0: asyncio.run(together(calls, lost))


def test_each_call_has_its_own_result(together):
    ids = [f"o{number}" for number in range(250)]
    created = together(lambda client: [client.create_task(id=name, **TASK) for name in ids])
    assert created == ([{"id": name, "revision": 1} for name in ids], 3)
    assert together(lambda client: map(client.delete_task, ids)) == ([{"deleted": True, "fired": "no"}] * 250, 3)


def test_a_create_says_that_its_task_has_finished(together):
    task = {**TASK, "schedule": {"after": "1ms"}, "callback": {"url": "http://127.0.0.1:9/"}, "retry": "none"}
    together(lambda shared: [shared.create_task(id="a", **task)])
    while together(lambda shared: [shared.get_task("a")])[0][0]["status"] != "finished":
        time.sleep(0.05)

    results, _ = together(lambda shared: [shared.create_task(id="a", **task), shared.create_task(id="b", **TASK)])
    assert results == [{"id": "a", "revision": 1, "finished": "failed"}, {"id": "b", "revision": 1}]


@pytest.mark.parametrize(("lost", "error"), [(0, xcron.RejectedError), (1, xcron.UnknownOutcomeError)])
def test_a_wrong_call_fails_alone_and_keeps_its_certainty(together, lost, error):
    (wrong, right), _ = together(lambda client: [client.delete_task("none"), client.create_task(id="a", **TASK)], lost)
    assert (type(wrong), right) == (error, {"id": "a", "revision": 1})


def test_a_delete_that_finds_nothing_spares_the_create_after_it(together):
    together(lambda shared: [shared.delete_task("a"), shared.create_task(id="a", **TASK)])
    (task,), _ = together(lambda shared: [shared.get_task("a")])
    assert task["status"] == "pending"


def test_the_writes_of_one_id_apply_in_the_order_of_the_calls(together):
    def writes(shared):
        yield shared.create_task(id="a:1", **TASK)
        yield shared.delete_task("a:1")
        yield shared.put_task("a:1", revive=True, **TASK)
        yield shared.pause_task("a:1", note="last")

    results, requests = together(writes)
    (task,), _ = together(lambda shared: [shared.get_task("a:1")])
    assert ([type(result) for result in results], requests) == ([dict] * 4, 4)
    assert task["paused"]["note"] == "last"
