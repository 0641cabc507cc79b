"""The default transports: pools of persistent connections, on the standard library's sockets and on asyncio.

A request through httpx takes several times as much CPU time, mostly in its parser and its pool.
"""

import asyncio
import select
import socket
import ssl
import threading
import time
from collections import defaultdict, deque
from contextlib import suppress
from typing import Any, cast

from ._http import ConnectError, Request, Response, ResponseReader, parse_endpoint

# The maximum number of concurrent requests. Further requests wait for a connection.
REQUESTS_MAX = 100
# A connection is not reused after this long, because a firewall may have dropped it without a word.
IDLE_SECS_MAX = 5.0
# How long asyncio waits for one address of a host before it also tries the next (RFC 8305).
NEXT_ADDRESS_SECS = 0.25
READ_BYTES = 64 << 10
_ALL_BUSY = f"all {REQUESTS_MAX} connections are busy"


def _is_readable(descriptor: int) -> bool:
    # Windows has no `poll`, and elsewhere `select` fails for descriptors above 1023.
    if not hasattr(select, "poll"):
        return bool(select.select([descriptor], [], [], 0)[0])
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))


def _seconds_until(deadline: float) -> float:
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError("timed out")
    return seconds


class _BlockingConnection:
    def __init__(self, request: Request, tls: ssl.SSLContext) -> None:
        endpoint = parse_endpoint(request.endpoint)
        self.reader = ResponseReader()
        self._socket = socket.create_connection((endpoint.host, endpoint.port), request.connect_timeout)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if endpoint.is_tls:
            self._socket = tls.wrap_socket(self._socket, server_hostname=endpoint.host)

    def exchange(self, request: Request) -> Response:
        deadline = time.monotonic() + request.timeout
        self.reader.expect(request)

        self._socket.settimeout(request.timeout)
        # A server may refuse a large request and close the connection. Its response can still be read.
        with suppress(ConnectionError, ssl.SSLEOFError):
            self._socket.sendall(request.encode())

        while not (response := self.reader.feed(self._socket.recv(READ_BYTES))):
            self._socket.settimeout(_seconds_until(deadline))
        return response

    def is_usable(self) -> bool:
        # Between requests, a socket becomes readable only when the server closes it.
        return not _is_readable(self._socket.fileno())

    def close(self) -> None:
        self._socket.close()


class _AsyncConnection(asyncio.Protocol):
    def __init__(self) -> None:
        self.reader = ResponseReader()
        self._loop = asyncio.get_running_loop()
        self._response: asyncio.Future[Response] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._descriptor = transport.get_extra_info("socket").fileno()

    def exchange(self, request: Request) -> asyncio.Future[Response]:
        if self._transport.is_closing():
            raise ConnectError("the server closed the connection")
        self.reader.expect(request)
        self._response = self._loop.create_future()
        self._transport.write(request.encode())
        return self._response

    def data_received(self, data: bytes) -> None:
        if self._response is None or self._response.done():
            self.close()
            return
        try:
            if response := self.reader.feed(data):
                self._response.set_result(response)
        except Exception as error:
            self._response.set_exception(error)

    def connection_lost(self, error: Exception | None) -> None:
        if self._response is None or self._response.done():
            return
        if error:
            self._response.set_exception(ConnectionError(str(error) or type(error).__name__))
        else:
            self.data_received(b"")

    def is_usable(self) -> bool:
        if self._loop is not asyncio.get_running_loop() or self._transport.is_closing():
            return False
        # Ask the socket too, because a busy event loop has not yet noticed that the server has closed it.
        return not self._transport.get_write_buffer_size() and not _is_readable(self._descriptor)

    def close(self) -> None:
        if not self._loop.is_closed():
            self._transport.abort()


class _IdleConnections[C: (_BlockingConnection, _AsyncConnection)]:
    """The connections that wait for a request. Threads need no lock for it, because a deque's operations are atomic."""

    def __init__(self) -> None:
        # Each endpoint's connections, with the time of their last response, oldest first.
        self._by_endpoint: defaultdict[str, deque[tuple[C, float]]] = defaultdict(deque)

    def take(self, endpoint: str) -> C | None:
        idle = self._by_endpoint[endpoint]
        expired = time.monotonic() - IDLE_SECS_MAX
        try:
            while idle[0][1] < expired:
                idle.popleft()[0].close()
            while not (connection := idle.pop()[0]).is_usable():
                connection.close()
        except IndexError:
            return None
        return connection

    def keep_or_close(self, endpoint: str, connection: C) -> None:
        if connection.reader.is_reusable:
            self._by_endpoint[endpoint].append((connection, time.monotonic()))
        else:
            connection.close()

    def close(self) -> None:
        for idle in list(self._by_endpoint.values()):
            with suppress(IndexError):
                while True:
                    idle.pop()[0].close()


class Pool:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._permits = threading.Semaphore(REQUESTS_MAX)
        self._idle = _IdleConnections[_BlockingConnection]()

    def send(self, request: Request) -> Response:
        if not self._permits.acquire(timeout=request.connect_timeout):
            raise ConnectError(_ALL_BUSY)
        try:
            connection = self._idle.take(request.endpoint) or self._connect(request)
            try:
                return connection.exchange(request)
            finally:
                self._idle.keep_or_close(request.endpoint, connection)
        finally:
            self._permits.release()

    def close(self) -> None:
        self._idle.close()

    def _connect(self, request: Request) -> _BlockingConnection:
        try:
            return _BlockingConnection(request, self._tls)
        except OSError as error:
            raise ConnectError(str(error)) from error


class AsyncPool:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._permits = asyncio.Semaphore(REQUESTS_MAX)
        self._idle = _IdleConnections[_AsyncConnection]()

    async def send(self, request: Request) -> Response:
        await (self._wait_for_permit(request) if self._permits.locked() else self._permits.acquire())
        try:
            connection = self._idle.take(request.endpoint) or await self._connect(request)
            try:
                return await connection.exchange(request)
            finally:
                self._idle.keep_or_close(request.endpoint, connection)
        finally:
            self._permits.release()

    async def aclose(self) -> None:
        self._idle.close()
        # asyncio closes the sockets in the loop's next iteration.
        await asyncio.sleep(0)

    async def _wait_for_permit(self, request: Request) -> None:
        try:
            await asyncio.wait_for(self._permits.acquire(), request.connect_timeout)
        except TimeoutError:
            raise ConnectError(_ALL_BUSY) from None

    async def _connect(self, request: Request) -> _AsyncConnection:
        endpoint = parse_endpoint(request.endpoint)
        loop = asyncio.get_running_loop()
        tls = self._tls if endpoint.is_tls else None
        # uvloop lacks this option, and tries the addresses in turn.
        options: dict[str, Any] = {}
        if isinstance(loop, asyncio.BaseEventLoop):
            options["happy_eyeballs_delay"] = NEXT_ADDRESS_SECS

        try:
            async with asyncio.timeout(request.connect_timeout):
                _, connection = await loop.create_connection(
                    _AsyncConnection, endpoint.host, endpoint.port, ssl=tls, **options
                )
        except OSError as error:
            raise ConnectError(str(error) or "connecting timed out") from error
        return connection
