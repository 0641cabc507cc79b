"""A shop that changes prices through xcron's SDK in FastAPI, or through a job queue. Every peer runs on uvloop.

Usage: shop PEER creates|sale|serve COUNT CALLERS

`xcron-threads` and `bare-threads` only create, from threads: with the blocking client, and with `http.client`.
Each peer imports its own libraries, so that it does not wait for those of the others.
"""

# The scripts' type check runs without the SDK and the peers.
# mypy: disable-error-code="import-not-found"

import asyncio
import base64
import hmac
import http.client
import itertools
import json
import os
import socket
import sys
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import UTC, datetime
from functools import cache
from typing import Any
from urllib.parse import urlsplit

import uvloop

PEER, JOB = sys.argv[1:3]
COUNT, CALLERS = map(int, sys.argv[3:5])
API = urlsplit(os.environ.get("XCRON_API", ""))
SHOP_PORT = int(os.environ.get("SHOP_PORT", "0"))
REDIS = f"redis://127.0.0.1:{os.environ.get('REDIS_PORT')}"
HANDLER_SECS = int(os.environ.get("HANDLER_MS", "0")) / 1000
WARM_UP_COUNT = min(COUNT // 4, 1000)
WORKER_CONCURRENCY = 64
HOUR_SECS = 3600

# Stores the change of one price. Takes the price's id, and its due time in Unix seconds.
type Create = Callable[[str, int], Awaitable[object]]

ids = map("price-{}".format, itertools.count())
handled = itertools.count(1)
all_handled = asyncio.Event()
servers: list[asyncio.Task[object]] = []


async def change_price(*_: object, **__: object) -> None:
    if HANDLER_SECS:
        await asyncio.sleep(HANDLER_SECS)
    if next(handled) == COUNT:
        all_handled.set()


def price(sku: str) -> dict[str, object]:
    return {"sku": sku, "cents": 999}


@cache
def timestamp(due: int) -> str:
    return datetime.fromtimestamp(due, UTC).isoformat()


def task(sku: str, due: int) -> dict[str, Any]:
    callback: dict[str, object] = {"url": f"http://127.0.0.1:{SHOP_PORT}/price", "body": price(sku)}
    if PEER == "xcron-batch":
        callback["batch"] = {}
    return {"id": sku, "schedule": {"at": timestamp(due)}, "callback": callback}


def sdk_endpoint() -> Any:
    import xcron
    import xcron.fastapi

    return xcron.fastapi.callback(xcron.Receiver(os.environ["WEBHOOK_SECRET"]))(change_price)


def bare_endpoint() -> Any:
    from fastapi import Request, Response

    key = base64.b64decode(os.environ["WEBHOOK_SECRET"].removeprefix("whsec_"))

    async def endpoint(request: Request) -> Response:
        headers, body = request.headers, await request.body()
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        signature = "v1," + base64.b64encode(hmac.digest(key, signed, "sha256")).decode()
        if not hmac.compare_digest(signature, headers["webhook-signature"]):
            return Response(status_code=401)

        await change_price(json.loads(body))
        return Response()

    return endpoint


async def serve() -> None:
    import fastapi
    import uvicorn

    app = fastapi.FastAPI()
    app.post("/price")(bare_endpoint() if PEER == "bare" else sdk_endpoint())
    await uvicorn.Server(uvicorn.Config(app, port=SHOP_PORT, log_level="error", access_log=False)).serve()


@asynccontextmanager
async def with_xcron() -> AsyncIterator[Create]:
    import xcron

    if JOB == "sale":
        servers.append(asyncio.create_task(serve()))
    async with xcron.AsyncClient() as client:
        yield lambda sku, due: client.create_task(**task(sku, due))


class BareConnection(asyncio.Protocol):
    """The SDK's HTTP stack alone: asyncio and the parser of httptools."""

    def connection_made(self, transport: Any) -> None:
        import httptools

        self.transport = transport
        self.parser = httptools.HttpResponseParser(self)

    async def post(self, body: bytes) -> object:
        self.received = b""
        self.ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.transport.write(b"POST /v1/tasks HTTP/1.1\r\nhost: %b\r\ncontent-length: %d\r\n\r\n%b" % (API.netloc.encode(), len(body), body))

        if await self.ended >= 300:
            raise RuntimeError(self.received)
        return json.loads(self.received)

    def data_received(self, data: bytes) -> None:
        self.parser.feed_data(data)

    def on_body(self, chunk: bytes) -> None:
        self.received += chunk

    def on_message_complete(self) -> None:
        self.ended.set_result(self.parser.get_status_code())


@asynccontextmanager
async def with_bare_client() -> AsyncIterator[Create]:
    loop = asyncio.get_running_loop()
    sockets = (socket.create_connection((API.hostname, API.port or 80)) for _ in range(CALLERS))
    idle = [(await loop.create_connection(BareConnection, sock=opened))[1] for opened in sockets]

    async def create(sku: str, due: int) -> None:
        connection = idle.pop()
        await connection.post(json.dumps(task(sku, due)).encode())
        idle.append(connection)

    yield create


@asynccontextmanager
async def with_bullmq() -> AsyncIterator[Create]:
    import bullmq

    queue = bullmq.Queue("prices", {"connection": REDIS})
    if JOB == "sale":
        bullmq.Worker("prices", change_price, {"connection": REDIS, "concurrency": WORKER_CONCURRENCY})
    yield lambda sku, due: queue.add("price", price(sku), {"jobId": sku, "delay": int((due - time.time()) * 1000), "removeOnComplete": True})


@asynccontextmanager
async def with_saq() -> AsyncIterator[Create]:
    import saq

    queue = saq.Queue.from_url(REDIS, max_concurrent_ops=WORKER_CONCURRENCY)
    if JOB == "sale":
        # SAQ looks for due jobs at most once a second, and takes no shorter interval.
        worker = saq.Worker(queue, [("price", change_price)], concurrency=WORKER_CONCURRENCY)
        servers.append(asyncio.create_task(worker.start()))
    # A negative `ttl` keeps no result.
    yield lambda sku, due: queue.enqueue("price", key=sku, scheduled=due, ttl=-1, **price(sku))


@asynccontextmanager
async def with_streaq() -> AsyncIterator[Create]:
    import streaq

    def new_worker() -> tuple[Any, Any]:
        worker = streaq.Worker(REDIS, concurrency=WORKER_CONCURRENCY, handle_signals=False)
        # A `ttl` of 0 keeps no result.
        return worker, worker.task(name="price", ttl=0, silent=True)(change_price)

    if JOB == "sale":
        servers.append(asyncio.create_task(new_worker()[0].run_async()))
    producer, job = new_worker()
    async with producer:
        yield lambda sku, due: job.enqueue(price(sku)).start(schedule=datetime.fromtimestamp(due, UTC))


PEERS: dict[str, Callable[[], AbstractAsyncContextManager[Create]]] = {
    "xcron": with_xcron,
    "xcron-batch": with_xcron,
    "bare": with_bare_client if JOB == "creates" else with_xcron,
    "bullmq": with_bullmq,
    "saq": with_saq,
    "streaq": with_streaq,
}


async def create_all(create: Create, count: int, due: int) -> float:
    """Returns the creates per second."""
    began = time.monotonic()
    remaining = iter(range(count))

    async def caller() -> None:
        for _ in remaining:
            await create(next(ids), due)

    await asyncio.gather(*(caller() for _ in range(CALLERS)))
    return count / (time.monotonic() - began)


async def creates(create: Create) -> float:
    due = int(time.time()) + HOUR_SECS
    await create_all(create, WARM_UP_COUNT, due)
    return await create_all(create, COUNT, due)


async def sale(create: Create) -> float:
    due = round(time.time() + float(os.environ["LEAD_S"]))
    await create_all(create, COUNT, due)
    if time.time() > due - 1:
        raise RuntimeError("the prices were not all stored a second before the sale")

    await all_handled.wait()
    return COUNT / (time.time() - due)


async def measure() -> None:
    async with PEERS[PEER]() as create:
        print(await (sale if JOB == "sale" else creates)(create), flush=True)
        # Some peers take seconds to shut down.
        os._exit(0)


def blocking_sdk() -> Callable[[dict[str, Any]], object]:
    import xcron

    client = xcron.Client()
    return lambda fields: client.create_task(**fields)


def blocking_bare_client() -> Callable[[dict[str, Any]], object]:
    own = threading.local()

    def create(fields: dict[str, Any]) -> object:
        if not hasattr(own, "connection"):
            own.connection = http.client.HTTPConnection(API.netloc)
        own.connection.request("POST", "/v1/tasks", json.dumps(fields).encode())

        response = own.connection.getresponse()
        if response.status >= 300:
            raise RuntimeError(response.read())
        return json.load(response)

    return create


def creates_in_threads(create: Callable[[dict[str, Any]], object]) -> float:
    due = int(time.time()) + HOUR_SECS

    def caller(remaining: Any) -> None:
        for _ in remaining:
            create(task(next(ids), due))

    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(caller, [iter(range(WARM_UP_COUNT))] * CALLERS))

        began = time.monotonic()
        list(pool.map(caller, [iter(range(COUNT))] * CALLERS))
        return COUNT / (time.monotonic() - began)


match PEER, JOB:
    case "xcron", "serve":
        uvloop.run(serve())
    case "xcron-threads", "creates":
        print(creates_in_threads(blocking_sdk()))
    case "bare-threads", "creates":
        print(creates_in_threads(blocking_bare_client()))
    case _, "creates" | "sale" if PEER in PEERS:
        uvloop.run(measure())
    case _:
        sys.exit(__doc__)
