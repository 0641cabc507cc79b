#!/usr/bin/env python3
"""Measures alerts and long jobs on one node, with real requests. Prints figures, and exits with 1 if a failure or a job is lost.

scripts/runs.py target/release/xcron failures   tasks fail within one minute: how many messages arrive
scripts/runs.py target/release/xcron jobs       jobs run at the same time, each with a heartbeat in five minutes: memory and CPU
scripts/runs.py target/release/xcron overdue    timers of a dead receiver become overdue: messages, memory, and the time for a health report
"""

import argparse
import asyncio
import json
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

BATCH = 1_000
CONNECTIONS = 32
HEARTBEAT_SECS = 300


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


@contextmanager
def start_node(program: str) -> Iterator[Node]:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory() as data:
        process = subprocess.Popen([program, "serve", "--data", data, "--listen", f"127.0.0.1:{port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            check = [program, "check", "--api", f"http://127.0.0.1:{port}"]
            for _ in range(150):
                if subprocess.run(check, capture_output=True, check=False).returncode < 2:
                    break
                time.sleep(0.2)
            yield Node(port, process.pid)
        finally:
            process.kill()
            process.wait()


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


async def until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 600
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out: {what}")
        await asyncio.sleep(0.2)


async def failures(node: Node, count: int) -> None:
    times: list[float] = []
    counts: list[int] = []
    target = await start_receiver(500, lambda *_: times.append(time.monotonic()))
    chat = await start_receiver(200, lambda _, body: counts.append(json.loads(body)["totals"]["failed"]))
    await node.send("PUT", iter([("/v1/channels/chat", {"kind": "webhook", "url": chat}), ("/v1/alerts/all", {"channels": ["chat"]})]))
    await node.create(count, 55, callback={"url": target}, retry={"max_attempts": 1})
    await until("every failure is in a message", lambda: sum(counts) >= count)
    print(f"{len(times)} failures in {times[-1] - times[0]:.0f} s; {len(counts)} messages with {counts} of them")
    if sum(counts) != count:
        raise SystemExit("the messages do not add up")


async def overdue(node: Node, count: int) -> None:
    counts: list[int] = []
    late_ms: list[float] = []
    report_secs: list[float] = []
    chat = await start_receiver(200, lambda _, body: counts.append(json.loads(body)["totals"].get("overdue", 0)))
    other = await start_receiver(200, lambda headers, _: late_ms.append((time.time() - datetime.fromisoformat(headers["xcron-due"]).timestamp()) * 1_000))
    await node.send("PUT", iter([("/v1/channels/chat", {"kind": "webhook", "url": chat}), ("/v1/alerts/all", {"channels": ["chat"]})]))
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        retry = {"initial_delay": "1h", "max_delay": "1h"}
        await node.create(count, 0, callback={"url": f"http://127.0.0.1:{dead.getsockname()[1]}/"}, retry=retry, overdue_after="30s")
        await node.send("PUT", ((f"/v1/tasks/t{n}?namespace=other", {"schedule": {"every": "1s"}, "callback": {"url": other}}) for n in range(10)))
        began, reported = time.monotonic(), 0
        while sum(counts) < count and time.monotonic() < began + 900:
            await asyncio.sleep(5)
            asked = time.monotonic()
            [report] = await node.send("GET", iter([("/v1/health", {})]))
            report_secs.append(time.monotonic() - asked)
            reported = report["overdue"]
    print(f"{len(counts)} messages in {time.monotonic() - began:.0f} s with {sum(counts)} timers; the last report has {reported}")
    print(f"health report: median {statistics.median(report_secs):.2f} s, slowest {max(report_secs):.2f} s")
    print(f"memory: {node.memory_mb()} MB, peak {node.memory_mb('VmHWM')} MB")
    print(f"another team's {len(late_ms)} runs: p50 {statistics.median(late_ms):.0f} ms late, p99 {statistics.quantiles(late_ms, n=100)[98]:.0f} ms")
    if sum(counts) != count:
        raise SystemExit("the messages do not add up")


async def jobs(node: Node, count: int) -> None:
    paths: list[str] = []
    target = await start_receiver(202, lambda headers, _: paths.append(urlsplit(headers["xcron-report-url"]).path))
    print(f"empty: {node.memory_mb()} MB")
    await node.create(count, 0, callback={"url": target, "completion": {"timeout": "2h", "heartbeat": "10m"}})
    await until("every job is running", lambda: len(paths) >= count)
    await asyncio.sleep(10)
    cpu = node.cpu_secs()
    await asyncio.sleep(10)
    print(f"{count} running, no reports: {node.memory_mb()} MB, {(node.cpu_secs() - cpu) / 10:.1%} of a core")
    cpu, began = node.cpu_secs(), time.monotonic()
    for second in range(HEARTBEAT_SECS):
        await node.send("POST", ((path, {"status": "running", "progress": 0.5}) for path in paths[second::HEARTBEAT_SECS]))
        await asyncio.sleep(began + second + 1 - time.monotonic())
    took = time.monotonic() - began
    print(f"a heartbeat each in {took:.0f} s: {node.memory_mb()} MB, {(node.cpu_secs() - cpu) / took:.1%} of a core")
    parts = (((path, {"status": "succeeded"}) for path in paths[n::CONNECTIONS]) for n in range(CONNECTIONS))
    responses = await asyncio.gather(*(node.send("POST", part) for part in parts))
    finished = sum(response == {"cancel": False} for part in responses for response in part)
    print(f"{len(paths)} requests, {finished} jobs succeeded; peak {node.memory_mb('VmHWM')} MB")
    if len(paths) != count or finished != count:
        raise SystemExit("a job was lost or repeated")


def main() -> None:
    cases = {"failures": failures, "jobs": jobs, "overdue": overdue}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("case", choices=cases)
    parser.add_argument("--count", type=int, default=100_000)
    arguments = parser.parse_args()
    with start_node(arguments.program) as node:
        asyncio.run(cases[arguments.case](node, arguments.count))


if __name__ == "__main__":
    main()
