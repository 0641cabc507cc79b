"""Alerts and health reports while very many timers are overdue."""

import asyncio
import json
import socket
import statistics
import time
from datetime import datetime

from benchmarks.node import Node, serving, start_receiver
from benchmarks.trial import MILLION, Figures, Trial


async def measure(node: Node, count: int) -> Figures:
    counts: list[int] = []
    late_ms: list[float] = []
    report_secs: list[float] = []
    chat = await start_receiver(200, lambda _, body: counts.append(json.loads(body)["totals"].get("overdue", 0)))
    other = await start_receiver(200, lambda headers, _: late_ms.append((time.time() - datetime.fromisoformat(headers["xcron-due"]).timestamp()) * 1_000))
    await node.send("PUT", iter([("/v1/channels/chat", {"kind": "webhook", "url": chat}), ("/v1/alerts/all", {"channels": ["chat"]})]))
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        retry = {"initial_delay": "1h", "max_delay": "1h"}
        await node.create(count, 0, callback={"url": f"http://127.0.0.1:{dead.getsockname()[1]}/"}, retry=retry, overdue_after="30s")
        await node.send("PUT", ((f"/v1/tasks/t{n}?namespace=other", {"schedule": {"every": "1s"}, "callback": {"url": other}}) for n in range(10)))
        began, reported = time.monotonic(), 0
        while sum(counts) < count and time.monotonic() < began + 900:
            await asyncio.sleep(5)
            asked = time.monotonic()
            [report] = await node.send("GET", iter([("/v1/health", {})]))
            report_secs.append(time.monotonic() - asked)
            reported = report["overdue"]
    if sum(counts) != count:
        raise SystemExit(f"the alerts count {sum(counts)} of {count} timers")
    return {
        "messages": len(counts),
        "overdue in the last report": reported,
        "health report p50 s": statistics.median(report_secs),
        "slowest report s": max(report_secs),
        "peak MB": node.memory_mb("VmHWM"),
        "other team's lateness p50 ms": statistics.median(late_ms),
        "p99 ms": statistics.quantiles(late_ms, n=100)[98],
    }


def overdue(trial: Trial) -> Figures:
    """Lets a million timers of a dead receiver become overdue on one node."""
    with serving(trial.program) as server:
        return asyncio.run(measure(server.node, MILLION))


CASES = [overdue]
