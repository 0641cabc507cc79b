#!/usr/bin/env python3
"""Measures a change of a calendar that many tasks use: how long it takes, and how late other runs are meanwhile and without it.

Exits with 1 if a task does not move, or if another run is lost or early.
"""

import argparse
import asyncio
import json
import time
import urllib.request
from datetime import UTC, date, datetime, timedelta
from typing import Any

from bursts import Server, report_of, serving

BATCH = 1_000


def call(server: Server, method: str, path: str, body: Any = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(server.api + path, data, method=method)) as response:
        return json.load(response)


async def create(server: Server, count: int, day: date) -> None:
    schedule = {"cron": f"0 1 {day.day} * *", "calendar": {"name": "days", "on_holiday": "next"}}
    task = {"schedule": schedule, "callback": {"url": "http://127.0.0.1:9/"}}
    while count > 0:
        [response] = await server.node.send("POST", iter([("/v1/tasks:batch", [task] * min(count, BATCH))]))
        statuses = [result["status"] for result in response["results"]]
        if refused := [result for result in response["results"] if result["status"] not in (201, 429)]:
            raise SystemExit(f"a create was refused: {refused[0]}")
        count -= statuses.count(201)


def has_runs_on(server: Server, day: date) -> bool:
    query = f"due_after={day}T00:00:00Z&due_before={day}T02:00:00Z&order=due&page_size=1"
    page = call(server, "GET", f"/v1/tasks?{query}")
    return bool(page["tasks"] or page["next_page_token"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--tasks", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=int, default=60, help="how long the other runs go on, 500 on each second")
    arguments = parser.parse_args()
    others = f"-n {arguments.seconds * 500} --batch 500 -c 3 --delay 3 --spread {arguments.seconds} --no-probes"
    day = datetime.now(UTC).date() + timedelta(days=3)
    with serving(arguments.program) as server:
        call(server, "PUT", "/v1/calendars/days", {"weekend": []})
        asyncio.run(create(server, arguments.tasks, day))
        print("without a change, lateness in ms:", report_of(server.bench(arguments.program, others))["callbacks"]["lateness_ms"])
        bench = server.bench(arguments.program, others)
        time.sleep(5)
        start, change = time.monotonic(), {"weekend": [], "holidays": [str(day)]}
        call(server, "PUT", "/v1/calendars/days?dry_run=true", change)
        print(f"dry run: {time.monotonic() - start:.1f} s")
        start = time.monotonic()
        call(server, "PUT", "/v1/calendars/days", change)
        print(f"response: {time.monotonic() - start:.1f} s")
        while has_runs_on(server, day):
            if time.monotonic() - start > 1_800:
                raise SystemExit("some tasks have not moved")
            time.sleep(1)
        print(f"all have moved: {time.monotonic() - start:.0f} s")
        print("during the change, lateness in ms:", report_of(bench)["callbacks"]["lateness_ms"])
        if not has_runs_on(server, day + timedelta(days=1)):
            raise SystemExit("no task is due on the next day")


if __name__ == "__main__":
    main()
