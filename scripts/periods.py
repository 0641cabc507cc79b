#!/usr/bin/env python3
"""Measures 100,000 tasks with `period` on one node, of which a tenth wait for one parent, beside as many plain recurring tasks.

Usage: scripts/periods.py PROGRAM
"""

import asyncio
import json
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bursts import BENCHES, Figures, Server, report_of, serving, shown
from runs import read_message

TASKS, BATCH = 100_000, 1_000
DUE_SECS, IDLE_SECS = 20, 20


async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while True:
            first, _, _ = await read_message(reader)
            writer.write(b"HTTP/1.1 %d -\r\ncontent-length: 0\r\n\r\n" % (404 if first[1] == "/late" else 200))
    except (OSError, EOFError, asyncio.CancelledError):
        writer.close()


async def until_sent(server: Server, attempts: float) -> None:
    for _ in range(3_000):
        if server.metric("attempts_total") >= attempts:
            return
        await asyncio.sleep(0.1)
    raise SystemExit("runs are missing")


def backup_bytes(program: str, server: Server) -> int:
    folder = Path(server.data, "backup")
    subprocess.run([program, "backup", "create", folder, "--api", server.api], capture_output=True, check=True)
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())


async def measure(program: str, server: Server, has_period: bool) -> Figures:
    receiver = await asyncio.start_server(respond, "127.0.0.1", 0, backlog=4_096)
    url = f"http://127.0.0.1:{receiver.sockets[0].getsockname()[1]}"
    cron = f"{datetime.fromtimestamp(time.time() + DUE_SECS, UTC):%S %M %H} * * *"
    task: dict[str, Any] = {"schedule": {"cron": cron}, "callback": {"url": url}, "period": {"unit": "day"} if has_period else None}
    child = task | {"needs": {"tasks": ["parent"]} if has_period else None}
    await server.node.send("PUT", iter([("/v1/tasks/parent", task | {"callback": {"url": f"{url}/late"}, "retry": "none"})]))
    batch = [task if number % 10 else child for number in range(BATCH)]
    if '"problem"' in json.dumps(await server.node.send("POST", iter([("/v1/tasks:batch", batch)] * (TASKS // BATCH)))):
        raise SystemExit("a create was refused")
    waiting = TASKS // 10 * has_period
    await until_sent(server, TASKS - waiting + 1)
    await asyncio.sleep(15)
    before = server.node.cpu_secs()
    await asyncio.sleep(IDLE_SECS)
    figures = {"CPU % of a core": (server.node.cpu_secs() - before) * 100 / IDLE_SECS, "memory MB": server.node.memory_mb()}
    late = report_of(server.bench(program, f"{BENCHES['seconds']} --no-probes"))["callbacks"]["lateness_ms"]
    figures |= {"p50 ms": late["p50"], "p99 ms": late["p99"], "backup bytes a task": backup_bytes(program, server) / TASKS}
    if has_period:
        await server.node.send("PUT", iter([("/v1/tasks/parent", task)]))
        began, sent = time.monotonic(), server.metric("attempts_total")
        await server.node.send("POST", iter([("/v1/tasks/parent/run", {})]))
        await until_sent(server, sent + waiting + 1)
        figures["s until all children have run"] = time.monotonic() - began
    return figures


def main() -> None:
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    for has_period in (True, False):
        with serving(sys.argv[1]) as server:
            print("period:" if has_period else "plain:", shown(asyncio.run(measure(sys.argv[1], server, has_period))), flush=True)


if __name__ == "__main__":
    main()
