"""How slow and hanging handlers affect other runs, and a restart."""

import asyncio
import json
import resource
import time
from collections import Counter, defaultdict
from datetime import datetime
from typing import Any

from benchmarks.node import BATCH, Node, one_shot, read_message, serving
from benchmarks.trial import Figures, Trial, call

HANGING_HOSTS = 2_000
RUNS_PER_HOST = 3
HANGING_RUNS = 2_000
PRICES_PER_BURST = 200
# The seconds at which prices are due, counted from the moment at which the hanging begins.
PRICE_SECS = [0, 5, 8, 11, 14, 17, 20]
ORDERS_PER_SEC = 10
# A price that has not arrived this long after the last burst counts with its lateness by then.
PATIENCE_SECS = 40
HANDLER_SECS = 30


class Shop:
    """Responds to each path after its time in `work_secs`, and to any other at once."""

    def __init__(self, work_secs: dict[str, float]) -> None:
        self.work_secs = work_secs
        self.requests: Counter[str] = Counter()
        # For each path, how late each run's first request was, by task and due time.
        self.late_secs: defaultdict[str, dict[tuple[str, float], float]] = defaultdict(dict)
        self.servers: list[asyncio.Server] = []

    async def start(self, host: str = "127.0.0.1") -> str:
        self.servers.append(await asyncio.start_server(self.serve, host, 0, backlog=1_024))
        return f"http://{host}:{self.servers[-1].sockets[0].getsockname()[1]}"

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                (_, path, _), headers, _ = await read_message(reader)
                due = datetime.fromisoformat(headers["xcron-due"]).timestamp()
                self.late_secs[path].setdefault((headers["xcron-task-id"], due), time.time() - due)
                self.requests[path] += 1

                await asyncio.sleep(self.work_secs.get(path, 0))
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        except (asyncio.IncompleteReadError, asyncio.CancelledError, ConnectionError):
            writer.close()


async def create(node: Node, tasks: list[dict[str, Any]]) -> None:
    batches = (("/v1/tasks:batch", tasks[first : first + BATCH]) for first in range(0, len(tasks), BATCH))
    for response in await node.send("POST", batches):
        if refused := [result for result in response["results"] if "problem" in result]:
            raise SystemExit(f"a create was refused: {refused[0]}")


def percentile_ms(secs: list[float], percent: int) -> float:
    return 1_000 * sorted(secs)[(len(secs) - 1) * percent // 100]


async def play_stories(program: str, does_hang: bool) -> Figures:
    shop = Shop({"/export": 3_600})
    others = Shop({"/hook": 3_600})
    url = await shop.start()
    hosts = [await others.start(f"127.4.{n // 250}.{n % 250 + 1}") for n in range(HANGING_HOSTS if does_hang else 0)]

    with serving(program) as server:
        start = int(time.time()) + 20
        prices = {(f"price-{secs}-{n}", float(start + secs)) for secs in PRICE_SECS for n in range(PRICES_PER_BURST)}
        orders = range(PRICE_SECS[-1] * ORDERS_PER_SEC)
        tasks = [{"id": "clearing", "schedule": {"cron": "*/5 * * * * *", "timezone": "UTC"}, "callback": {"url": f"{url}/clear"}}]
        tasks += [one_shot(name, due, f"{url}/price") for name, due in prices]
        tasks += [one_shot(f"order-{n}", start + n / ORDERS_PER_SEC, f"{url}/release") for n in orders]
        if does_hang:
            tasks += [one_shot(f"export-{n}", start, f"{url}/export") for n in range(HANGING_RUNS)]
            tasks += [one_shot(f"hook-{n}", start, f"{host}/hook") for n, host in enumerate(hosts * RUNS_PER_HOST)]
        await create(server.node, tasks)
        if time.time() > start:
            raise SystemExit("the machine was too slow to create the tasks before they were due")

        arrived = shop.late_secs["/price"]
        while len(arrived) < len(prices) and time.time() < start + PRICE_SECS[-1] + PATIENCE_SECS:
            await asyncio.sleep(0.1)
        memory_mb = server.node.memory_mb()

    late = {(name, due): arrived.get((name, due), time.time() - due) for name, due in prices}
    later_bursts = [secs for (_, due), secs in late.items() if due > start]
    return {
        "price p50 ms": percentile_ms(later_bursts, 50),
        "price p99 ms": percentile_ms(later_bursts, 99),
        "first burst p99 ms": percentile_ms([secs for (_, due), secs in late.items() if due == start], 99),
        "prices missing": len(prices) - len(arrived),
        "orders missing": len(orders) - len(shop.late_secs["/release"]),
        "hanging requests": shop.requests["/export"] + others.requests["/hook"],
        "MB": memory_mb,
    }


def hanging(trial: Trial) -> Figures:
    """Prices, orders and a clearing on one receiver: alone, and beside a hanging path of it and 2,000 hanging hosts."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    calm = asyncio.run(play_stories(trial.program, does_hang=False))
    figures = {f"calm {name}": value for name, value in calm.items() if name.endswith(" ms")}
    return figures | asyncio.run(play_stories(trial.program, does_hang=True))


def restart_each_node(trial: Trial) -> float:
    """Returns the seconds of the longest stop."""
    longest_secs = 0.0
    for index, node in enumerate(trial.nodes):
        began = time.monotonic()
        node.stop()
        longest_secs = max(longest_secs, time.monotonic() - began)

        trial.nodes[index] = trial.respawn(node)
        trial.settle()
    return longest_secs


async def play_restart(trial: Trial) -> Figures:
    shop = Shop({"/report": HANDLER_SECS})
    url = await shop.start()
    # Enough for the whole restart, so that new reports begin while each node stops.
    start = time.time() + 5
    reports = (one_shot(f"report-{n}", start + n / 2, f"{url}/report") for n in range(1_000))
    prices = (one_shot(f"price-{n}", start + n / 10, f"{url}/price") for n in range(5_000))
    tasks = [*reports, *prices]
    for first in range(0, len(tasks), BATCH):
        await asyncio.to_thread(call, trial.apis[0], "/v1/tasks:batch", json.dumps(tasks[first : first + BATCH]), trial.token)

    await asyncio.sleep(start + 15 - time.time())
    longest_stop_secs = await asyncio.to_thread(restart_each_node, trial)
    end = time.time()
    await asyncio.sleep(HANDLER_SECS + 10)

    late = [secs for (_, due), secs in shop.late_secs["/price"].items() if start + 15 < due < end]
    figures = {
        "reports": len(shop.late_secs["/report"]),
        "repeated": sum(shop.requests.values()) - sum(map(len, shop.late_secs.values())),
        "latest report ms": percentile_ms(list(shop.late_secs["/report"].values()), 100),
        "price p99 ms": percentile_ms(late, 99),
        "latest price ms": percentile_ms(late, 100),
        "longest stop s": longest_stop_secs,
    }
    if figures["repeated"]:
        raise SystemExit(f"runs were repeated: {figures}")
    return figures


def rolling_restart(trial: Trial) -> Figures:
    """Restarts three nodes in turn, beside a steady stream of 30-second handlers and of prices."""
    trial.found(3)
    return asyncio.run(play_restart(trial))


CASES = [hanging, rolling_restart]
