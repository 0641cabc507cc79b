"""How one backlog affects its receiver, another team and the dashboard."""

import asyncio
import socket
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any

from benchmarks.node import BATCH, Node, one_shot, read_message, serving, start_receiver
from benchmarks.trial import Figures, Trial, call, until

BURST_RUNS = 500_000
# The first delay stands for the backoff after an outage of hours.
AFTER_OUTAGE = {"persistent": True, "initial_delay": "2h"}


def batches(namespace: str, count: int, task: Callable[[int], dict[str, Any]]) -> Iterator[tuple[str, Any]]:
    for first in range(0, count, BATCH):
        yield f"/v1/tasks:batch?namespace={namespace}", [task(number) for number in range(first, min(first + BATCH, count))]


async def create(node: Node, namespace: str, count: int, task: Callable[[int], dict[str, Any]]) -> None:
    for response in await node.send("POST", batches(namespace, count, task)):
        if any("problem" in result for result in response["results"]):
            raise SystemExit("a create was refused")


class SmallReceiver:
    """Works on each request for a while. Responds with 429 while all its slots are taken, and with 502 while it is down."""

    def __init__(self, slots: int, work_secs: float) -> None:
        self.free_slots = slots
        self.work_secs = work_secs
        self.is_down = False
        self.requests = 0
        self.successes: list[float] = []

    async def start(self) -> str:
        server = await asyncio.start_server(self.serve, "127.0.0.1", 0, backlog=1_024)
        return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while await read_message(reader):
                writer.write(f"HTTP/1.1 {await self.handle()} X\r\ncontent-length: 0\r\n\r\n".encode())
        except (asyncio.IncompleteReadError, asyncio.CancelledError, ConnectionError):
            writer.close()

    async def handle(self) -> int:
        self.requests += 1
        if self.is_down:
            return 502
        if self.free_slots == 0:
            return 429

        self.free_slots -= 1
        await asyncio.sleep(self.work_secs)
        self.free_slots += 1
        self.successes.append(time.time())
        return 200


async def recover_into(node: Node, slots: int, is_limited: bool) -> tuple[float, float]:
    """Returns the seconds from the first success to the last, and the requests per run after the outage."""
    runs = 100 * slots
    receiver = SmallReceiver(slots, 0.1)
    receiver.is_down = True
    url = await receiver.start()
    flow = f"slots-{slots}-{'limited' if is_limited else 'plain'}"
    await create(node, "default", runs, lambda n: one_shot(f"{flow}-{n}", time.time() + 1, url, flow=flow, retry=AFTER_OUTAGE))
    while receiver.requests < runs:
        await asyncio.sleep(0.1)

    if is_limited:
        await node.send("PUT", iter([(f"/v1/flows/{flow}", {"concurrency": slots})]))
    receiver.is_down = False
    began = time.time()
    while len(receiver.successes) < runs and time.time() < began + 150:
        await asyncio.sleep(0.1)

    # A backlog that has not finished is extrapolated.
    done = len(receiver.successes)
    return (receiver.successes[-1] - receiver.successes[0]) * runs / done, (receiver.requests - runs) / done


async def compare_with_flow_limit(node: Node, slots: int) -> Figures:
    (plain_secs, requests), (limited_secs, _) = await asyncio.gather(recover_into(node, slots, False), recover_into(node, slots, True))
    return {f"{slots} slots: s": plain_secs, f"{slots} slots: against the limit": plain_secs / limited_secs, f"{slots} slots: requests per run": requests}


def full_receiver(trial: Trial) -> Figures:
    """Recovers backlogs into receivers that respond with 429 when they are full, with and without an exact flow limit."""

    async def measure(node: Node) -> Figures:
        small, large = await asyncio.gather(compare_with_flow_limit(node, 2), compare_with_flow_limit(node, 30))
        return small | large

    with serving(trial.program) as server:
        return asyncio.run(measure(server.node))


async def measure_beside_burst(node: Node, flows: int) -> Figures:
    late_secs: list[float] = []
    other = await start_receiver(200, lambda headers, _: late_secs.append(time.time() - datetime.fromisoformat(headers["xcron-due"]).timestamp()))
    shop = await SmallReceiver(BURST_RUNS, 1.5).start()

    due = time.time() + 45
    await create(node, "big", BURST_RUNS, lambda n: one_shot(f"price-{n}", due, shop, flow=f"customer-{n % flows}"))
    await create(node, "small", 10, lambda n: {"id": f"tick-{n}", "schedule": {"every": "1s"}, "callback": {"url": other}})
    if time.time() > due:
        raise SystemExit("the burst was not created in time")

    await asyncio.sleep(due + 40 - time.time())
    [listed] = await node.send("GET", iter([("/v1/tasks?namespace=small", {})]))
    skipped = sum(task["counts"]["skipped"] for task in listed["tasks"])
    return {f"{flows} flows: latest s": max(late_secs), f"{flows} flows: skipped": skipped}


def neighbour(trial: Trial) -> Figures:
    """Runs one team's tasks every second, beside another team's 500,000 runs in one flow and in 1,000 flows."""
    figures: Figures = {}
    for flows in (1, 1_000):
        with serving(trial.program) as server:
            figures |= asyncio.run(measure_beside_burst(server.node, flows))
    return figures


def measure_pages(program: str, count: int) -> dict[str, float]:
    """Returns the node's CPU seconds for one load of each page."""
    with serving(program) as server, socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{dead.getsockname()[1]}/"
        asyncio.run(create(server.node, "default", count, lambda n: one_shot(f"order-{n}", time.time() + 1, url, retry=AFTER_OUTAGE)))
        until(lambda: server.metric("retries_scheduled_total") >= count, 1)
        time.sleep(10)

        cpu_secs = {}
        for page in ("/", "/timers"):
            loads = []
            for _ in range(5):
                before = server.node.cpu_secs()
                call(server.cluster.apis[0], page)
                loads.append(server.node.cpu_secs() - before)
                # The dashboard shares its health report between visitors for a moment.
                time.sleep(2.5)
            cpu_secs[page] = sorted(loads)[2]
        return cpu_secs


def outage_pages(trial: Trial) -> Figures:
    """Measures the CPU time of the dashboard's pages beside 10,000 and 100,000 waiting runs."""
    few = measure_pages(trial.program, 10_000)
    many = measure_pages(trial.program, 100_000)

    figures: Figures = {}
    for page in few:
        figures |= {f"{page} s": many[page], f"{page} against 10,000": many[page] / few[page]}
    return figures


CASES = [full_receiver, neighbour, outage_pages]
