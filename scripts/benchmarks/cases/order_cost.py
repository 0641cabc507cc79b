"""The cost of each step in an order's life, in instructions and in CPU time."""

import asyncio
import itertools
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

IN_FLIGHT = 64
# With more of these, a node under valgrind handles heartbeats too late, and loses its leaderships.
COUNTED_CLUSTER_IN_FLIGHT = 8
COUNTED_CLUSTER_GROUPS = 10
STEPS = ("create", "delete", "run", "removal")
ATTEMPTS_MAX = 5
COUNTED_ORDERS = 1_280
TIMED_ORDERS = 20_000
STARTUP_SECS = 30
IDLE_SECS = 10
RETENTION_SECS = 25
UNCALLED_URL = "http://127.0.0.1:9/release"
UNPAID = {"after": "30m"}

# Cachegrind would be faster, but only callgrind can be asked for its count while the program runs.
CALLGRIND = ["valgrind", "--tool=callgrind", "--fair-sched=yes", "--callgrind-out-file=count.%p"]


def request(method: str, path: str, body: str = "") -> bytes:
    return f"{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


def creates(prefix: str, count: int, schedule: dict[str, str], url: str, **fields: str) -> list[bytes]:
    requests = []
    for number in range(count):
        callback: dict[str, Any] = {"url": url, "sign_with": "shop", "body": {"order": number}}
        task = {"id": f"{prefix}-{number}", "labels": {"kind": "order"}, "schedule": schedule, "callback": callback}
        requests.append(request("POST", "/v1/tasks", json.dumps(task | fields)))
    return requests


def deletes(prefix: str, count: int) -> list[bytes]:
    return [request("DELETE", f"/v1/tasks/{prefix}-{number}") for number in range(count)]


async def send_in_turn(apis: list[str], requests: Iterator[bytes]) -> None:
    """Sends one request at a time, to each node in turn. Repeats after a 5xx, because a node under valgrind can miss its deadlines."""
    addresses = [api.split(":") for api in apis]
    connections = [await asyncio.open_connection(host, port) for host, port in addresses]

    for message, (reader, writer) in zip(requests, itertools.cycle(connections), strict=False):
        for _ in range(20):
            writer.write(message)
            status_line, _headers, body = await read_message(reader)
            if int(status_line[1]) < 500:
                break
        if int(status_line[1]) >= 300:
            raise SystemExit(f"a request failed: {body!r}")

    for _, writer in connections:
        writer.close()


async def send(trial: Trial, requests: list[bytes]) -> None:
    """Spreads the requests over all nodes."""
    unsent = iter(requests)
    apis = trial.apis[: len(trial.nodes)]
    is_counted_cluster = bool(trial.wrapper) and len(apis) > 1
    in_flight = COUNTED_CLUSTER_IN_FLIGHT if is_counted_cluster else IN_FLIGHT
    await asyncio.gather(*(send_in_turn(apis, unsent) for _ in range(in_flight)))


class InstructionCounter:
    """Reads the counts of the first node, which stands for each of the others.

    Only that node runs under callgrind, because three such nodes on two cores are too slow to keep their leaders.
    """

    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.dumps = 0
        self.dumped_at = time.monotonic()
        self.elections = elections(trial)
        self.has_kept_leaders = True
        # The instructions and the seconds of each step.
        self.steps: dict[str, tuple[int, float]] = {}

    def dump(self) -> tuple[int, float]:
        """Returns the node's instructions, and the seconds, since the previous dump."""
        self.dumps += 1
        pid = self.trial.nodes[0].pid
        self.trial.run(f"callgrind_control --dump {pid}")
        profile = self.trial.folder / f"count.{pid}.{self.dumps}"
        total = int(re.findall(r"^totals: (\d+)", profile.read_text(), re.MULTILINE)[0])

        if self.trial.arguments.profiles:
            os.makedirs(self.trial.arguments.profiles, exist_ok=True)
            shutil.copy(profile, self.trial.arguments.profiles)

        elections_before = self.elections
        self.elections = elections(self.trial)
        self.has_kept_leaders = self.elections == elections_before

        began = self.dumped_at
        self.dumped_at = time.monotonic()
        return total, self.dumped_at - began

    def record(self, step: str) -> None:
        """Charges the work since the previous dump to `step`, unless an election has distorted that work."""
        work = self.dump()
        if self.has_kept_leaders:
            self.steps.setdefault(step, work)
        else:
            print(f"leaders changed during the step {step!r}", flush=True)
            self.trial.settle()

    def per_order(self, step: str) -> float:
        """Returns the cluster's instructions for each order, without those that idle nodes spend anyway."""
        idle_total, idle_secs = self.steps["idle"]
        total, secs = self.steps[step]
        return (total - secs * idle_total / idle_secs) * len(self.trial.nodes) / COUNTED_ORDERS


def elections(trial: Trial) -> list[bytes]:
    """Returns each node's count of elections."""
    pages = b"".join(call(api, "/metrics") for api in trial.apis[: len(trial.nodes)])
    return re.findall(rb"^xcron_\w*elections_total (\d+)", pages, re.MULTILINE)


async def warm_up(trial: Trial) -> None:
    """Takes some orders through every step, because valgrind stalls a node while it translates code for its first use."""
    url = await start_receiver(200, lambda _headers, _body: None)
    await send(trial, creates("warm", COUNTED_ORDERS // 4, UNPAID, url))
    await send(trial, deletes("warm", 30))
    await send(trial, creates("warm-run", 30, {"after": "1s"}, url, retention="1s"))


async def count_paid_orders(trial: Trial, counter: InstructionCounter, prefix: str) -> float:
    """Counts an idle period, creates and deletes. Returns the seconds that the creates took."""
    counter.dump()
    await asyncio.sleep(IDLE_SECS)
    counter.record("idle")

    # Each pause lets the followers apply the entries that they have collected.
    began = time.monotonic()
    await send(trial, creates(prefix, COUNTED_ORDERS, UNPAID, UNCALLED_URL))
    create_secs = time.monotonic() - began
    await asyncio.sleep(1)
    counter.record("create")

    await send(trial, deletes(prefix, COUNTED_ORDERS))
    await asyncio.sleep(1)
    counter.record("delete")
    return create_secs


async def count_unpaid_orders(trial: Trial, counter: InstructionCounter, prefix: str, lead_secs: int) -> None:
    """Counts runs and removals. A node prepares runs before they are due, so the count of a run includes its create."""
    delivered: set[bytes] = set()
    url = await start_receiver(200, lambda _, body: delivered.add(body))
    due = datetime.fromtimestamp(int(time.time()) + lead_secs, UTC)
    # A burst would cost a cluster's counted node its leaderships, so there the runs come due at the pace of their creates.
    schedule = {"at": due.isoformat()} if len(trial.nodes) == 1 else {"after": f"{lead_secs}s"}

    await send(trial, creates(prefix, COUNTED_ORDERS, schedule, url, retention=f"{RETENTION_SECS}s"))
    await asyncio.to_thread(until, lambda: len(delivered) == COUNTED_ORDERS)
    await asyncio.sleep(6)
    if time.time() > due.timestamp() + RETENTION_SECS:
        raise SystemExit("the counts are invalid: the removals began before the runs were counted")
    counter.record("run")

    await asyncio.sleep(RETENTION_SECS)
    counter.record("removal")
    if json.loads(call(trial.apis[0], f"/v1/tasks?id_prefix={prefix}"))["tasks"]:
        raise SystemExit("the counts are invalid: some orders were not removed in time")


async def count_instructions(trial: Trial) -> Figures:
    counter = InstructionCounter(trial)
    await warm_up(trial)
    counter.dump()

    for attempt in range(ATTEMPTS_MAX):
        # New leaders check the due times of all groups, which must count neither as idle work nor as an order's.
        await asyncio.sleep(STARTUP_SECS)
        create_secs = await count_paid_orders(trial, counter, f"paid{attempt}")
        await count_unpaid_orders(trial, counter, f"unpaid{attempt}", lead_secs=int(create_secs * 2 + 5))
        if counter.steps.keys() == {"idle", *STEPS}:
            break
    else:
        raise SystemExit("the counts are invalid: the node was too slow under valgrind to keep its leaderships")

    figures = {step: counter.per_order(step) for step in STEPS}
    figures["run"] -= figures["create"]
    if min(figures.values()) <= 0:
        raise SystemExit("the counts are invalid: the nodes did more work while idle than under load")
    return figures


def instructions(trial: Trial) -> Figures:
    """Counts the instructions of --nodes for a create, a delete, a signed run and a removal after retention. Needs valgrind.

    Valgrind slows a node so much that three nodes need a lighter load: fewer groups, fewer requests in flight, and runs that
    are not due at one instant. One of the nodes is counted, and the result is tripled.

    A delete rewrites its group's counts for the current hour. That row grows with each minute, so a delete under constant load
    costs somewhat more than here. Applying a removal takes about 16,000 instructions. This case reports several times as many,
    because the store's periodic flush of all orders falls into that step.
    """
    trial.wrapper = CALLGRIND
    nodes = trial.arguments.nodes
    trial.found(nodes, f"--groups {COUNTED_CLUSTER_GROUPS}" if nodes > 1 else "")
    return asyncio.run(count_instructions(trial))


def order_cpu(trial: Trial) -> Figures:
    """Measures the CPU time of --nodes for a create and its delete, 64 in flight."""
    trial.found(trial.arguments.nodes)
    steps = {"create us": creates("paid", TIMED_ORDERS, UNPAID, UNCALLED_URL), "delete us": deletes("paid", TIMED_ORDERS)}

    figures = {}
    for name, requests in steps.items():
        before = trial.cpu_secs()
        asyncio.run(send(trial, requests))
        time.sleep(1)
        figures[name] = (trial.cpu_secs() - before) * 1e6 / TIMED_ORDERS
    return figures | {"both us": sum(figures.values())}


CASES = [instructions, order_cpu]
