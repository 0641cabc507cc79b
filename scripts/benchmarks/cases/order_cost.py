"""The cost of each step in an order's life, in instructions and in CPU time."""

import asyncio
import json
import os
import re
import shutil
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from benchmarks.node import read_message, start_receiver
from benchmarks.trial import Figures, Trial, call, until

CONNECTIONS = 64
COUNTED_ORDERS = 1_280
TIMED_ORDERS = 20_000
STARTUP_SECS = 30
IDLE_SECS = 10
UNPAID = {"after": "30m"}

# Cachegrind would be faster, but only callgrind can be asked for its count while the program runs.
CALLGRIND = ["valgrind", "--tool=callgrind", "--fair-sched=yes", "--callgrind-out-file=count.%p"]


def request(method: str, path: str, body: str = "") -> bytes:
    return f"{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


def creates(prefix: str, count: int, schedule: dict[str, str], url: str) -> list[bytes]:
    requests = []
    for number in range(count):
        callback: dict[str, Any] = {"url": url, "sign_with": "shop", "body": {"order": number}}
        task = {"id": f"{prefix}-{number}", "labels": {"kind": "order"}, "schedule": schedule, "callback": callback}
        requests.append(request("POST", "/v1/tasks", json.dumps(task)))
    return requests


def deletes(prefix: str, count: int) -> list[bytes]:
    return [request("DELETE", f"/v1/tasks/{prefix}-{number}") for number in range(count)]


async def send_in_turn(api: str, requests: Iterator[bytes]) -> None:
    """Sends requests over one connection. Repeats after a 5xx, because a node under valgrind can miss its deadlines."""
    host, port = api.split(":")
    reader, writer = await asyncio.open_connection(host, port)

    for message in requests:
        for _ in range(20):
            writer.write(message)
            status_line, _headers, body = await read_message(reader)
            if int(status_line[1]) < 500:
                break
        if int(status_line[1]) >= 300:
            raise SystemExit(f"a request failed: {body!r}")

    writer.close()


async def send(trial: Trial, requests: list[bytes]) -> None:
    """Spreads the requests over all nodes."""
    unsent = iter(requests)
    apis = (trial.apis[number % len(trial.nodes)] for number in range(CONNECTIONS))
    await asyncio.gather(*(send_in_turn(api, unsent) for api in apis))


class InstructionCounter:
    """Reads the counts of nodes that run under callgrind."""

    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.dumps = 0
        self.dumped_at = time.monotonic()
        self.idle_per_sec = 0.0

    def dump(self) -> tuple[int, float]:
        """Returns the instructions of all nodes, and the seconds, since the previous dump."""
        self.dumps += 1
        total = 0
        for node in self.trial.nodes:
            self.trial.run(f"callgrind_control --dump {node.pid}")
            profile = self.trial.folder / f"count.{node.pid}.{self.dumps}"
            total += int(re.findall(r"^totals: (\d+)", profile.read_text(), re.MULTILINE)[0])
            if self.trial.arguments.profiles:
                os.makedirs(self.trial.arguments.profiles, exist_ok=True)
                shutil.copy(profile, self.trial.arguments.profiles)

        began = self.dumped_at
        self.dumped_at = time.monotonic()
        return total, self.dumped_at - began

    def measure_idle(self) -> None:
        self.dump()
        time.sleep(IDLE_SECS)
        total, secs = self.dump()
        self.idle_per_sec = total / secs

    def per_order(self) -> float:
        """Returns the instructions for each order since the previous dump, without those that idle nodes spend anyway."""
        total, secs = self.dump()
        return (total - secs * self.idle_per_sec) / COUNTED_ORDERS


def elections(trial: Trial) -> list[bytes]:
    """Returns each node's count of elections."""
    pages = b"".join(call(api, "/metrics") for api in trial.apis[: len(trial.nodes)])
    return re.findall(rb"^xcron_\w*elections_total (\d+)", pages, re.MULTILINE)


async def count_instructions(trial: Trial) -> Figures:
    delivered: set[bytes] = set()
    url = await start_receiver(200, lambda _, body: delivered.add(body))
    await send(trial, creates("warm", COUNTED_ORDERS // 4, UNPAID, url))

    # New leaders check the due times of all groups, which must count neither as idle work nor as an order's.
    await asyncio.sleep(STARTUP_SECS)
    elections_before = elections(trial)
    counter = InstructionCounter(trial)
    counter.measure_idle()

    # Each pause lets the followers apply the entries that they have collected.
    began = time.monotonic()
    await send(trial, creates("paid", COUNTED_ORDERS, UNPAID, url))
    create_secs = time.monotonic() - began
    await asyncio.sleep(1)
    create = counter.per_order()

    await send(trial, deletes("paid", COUNTED_ORDERS))
    await asyncio.sleep(1)
    delete = counter.per_order()

    # A node prepares runs before they are due, so the count of a run starts with its create.
    due = datetime.fromtimestamp(int(time.time() + create_secs * 2 + 5), UTC)
    await send(trial, creates("unpaid", COUNTED_ORDERS, {"at": due.isoformat()}, url))
    await asyncio.to_thread(until, lambda: len(delivered) == COUNTED_ORDERS)
    await asyncio.sleep(6)
    figures = {"create": create, "delete": delete, "run": counter.per_order() - create}

    if elections(trial) != elections_before:
        raise SystemExit("the counts are invalid: the nodes were too slow under valgrind to keep their leaders")
    if min(figures.values()) <= 0:
        raise SystemExit("the counts are invalid: the nodes did more work while idle than under load")
    return figures


def instructions(trial: Trial) -> Figures:
    """Counts the instructions of --nodes for a create, a delete and a signed run. Needs valgrind."""
    trial.wrapper = CALLGRIND
    trial.found(trial.arguments.nodes)
    return asyncio.run(count_instructions(trial))


def order_cpu(trial: Trial) -> Figures:
    """Measures the CPU time of --nodes for a create and its delete, 64 in flight."""
    trial.found(trial.arguments.nodes)
    steps = {"create us": creates("paid", TIMED_ORDERS, UNPAID, "http://127.0.0.1:9/release"), "delete us": deletes("paid", TIMED_ORDERS)}

    figures = {}
    for name, requests in steps.items():
        before = trial.cpu_secs()
        asyncio.run(send(trial, requests))
        time.sleep(1)
        figures[name] = (trial.cpu_secs() - before) * 1e6 / TIMED_ORDERS
    return figures | {"both us": sum(figures.values())}


CASES = [instructions, order_cpu]
