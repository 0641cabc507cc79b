"""The default transports of both clients, against a server that sends scripted bytes."""

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
from support import PATIENCE, eventually

import xcron

OK = b"HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n" + b'{"a":1}'
# In a script, makes the server close the connection after the previous response.
CLOSE = b""

type Connect = Callable[..., Any]


class Server:
    """Responds to each request's head with the next entry of `script`."""

    def __init__(self, listener: socket.socket) -> None:
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self.script: list[bytes] = []
        self.heads: list[bytes] = []
        self.opened = self.closed = 0
        threading.Thread(target=self._accept, args=[listener], daemon=True).start()

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                connection, _ = listener.accept()
                self.opened += 1
                threading.Thread(target=self._serve, args=[connection], daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rb") as lines, suppress(OSError):
            while head := b"".join(iter(lambda: lines.readline().removeprefix(b"\r\n"), b"")):
                self.heads.append(head)
                response = self.script.pop(0)
                is_last = self.script[:1] == [CLOSE] and self.script.pop(0) == CLOSE
                connection.sendall(response)
                if is_last:
                    break
        self.closed += 1


@pytest.fixture
def server() -> Iterator[Server]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield Server(listener)
        listener.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def client(connect: Connect, server: Server) -> Any:
    return connect(server.url, timeout=PATIENCE, retries=0, max_response_bytes=100)


FRAMINGS = {
    "chunks": [b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n{"a\r\n4\r\n":1}\r\n0\r\n\r\n'],
    "until the connection ends": [b'HTTP/1.0 200 OK\r\n\r\n{"a":1}', CLOSE],
    "after early hints": [b"HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n" + OK],
}


@pytest.mark.parametrize("script", FRAMINGS.values(), ids=FRAMINGS)
def test_a_response_is_read_whole(client: Any, server: Server, script: list[bytes]) -> None:
    server.script += script

    assert client.get_task("a") == {"a": 1}


BROKEN = {
    "short body": OK[:-1],
    "short head": OK[:20],
    "missing chunk": b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\n{}\r\n",
    "not HTTP": b"SSH-2.0\r\n\r\n",
}


@pytest.mark.parametrize("response", BROKEN.values(), ids=BROKEN)
def test_a_broken_response_leaves_a_write_unknown(client: Any, server: Server, response: bytes) -> None:
    server.script += [response, CLOSE]

    with pytest.raises(xcron.UnknownOutcomeError):
        client.delete_task("a")


TOO_LARGE = {
    "body": b"HTTP/1.1 200 OK\r\ncontent-length: 200\r\n\r\n" + b" " * 101,
    "headers": b"HTTP/1.1 200 OK\r\nlong: " + b"a" * (2 << 20),
}


@pytest.mark.parametrize("response", TOO_LARGE.values(), ids=TOO_LARGE)
def test_a_response_is_bounded(client: Any, server: Server, response: bytes) -> None:
    server.script += [response]

    with pytest.raises(xcron.ResponseTooLargeError):
        client.get_task("a")


def test_a_response_to_head_has_no_body(client: Any, server: Server) -> None:
    server.script += [OK[:-7], OK]

    assert (client.request("HEAD", "/"), client.get_task("a")) == (b"", {"a": 1})


@pytest.mark.parametrize(
    ("first", "connections"),
    [(OK, 1), (OK.replace(b"OK", b"OK\r\nconnection: close"), 2), (OK + OK.replace(b"1}", b"2}"), 2)],
    ids=["plain", "announced close", "surplus response"],
)
def test_only_a_clean_connection_is_reused(client: Any, server: Server, first: bytes, connections: int) -> None:
    server.script += [first, OK]

    assert ([client.get_task("a") for _ in range(2)], server.opened) == ([{"a": 1}] * 2, connections)


def test_a_connection_that_the_server_has_closed_costs_no_attempt(client: Any, server: Server) -> None:
    server.script += [OK, CLOSE, OK]
    client.get_task("a")
    eventually(lambda: server.closed)

    assert client.delete_task("a") == {"a": 1}


def test_an_old_connection_is_not_reused(client: Any, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("xcron._pool.IDLE_SECS_MAX", -1)
    server.script += [OK, OK]

    client.get_task("a")
    client.get_task("a")

    assert server.opened == 2


def test_a_request_has_the_prefix_and_the_host_and_an_escaped_path(connect: Connect, server: Server) -> None:
    server.script += [OK]

    connect(server.url + "/xcron/").request("GET", "/v1/größe 1")

    host = server.url.removeprefix("http://")
    assert server.heads[0].decode().splitlines()[:2] == ["GET /xcron/v1/gr%C3%B6%C3%9Fe%201 HTTP/1.1", f"host: {host}"]


def test_the_rest_of_a_cancelled_response_reaches_no_other_call(server: Server) -> None:
    server.script += [OK[:-1], OK]

    async def main() -> object:
        async with xcron.AsyncClient(server.url, timeout=PATIENCE, retries=0) as client:
            first = asyncio.create_task(client.get_task("a"))
            await asyncio.to_thread(eventually, lambda: server.heads)
            first.cancel()
            await asyncio.wait([first])
            return await client.get_task("b")

    assert (asyncio.run(main()), server.opened) == ({"a": 1}, 2)
