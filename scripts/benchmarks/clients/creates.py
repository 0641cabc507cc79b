"""Prints the timers per second that concurrent callers create, and this process's CPU microseconds for each.

Usage: creates.py threads|asyncio CALLERS API
"""

import asyncio
import importlib
import sys
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

# The benchmark chooses the SDK's release at run time, so there is none for a type checker to find.
xcron = importlib.import_module("xcron")
SECONDS = 4


def orders(deadline: float) -> Iterator[dict[str, Any]]:
    while time.monotonic() < deadline:
        order = str(uuid.uuid4())
        yield {"id": order, "schedule": {"after": "30m"}, "callback": {"url": "http://127.0.0.1:9/", "body": {"order": order}}}


def with_threads(api: str, callers: int, deadline: float) -> int:
    def caller(_: int) -> int:
        return len([client.create_task(**order) for order in orders(deadline)])

    with xcron.Client(api) as client, ThreadPoolExecutor(callers) as pool:
        return sum(pool.map(caller, range(callers)))


async def with_asyncio(api: str, callers: int, deadline: float) -> int:
    async def caller() -> int:
        return len([await client.create_task(**order) for order in orders(deadline)])

    async with xcron.AsyncClient(api) as client:
        return sum(await asyncio.gather(*(caller() for _ in range(callers))))


def main() -> None:
    kind, callers, api = sys.argv[1:]
    # The first round loads the modules that httpx imports lazily.
    for concurrency, seconds in ((1, 0.5), (int(callers), SECONDS)):
        began, cpu_before = time.monotonic(), time.process_time()
        load = (api, concurrency, began + seconds)
        count = with_threads(*load) if kind == "threads" else asyncio.run(with_asyncio(*load))
    print(count / (time.monotonic() - began), (time.process_time() - cpu_before) * 1e6 / count)


if __name__ == "__main__":
    main()
