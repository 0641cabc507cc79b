"""The connections of the asyncio client.

For each request, the pool of httpx compares all waiting requests with all connections, and above 20 connections it
closes each one after a single use. Here, a request borrows a whole transport, whose pool thus has nothing to search.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable

import httpx

# The maximum number of concurrent requests. As in httpx, further requests wait for a connection.
REQUESTS_MAX = 100


class TransportPool(httpx.AsyncBaseTransport):
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._permits = asyncio.Semaphore(REQUESTS_MAX)
        # Create the first transport now, so that its import of httpcore does not delay a request.
        self._all = [httpx.AsyncHTTPTransport(verify=tls)]
        self._idle = self._all.copy()

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        transport = await self._borrow(request.extensions["timeout"]["pool"])
        try:
            response = await transport.handle_async_request(request)
        except BaseException:
            self._give_back(transport)
            raise
        # A library that mocks httpx returns a response that is closed already.
        if isinstance(response.stream, httpx.AsyncByteStream) and not response.is_closed:
            response.stream = _Body(response.stream, lambda: self._give_back(transport))
        else:
            self._give_back(transport)
        return response

    async def aclose(self) -> None:
        for transport in self._all:
            await transport.aclose()

    async def _borrow(self, seconds: float) -> httpx.AsyncHTTPTransport:
        try:
            async with asyncio.timeout(seconds if self._permits.locked() else None):
                await self._permits.acquire()
        except TimeoutError:
            raise httpx.PoolTimeout(f"all {REQUESTS_MAX} connections are busy") from None
        if self._idle:
            return self._idle.pop()
        self._all.append(httpx.AsyncHTTPTransport(verify=self._tls))
        return self._all[-1]

    def _give_back(self, transport: httpx.AsyncHTTPTransport) -> None:
        self._idle.append(transport)
        self._permits.release()


class _Body(httpx.AsyncByteStream):
    def __init__(self, stream: httpx.AsyncByteStream, on_close: Callable[[], None]) -> None:
        self._stream, self._on_close = stream, on_close

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(self._stream)

    async def aclose(self) -> None:
        try:
            await self._stream.aclose()
        finally:
            self._on_close()
