#!/usr/bin/env python3
"""Shows that one team cannot stop another.

Three nodes run on loopback, each under a memory cap. Team b has 500 fires a second and makes calls, first alone and then while
team a uses up its share of everything. Exits with 0 if b's p99 lateness rises by less than 100 ms, none of its calls fails, a
revocation gets through, and no node is seen as lost.

    scripts/teams.py target/release/xcron
"""

import argparse
import asyncio
import contextlib
import http.client
import json
import multiprocessing
import os
import resource
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from launcher import Cluster

FIRES_PER_SECOND = 500
RISE_MS_MAX = 100
MEMORY_CAP = 4 << 30
RECEIVERS = "127.0.0.2"
Json = Any


@dataclass(frozen=True)
class Client:
    ports: list[int]
    token: str

    def open(self, turn: int) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.ports[turn % len(self.ports)], timeout=15)

    def call(self, method: str, path: str, body: Json = None, turn: int = 0) -> tuple[int, Json]:
        """The status is 0 if no answer came."""
        with contextlib.closing(self.open(turn)) as connection:
            try:
                text = None if body is None else json.dumps(body)
                connection.request(method, path, text, {"authorization": f"Bearer {self.token}"})
                response = connection.getresponse()
                answer = response.read()
            except (OSError, http.client.HTTPException):
                return 0, None
            return response.status, json.loads(answer) if answer.startswith(b"{") else None

    def create(self, tasks: list[Json], at_once: int = 500) -> Counter[int]:
        statuses: Counter[int] = Counter()
        for at in range(0, len(tasks), at_once):
            status, answer = self.call("POST", "/v1/tasks:batch", tasks[at : at + at_once], at // at_once)
            statuses.update([item["status"] for item in answer["results"]] if status == 200 else [status])
        return statuses

    def team(self, name: str, namespace: str) -> Client:
        made = self.call("POST", "/v1/tokens", {"name": name, "scope": "operate", "namespace": namespace})[1]
        return replace(self, token=made["token"])


class Receiver(asyncio.Protocol):
    """Notes the due time and the lateness of team b's fires. A request for /hang gets no answer."""

    def __init__(self, fires: list[tuple[float, float]]) -> None:
        self.fires, self.unread = fires, b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        *heads, self.unread = (self.unread + data).split(b"\r\n\r\n")
        for head in heads:
            path = head.split()[1]
            if path.startswith(b"/b/"):
                self.fires.append((float(path[3:]), time.time() - float(path[3:])))
            if path != b"/hang":
                self.transport.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


def receive(sockets: list[socket.socket], fires: list[tuple[float, float]]) -> None:
    loop = asyncio.new_event_loop()
    for listening in sockets:
        loop.run_until_complete(loop.create_server(lambda: Receiver(fires), sock=listening, backlog=4096))
    loop.run_forever()


def receivers(count: int, fires: list[tuple[float, float]]) -> list[str]:
    """Returns team b's URL, and then team a's.

    Team a's receivers get their own process, because accepting its thousands of connections would delay team b's timestamps.
    """
    sockets = [socket.create_server((RECEIVERS, 0), backlog=4096) for _ in range(count)]
    multiprocessing.get_context("spawn").Process(target=receive, args=(sockets[1:], []), daemon=True).start()
    threading.Thread(target=receive, args=(sockets[:1], fires), daemon=True).start()
    return [f"http://{RECEIVERS}:{listening.getsockname()[1]}" for listening in sockets]


def task(url: str, at: float, callback: Json = None, **more: Json) -> Json:
    due = datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")
    return {"schedule": {"at": due}, "callback": {"url": url, **(callback or {})}, **more}


def yearly(url: str, at: float) -> Json:
    """A task that is due every minute, with all but one minute of the year excluded."""
    due = datetime.fromtimestamp(at, UTC)

    def but(value: int, values: range) -> str:
        return ",".join(str(other) for other in values if other != value)

    lines = [f"{but(due.minute, range(60))} * * * *", f"* {but(due.hour, range(24))} * * *"]
    lines += [f"* * {but(due.day, range(1, 32))} * *", f"* * * {but(due.month, range(1, 13))} *"]
    schedule = {"cron": f"{due.second} * * * * *", "exclude": [{"cron": line} for line in lines]}
    return {"schedule": schedule, "callback": {"url": url}}


def prepare(a: Client, urls: list[str], begin: float) -> None:
    """Stores team a's tasks: large ones, and those that hang or search from `begin` on."""
    hang = {"timeout": "10m"}
    tasks = [task(urls[0] + "/hang", begin + 2, hang, flow=f"customer-{n}") for n in range(3_000)]
    tasks += [task(url + "/ok", begin - 5) for url in urls]
    tasks += [task(url + "/hang", begin + 4, hang) for url in urls * 20]
    tasks += [yearly(urls[0] + "/ok", begin + 10)] * 300
    statuses = a.create(tasks) + a.create([task(urls[0], begin + 9e4, {"body_text": "x" * 65_536})] * 1_000, 20)
    schedule = {"cron": "* * * * * *", "exclude": [{"cron": "* * 24-26 2 *"}]}
    a.call("PUT", "/v1/tasks/far", {"schedule": schedule, "callback": {"url": urls[0] + "/ok"}})
    a.call("POST", "/v1/tasks/far/pause")
    print(f"team a's creates: {dict(statuses)}")


def press(a: Client, end: float) -> None:
    """Team a's requests. The process has a low priority, because it stands for another machine."""
    os.nice(19)
    a.call("POST", "/v1/tasks/far/resume")
    answers: Counter[str] = Counter()

    def unread(turn: int, path: str, seconds: float) -> int:
        with contextlib.closing(a.open(turn)) as connection:
            try:
                connection.request("GET", path, headers={"authorization": f"Bearer {a.token}"})
                response = connection.getresponse()
            except (OSError, http.client.HTTPException):
                return 0
            time.sleep(seconds)
            return response.status

    def repeat(name: str, request: Callable[[int], int], turn: int) -> None:
        while time.time() < end:
            answers[f"{name} {request(turn)}"] += 1
            turn += 1_000
            time.sleep(0.2)

    def bulk(turn: int) -> int:
        operation = {"filter": {"id_prefix": "none"}, "action": "pause", "dry_run": True}
        return a.call("POST", "/v1/tasks:bulk", operation, turn)[0]

    def flow(turn: int) -> int:
        name = f"http%3A%2F%2Fh{turn}{'x' * (15_000 if turn % 2 else 2_000)}"
        return a.call("PUT", f"/v1/flows/{name}", {"rate": "1/s"}, turn)[0]

    kinds: list[tuple[str, int, Callable[[int], int]]] = [
        ("events", 300, lambda turn: unread(turn, "/v1/events", 10)),
        ("list", 100, lambda turn: unread(turn, "/v1/tasks?page_size=1000", 3)),
        ("explain", 4, lambda turn: a.call("GET", "/v1/tasks/far/explain?due=9999-06-01T00:00:00Z", None, turn)[0]),
        ("flow", 8, flow),
        ("bulk", 2, bulk),
    ]
    threads = [threading.Thread(target=repeat, args=(name, request, n)) for name, count, request in kinds for n in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(f"team a's requests: {dict(sorted(answers.items()))}")


def work(b: Client, operator: Client, url: str, end: float) -> tuple[int, list[str]]:
    """Team b's calls and the operator's checks. Returns the number of rounds, and what has failed."""
    failures, turn = [], 0
    while time.time() < end:
        turn += 1
        calls = [
            ("PUT", f"/v1/tasks/order-{end:.0f}-{turn}", task(url, end + 9e4)),
            ("GET", f"/v1/tasks/order-{end:.0f}-{turn}/explain", None),
            ("GET", "/v1/tasks", None),
            ("DELETE", f"/v1/tasks/order-{end:.0f}-{turn}", None),
            ("POST", f"/v1/flows/billing/{'pause' if turn % 2 else 'resume'}", None),
            ("GET", "/healthz", None),
            ("GET", "/readyz", None),
        ]
        for method, path, body in calls:
            status, answer = b.call(method, path, body, turn)
            if not 200 <= status < 300:
                failures.append(f"{method} {path}: {status} {answer}")
        status, view = operator.call("GET", "/v1/cluster", None, turn)
        if status != 200 or not all(node["alive"] for node in view["nodes"]):
            failures.append(f"a node is seen as lost, or gives no status: {status}")
        time.sleep(0.5)
    return turn, failures


def p99_ms(fires: list[tuple[float, float]], begin: float, end: float) -> float:
    late = sorted(late for due, late in fires if begin <= due < end)
    return 1_000 * late[len(late) * 99 // 100] if late else float("inf")


def peak_mib(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next((int(line.split()[1]) >> 10 for line in lines if line.startswith("VmHWM")), 0)


def measure(operator: Client, seconds: int) -> list[str]:
    fires: list[tuple[float, float]] = []
    own, *urls = receivers(101, fires)
    a, b, victim = operator.team("a", "a"), operator.team("b", "b"), operator.team("revoked", "a")
    time.sleep(3)
    quiet = int(time.time()) + 25
    begin, end = quiet + seconds, quiet + 2 * seconds
    prepare(a, urls, begin)
    dues = [quiet + n / FIRES_PER_SECOND for n in range(2 * seconds * FIRES_PER_SECOND)]
    created = b.create([task(f"{own}/b/{due:.3f}", due) for due in dues])
    if created != {201: len(dues)} or time.time() > quiet:
        return [f"the machine was too slow to create team b's tasks in time: {dict(created)}"]
    time.sleep(quiet - time.time())
    _, failures = work(b, operator, own, begin)
    pressing = multiprocessing.get_context("spawn").Process(target=press, args=(a, end), daemon=True)
    pressing.start()
    rounds, more = work(b, operator, own, end - 5)
    failures += more
    revoked = operator.call("DELETE", "/v1/tokens/revoked")[0]
    time.sleep(max(3, end - time.time()))
    refused = [victim.call("GET", "/v1/whoami", None, turn)[0] for turn in range(3)]
    pressing.join(60)
    before, after = p99_ms(fires, quiet, begin), p99_ms(fires, begin, end)
    print(f"team b: {len(fires)} of {len(dues)} fires, p99 lateness {before:.0f} ms alone and {after:.0f} ms beside team a")
    print(f"team b: {rounds} rounds of calls beside team a; the revoked token gets {refused}")
    checks = {
        "team b's fires are missing or repeated": len(fires) != len(dues),
        f"team b's p99 lateness has risen by {after - before:.0f} ms": not after - before < RISE_MS_MAX,
        f"the revocation has not come through: {revoked}": refused != [401] * 3,
    }
    return failures + [what for what, has_failed in checks.items() if has_failed]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("xcron", help="a release build")
    parser.add_argument("--seconds", type=int, default=30, help="length of each of the two phases")
    arguments = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with Cluster(arguments.xcron, on_localhost=True) as cluster:
        operator = Client(cluster.ports[:3], cluster.log_in())
        cluster.start(3, f"--require-token --fire-allow-targets {RECEIVERS}")
        nodes = cluster.nodes
        for node in nodes:
            resource.prlimit(node.pid, resource.RLIMIT_AS, (MEMORY_CAP, MEMORY_CAP))
        cluster.init()

        failures = measure(operator, arguments.seconds)
        failures += [f"a node has ended with {node.returncode}" for node in nodes if node.poll() is not None]
        print(f"peak memory of the nodes: {[peak_mib(node.pid) for node in nodes if node.returncode is None]} MiB")
    print("\n".join(f"FAIL: {failure}" for failure in failures[:20]) or "PASS")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
