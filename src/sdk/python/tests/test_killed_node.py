"""Shared creates lose and repeat nothing when their node is killed and restarted."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from support import PATIENCE, cluster, eventually

import xcron

TASK = {"schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9000/"}}
CALLERS = 16
# The number of creates before the kill, and again after the restart.
CREATES = 200
OPTIONS = {"timeout": PATIENCE, "retries": PATIENCE}

type Ids = Callable[[int], Iterator[str]]


def create_in_threads(url: str, ids: Ids, results: dict[str, Any]) -> None:
    def caller(number: int) -> None:
        for name in ids(number):
            results[name] = client.create_task(id=name, **TASK)

    with xcron.Client(url, **OPTIONS) as client, ThreadPoolExecutor(CALLERS) as threads:
        list(threads.map(caller, range(CALLERS)))


def create_in_tasks(url: str, ids: Ids, results: dict[str, Any]) -> None:
    async def caller(client: xcron.AsyncClient, number: int) -> None:
        for name in ids(number):
            results[name] = await client.create_task(id=name, **TASK)

    async def main() -> None:
        async with xcron.AsyncClient(url, **OPTIONS) as client:
            await asyncio.gather(*(caller(client, number) for number in range(CALLERS)))

    asyncio.run(main())


@pytest.mark.parametrize("create", [create_in_threads, create_in_tasks])
def test_each_acknowledged_create_is_stored_once(tmp_path: Path, create: Callable[..., None]) -> None:
    results: dict[str, Any] = {}
    stop = threading.Event()

    def ids(caller: int) -> Iterator[str]:
        while not stop.is_set():
            yield f"order-{caller}-{len(results)}"

    with cluster(tmp_path, 1) as (node,), ThreadPoolExecutor(1) as background:
        creating = background.submit(create, node.url, ids, results)
        try:
            eventually(lambda: len(results) >= CREATES or creating.done())
            node.kill()
            before_restart = len(results)
            node.start()
            eventually(lambda: len(results) >= before_restart + CREATES or creating.done())
        finally:
            stop.set()
        creating.result()

        with xcron.Client(node.url) as client:
            stored = [{"id": task["id"], "revision": task["revision"]} for task in client.list_tasks()]

    once = [{"id": name, "revision": 1} for name in sorted(results)]
    assert sorted(stored, key=lambda task: task["id"]) == once
    assert [{"id": results[name]["id"], "revision": results[name]["revision"]} for name in sorted(results)] == once
