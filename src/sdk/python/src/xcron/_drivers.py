"""Sends the HTTP requests of an `Exchange` (one API call with its retries), either blocking or with asyncio.

Both use an httpx transport rather than an `httpx.Client`, which would log every URL. The report URL of a long job
contains a secret token.
"""

import asyncio
import os
import ssl
import time
from collections.abc import Callable, Sequence
from contextlib import aclosing, closing
from typing import Any

import httpx

from ._errors import XcronError
from ._exchange import Call, Exchange, FailedAttempt, Settings, StillWaitingError
from ._process import PerProcess

_FAILURES = (XcronError, httpx.RequestError, TimeoutError)


def tls_context(urls: Sequence[str], ca_file: str | os.PathLike[str] | None = None) -> ssl.SSLContext:
    if not any(url.startswith("https:") for url in urls):
        # Plain HTTP needs no CA certificates, and loading them would be most of the cost of creating a client.
        return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context = httpx.create_ssl_context()
    if ca_file := ca_file or os.environ.get("XCRON_CA_FILE"):
        context.load_verify_locations(ca_file)
    return context


def per_process[T](own: T | None, default: Callable[[], T]) -> PerProcess[T]:
    """Gives each process its own connections, using the user's transport `own` or else `default()`.

    After a fork, processes that shared a connection would read each other's responses.
    """
    parent = os.getpid()

    def make() -> T:
        if isinstance(own, httpx.HTTPTransport) and os.getpid() != parent:
            # This closes only the child's copies of the sockets, and the transport opens new ones.
            own.close()
        return default() if own is None else own

    return PerProcess(make)


def send[T](transport: httpx.BaseTransport, settings: Settings, call: Call[T]) -> T:
    exchange = Exchange(settings, call)
    while True:
        deadline = time.monotonic() + settings.timeout
        try:
            with closing(transport.handle_request(exchange.request())) as response:
                for chunk in response.iter_bytes():
                    exchange.receive(chunk)
                    # Enforce the overall deadline here, because httpx's timeout applies to each read separately.
                    if time.monotonic() > deadline:
                        raise TimeoutError
            return exchange.result(response)
        except _FAILURES as error:
            pause = exchange.retry(error)
        time.sleep(pause)


async def attempt_async[T](transport: httpx.AsyncBaseTransport, exchange: Exchange[T], seconds: float) -> T:
    async with asyncio.timeout(seconds), aclosing(await transport.handle_async_request(exchange.request())) as response:
        async for chunk in response.aiter_bytes():
            exchange.receive(chunk)
    return exchange.result(response)


async def send_async[T](
    transport: httpx.AsyncBaseTransport,
    settings: Settings,
    call: Call[T],
    *,
    earlier: asyncio.Future[Any] | None = None,
    failed: FailedAttempt | None = None,
) -> T:
    """Sends a call with retries and failover.

    `earlier` is a pending write to the same task, which each attempt waits for within its timeout. `failed` is a failed
    batch request that counts as the first attempt.
    """
    exchange = Exchange(settings, call)
    if failed:
        exchange.endpoint = failed.endpoint
        await asyncio.sleep(exchange.retry(failed.error))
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
        except _FAILURES as error:
            pause = exchange.retry(error)
        await asyncio.sleep(pause)
