"""Sends the HTTP requests of an `Exchange` (one API call with its retries), either blocking or with asyncio."""

import asyncio
import os
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Any

import httpx

from ._errors import XcronError
from ._exchange import Call, Exchange, FailedAttempt, Settings, StillWaitingError
from ._http import AsyncTransport, Transport
from ._httpx import AsyncHttpxTransport, HttpxTransport
from ._pool import AsyncPool, Pool
from ._process import PerProcess

FAILURES = (XcronError, httpx.RequestError, OSError)


def tls_context(urls: Sequence[str], ca_file: str | os.PathLike[str] | None = None) -> ssl.SSLContext:
    if not any(url.startswith("https:") for url in urls):
        # Plain HTTP needs no CA certificates, and loading them would be most of the cost of creating a client.
        return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context = httpx.create_ssl_context()
    if ca_file := ca_file or os.environ.get("XCRON_CA_FILE"):
        context.load_verify_locations(ca_file)
    return context


def transports(own: httpx.BaseTransport | None, tls: Callable[[], ssl.SSLContext]) -> PerProcess[Transport]:
    """Gives each process its own connections, through the user's transport `own` if there is one.

    After a fork, processes that shared a connection would read each other's responses.
    """
    parent = os.getpid()

    def make() -> Transport:
        if isinstance(own, httpx.HTTPTransport) and os.getpid() != parent:
            # This closes only the child's copies of the sockets, and the transport opens new ones.
            own.close()
        return Pool(tls()) if own is None else HttpxTransport(own)

    return PerProcess(make)


def async_transports(
    own: httpx.AsyncBaseTransport | None, tls: Callable[[], ssl.SSLContext]
) -> PerProcess[AsyncTransport]:
    """Like `transports`, for asyncio."""
    return PerProcess(lambda: AsyncPool(tls()) if own is None else AsyncHttpxTransport(own))


def send[T](transport: Transport, settings: Settings, call: Call[T], *, failed: FailedAttempt | None = None) -> T:
    """Sends a call with retries and failover. `failed` is a failed batch request that counts as the first attempt."""
    exchange = Exchange(settings, call)
    if failed:
        time.sleep(exchange.retry_after_batch(failed))
    while True:
        try:
            return exchange.result(transport.send(exchange.request()))
        except FAILURES as error:
            pause = exchange.retry(error)
        time.sleep(pause)


async def attempt_async[T](transport: AsyncTransport, exchange: Exchange[T], seconds: float) -> T:
    async with asyncio.timeout(seconds):
        response = await transport.send(exchange.request())
    return exchange.result(response)


async def send_async[T](
    transport: AsyncTransport,
    settings: Settings,
    call: Call[T],
    *,
    earlier: asyncio.Future[Any] | None = None,
    failed: FailedAttempt | None = None,
) -> T:
    """Like `send`. `earlier` is a pending write to the same task, which each attempt waits for within its timeout."""
    exchange = Exchange(settings, call)
    if failed:
        await asyncio.sleep(exchange.retry_after_batch(failed))
    while True:
        deadline = time.monotonic() + settings.timeout
        try:
            if earlier:
                await asyncio.wait([earlier], timeout=settings.timeout)
                if not earlier.done() or time.monotonic() >= deadline:
                    raise StillWaitingError("timed out behind an earlier write to the same task")
                # Reload the endpoint, because the earlier writes may have failed over to another node.
                earlier, exchange.endpoint = None, settings.current
            return await attempt_async(transport, exchange, deadline - time.monotonic())
        except FAILURES as error:
            pause = exchange.retry(error)
        await asyncio.sleep(pause)
