#!/usr/bin/env python3
"""Measures the dashboard on one node with many tasks: the time and the size of each first page, and what viewers cost the firing.

Exits with 1 if a page fails, or if a run is lost or early.
"""

import argparse
import asyncio
import statistics
import time
import urllib.request
from typing import Any

from bursts import Server, report_of, serving
from calendars import call

BATCH = 1_000
PAGES = "/ /schedules /timers /runs /tasks/s-1 /tasks/s-1/edit /new /search?q=report /calendars /calendars/bank /alerts /flows /forecast /cluster /docs"
# Responses are shared for two seconds, and a first page must not profit from that.
PAUSE_SECS = 2.1
REFRESH_SECS = 5
NOWHERE = {"url": "http://127.0.0.1:9/"}


async def fill(server: Server, timers: int, schedules: int) -> None:
    call(server, "PUT", "/v1/calendars/bank", {})
    yearly = {"cron": "0 1 1 1 *", "timezone": "Asia/Shanghai", "calendar": {"name": "bank", "on_holiday": "next"}}
    named = [{"id": f"s-{n}", "name": f"Report {n}", "schedule": yearly, "callback": NOWHERE, "retry": "none"} for n in range(schedules)]
    call(server, "POST", "/v1/tasks:batch", named)
    # The first schedules get a history of failures.
    for task in sorted(named, key=lambda task: str(task["name"]))[:30]:
        for _ in range(12):
            call(server, "POST", f"/v1/tasks/{task['id']}/run", {})
    while timers > 0:
        batch: list[Any] = [{"schedule": {"after": f"{7_200 + n * 60}s"}, "callback": NOWHERE} for n in range(min(timers, BATCH))]
        [response] = await server.node.send("POST", iter([("/v1/tasks:batch", batch)]))
        timers -= sum(result["status"] == 201 for result in response["results"])


def load(server: Server, path: str) -> tuple[float, int]:
    start = time.perf_counter()
    with urllib.request.urlopen(urllib.request.Request(server.api + path, headers={"accept": "text/html"})) as page:
        size = len(page.read())
    return (time.perf_counter() - start) * 1_000, size


async def fetch(server: Server, path: str) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    writer.write(f"GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\naccept: text/html\r\nxcron-refresh: true\r\nconnection: close\r\n\r\n".encode())
    response = await reader.read()
    writer.close()
    if not response.startswith(b"HTTP/1.1 200"):
        raise SystemExit(f"{path}: {response[:200]!r}")


async def view(server: Server, delay_secs: float) -> None:
    """The requests of an open overview."""
    await asyncio.sleep(delay_secs)
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port, limit=1 << 20)
    writer.write(b"GET /v1/events?type=tick&type=activity HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")
    try:
        for second in range(3_600):
            await reader.readuntil(b"event: activity")
            if second % REFRESH_SECS == 0:
                await fetch(server, "/")
            if second % 60 == 0:
                await fetch(server, "/forecast")
    finally:
        writer.close()


async def fire(server: Server, program: str, viewers: int, seconds: int) -> None:
    watching = [asyncio.create_task(view(server, REFRESH_SECS * n / viewers)) for n in range(viewers)]
    cpu = server.node.cpu_secs()
    bench = server.bench(program, f"-n {seconds * 500} --batch 500 -c 3 --delay 6 --spread {seconds} --exact --no-probes")
    late = (await asyncio.to_thread(report_of, bench))["callbacks"]["lateness_ms"]
    print(f"{viewers:3} viewers: lateness p50 {late['p50']} ms, p99 {late['p99']} ms; CPU of the node {server.node.cpu_secs() - cpu:.1f} s", flush=True)
    for viewer in watching:
        if not viewer.cancel():
            viewer.result()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--timers", type=int, default=1_000_000)
    parser.add_argument("--schedules", type=int, default=1_000)
    parser.add_argument("--viewers", type=int, default=200)
    parser.add_argument("--seconds", type=int, default=15, help="how long each round fires, 500 runs a second")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    with serving(arguments.program) as server:
        asyncio.run(fill(server, arguments.timers, arguments.schedules))
        loads: dict[str, list[tuple[float, int]]] = {path: [] for path in PAGES.split()}
        for _ in range(5):
            time.sleep(PAUSE_SECS)
            for path, results in loads.items():
                results.append(load(server, path))
        for path, results in loads.items():
            times = [ms for ms, _ in results]
            print(f"{path:20} median {statistics.median(times):4.0f} ms, slowest {max(times):4.0f} ms, {results[-1][1] / 1_000:3.0f} KB", flush=True)
        for viewers in [0, arguments.viewers] * arguments.rounds:
            asyncio.run(fire(server, arguments.program, viewers, arguments.seconds))


if __name__ == "__main__":
    main()
