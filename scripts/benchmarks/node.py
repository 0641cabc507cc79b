"""A single node on loopback, with a minimal asyncio client and receiver."""

import asyncio
import json
import os
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from launcher import ROOT, Cluster

__all__ = ["BATCH", "CERTIFICATES", "ROOT", "Node", "Server", "one_shot", "read_message", "serving", "start_receiver"]

CERTIFICATES = ROOT / "tests/certificates"
BATCH = 1_000


async def read_message(reader: asyncio.StreamReader) -> tuple[list[str], dict[str, str], bytes]:
    """The words of an HTTP message's first line, its headers and its body."""
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    body = await reader.readexactly(int(headers.get("content-length", 0)))
    is_chunked = "transfer-encoding" in headers
    while is_chunked:
        size = int(await reader.readline(), 16)
        body += (await reader.readexactly(size + 2))[:size]
        is_chunked = size > 0
    return first.split(), headers, body


@dataclass
class Node:
    port: int
    pid: int

    async def send(self, method: str, requests: Iterator[tuple[str, Any]]) -> list[Any]:
        """Sends each path and body over one connection. Returns the responses, which must be successes."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        responses = []
        for path, value in requests:
            body = json.dumps(value)
            writer.write(f"{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
            first, _, response = await read_message(reader)
            if not first[1].startswith("2"):
                raise SystemExit(f"{method} {path}: {response!r}")
            responses.append(json.loads(response))
        writer.close()
        return responses

    async def create(self, count: int, over_secs: int, **fields: Any) -> None:
        """Creates one-shots whose due times are spread evenly."""
        tasks = [{"schedule": {"after": f"{3_000 + n * over_secs * 1_000 // count}ms"}, **fields} for n in range(count)]
        while tasks:
            batch, tasks = tasks[:BATCH], tasks[BATCH:]
            [response] = await self.send("POST", iter([("/v1/tasks:batch", batch)]))
            for task, result in zip(batch, response["results"], strict=True):
                if "problem" in result and result["problem"]["status"] != 429:
                    raise SystemExit(f"a create was refused: {result}")
                if "problem" in result:
                    tasks.append(task)

    def cpu_secs(self) -> float:
        stat = Path(f"/proc/{self.pid}/stat").read_text().split()
        return (int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK")

    def memory_mb(self, field: str = "VmRSS") -> int:
        lines = (line.split() for line in Path(f"/proc/{self.pid}/status").read_text().splitlines())
        return next(int(line[1]) for line in lines if line[0] == f"{field}:") // 1024


class Server:
    """A node that can be killed, and started again on its data."""

    def __init__(self, program: str, data: str, flags: tuple[str, ...]) -> None:
        self.cluster = Cluster(program, on_localhost=True)
        self.port = self.cluster.ports[0]
        self.api = f"http://{self.cluster.apis[0]}"
        self.data = os.path.abspath(data)
        self.flags = flags
        self.start()

    def start(self) -> None:
        self.process = self.cluster.serve(self.data, *self.flags)
        self.node = Node(self.port, self.process.pid)
        try:
            self.cluster.settle()
        except BaseException:
            self.cluster.close()
            raise

    def kill(self) -> None:
        self.cluster.kill()

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"{self.api}/metrics") as page:
            return float(page.read().split(f"\nxcron_{name} ".encode())[1].split()[0])


@contextmanager
def serving(program: str, *flags: str) -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as data:
        server = Server(program, data, flags)
        with server.cluster:
            yield server


def one_shot(name: str, at: float, url: str, **fields: Any) -> dict[str, Any]:
    instant = datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")
    return {"id": name, "schedule": {"at": instant}, "callback": {"url": url}, **fields}


async def start_receiver(status: int, on_request: Callable[[dict[str, str], bytes], object]) -> str:
    """Answers every request with this status. Returns its URL."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                on_request(*(await read_message(reader))[1:])
                writer.write(f"HTTP/1.1 {status} X\r\ncontent-length: 16\r\n\r\nledger is locked".encode())
        except (asyncio.IncompleteReadError, asyncio.CancelledError, ConnectionError):
            writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0, backlog=1_024)
    return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
