"""An asyncio client with default options shares requests under load, and each call still ends as it would alone."""

import asyncio
from collections import Counter

import httpx
import pytest
from support import problem

import xcron

TASK = {"schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9000/"}}
# The first two concurrent creates travel alone, so the last two of these share a request.
IDS = [f"o{number}" for number in range(4)]
CREATED = [{"id": name, "revision": 1} for name in IDS]


def create_all(client):
    return asyncio.gather(*(client.create_task(id=name, **TASK) for name in IDS), return_exceptions=True)


async def forward(send):
    return await send()


async def lose_response(send):
    await (await send()).aread()
    raise httpx.ReadError("reset")


def respond(make):
    async def proxy(_):
        return make()

    return proxy


@pytest.fixture
def run(node, namespace, monkeypatch, pool_on_httpx):
    """Runs `work` with a client whose requests pass through proxies. Returns its result, and the requests' counts."""

    def run(work, on_batch=forward, on_single=forward, **options):
        sent, real = Counter(), httpx.AsyncHTTPTransport.handle_async_request

        async def handle(transport, request):
            is_batch = request.url.path.endswith(":batch")
            sent["batches" if is_batch else "singles"] += 1
            return await (on_batch if is_batch else on_single)(lambda: real(transport, request))

        async def main():
            async with xcron.AsyncClient(node.url, namespace=namespace, **options) as client:
                return await work(client)

        monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", handle)
        return asyncio.run(main()), sent

    return run


def test_creates_beyond_two_share_a_request_and_deletes_never_do(run):
    async def work(client):
        created = await create_all(client)
        await asyncio.gather(*map(client.delete_task, IDS))
        return created

    assert run(work) == (CREATED, {"batches": 1, "singles": 6})


@pytest.mark.parametrize("options", [{"retries": 0}, {"timeout": 9.9}, {"transport": httpx.AsyncHTTPTransport()}])
def test_an_impatient_client_or_a_custom_transport_shares_nothing(run, options):
    assert run(create_all, **options) == (CREATED, {"singles": 4})


def test_sharing_can_be_turned_off(run):
    assert run(lambda client: create_all(client.with_shared_requests(False))) == (CREATED, {"singles": 4})


@pytest.mark.parametrize("status", [200, 403, 502])
def test_a_proxy_that_blocks_batches_fails_no_call_and_gets_no_second_batch(run, status):
    async def work(client):
        return await create_all(client) + await create_all(client)

    assert run(work, respond(lambda: httpx.Response(status))) == (CREATED * 2, {"batches": 1, "singles": 8})


@pytest.mark.parametrize(
    ("proxy", "error"), [(forward, xcron.RejectedError), (lose_response, xcron.UnknownOutcomeError)]
)
def test_a_wrong_create_fails_alone_and_keeps_its_certainty(run, proxy, error):
    def work(client):
        return asyncio.gather(create_all(client), client.create_task(id="wrong"), return_exceptions=True)

    (created, wrong), _ = run(work, proxy)
    assert (created, type(wrong)) == (CREATED, error)


def test_a_create_whose_item_has_an_unknown_outcome_is_retried(run):
    results = [{"problem": problem(504, "timeout", "later", "unknown").json()}] * 2
    proxy = respond(lambda: httpx.Response(200, json={"results": results}))
    assert run(create_all, proxy) == (CREATED, {"batches": 1, "singles": 4})


def test_under_a_rate_limit_the_shared_request_counts_as_each_first_attempt(run):
    limited = respond(lambda: problem(429, "too_many", "later", headers={"retry-after": "0"}))
    errors, sent = run(create_all, limited, limited, retries=1)
    assert ([error.status for error in errors], sent) == ([429] * 4, {"batches": 1, "singles": 2 * 2 + 2})


def test_a_delete_does_not_overtake_a_shared_create(run):
    async def delay(send):
        await asyncio.sleep(0.2)
        return await send()

    results, _ = run(lambda client: asyncio.gather(create_all(client), client.delete_task("o3")), delay)
    assert results == [CREATED, {"deleted": True, "fired": "no"}]


def test_the_wait_behind_an_earlier_write_counts_towards_the_timeout(run):
    async def work(client):
        shared = client.with_shared_requests()
        first = asyncio.create_task(shared.create_task(id="a", **TASK))
        await asyncio.sleep(0)
        # The second delete must still wait for the create, although the first has given up.
        for _ in range(2):
            with pytest.raises(xcron.NotSentError, match="behind an earlier write"):
                await shared.delete_task("a")
        first.cancel()

    limited = respond(lambda: problem(429, "too_many", "later", headers={"retry-after": "30"}))
    assert run(work, limited, timeout=0.01, retries=1) == (None, {"batches": 1})
