"""The whole cost of single creates and deletes on one node, kernel included."""

import time
from pathlib import Path

from benchmarks.cases.sdks import go_client, measure, start_redis, typescript_client
from benchmarks.trial import Figures, Trial

# The number of requests for each number in flight.
LOADS = {1: 10_000, 64: 100_000, 256: 100_000}
# The store's background work for the last requests ends within this time.
SETTLE_SECS = 1


def usage(pid: int) -> tuple[int, int]:
    """Returns the nanoseconds that all threads of a process have run, and how often they were given a core."""
    threads = [path.read_text().split() for path in Path(f"/proc/{pid}/task").glob("*/schedstat")]
    return sum(int(thread[0]) for thread in threads), sum(int(thread[2]) for thread in threads)


def send_orders(trial: Trial, step: str, in_flight: int) -> Figures:
    count, pid = LOADS[in_flight], trial.nodes[0].pid
    ns_before, switches_before = usage(pid)
    rate = float(trial.run(f"{go_client('orders')} {step} order{in_flight} {count} {in_flight} {trial.apis[0]}", False))
    time.sleep(SETTLE_SECS)
    ns, switches = usage(pid)

    name = f"{step} {in_flight}"
    return {f"{name}/s": rate, f"{name} us": (ns - ns_before) / count / 1e3, f"{name} switches": (switches - switches_before) / count}


def singles(trial: Trial) -> Figures:
    """Sends creates and deletes with 1, 64 and 256 in flight, and counts the node's CPU time and context switches. Needs Go."""
    trial.found(1)
    trial.run(f"{go_client('orders')} create warm 20000 64 {trial.apis[0]}", False)

    figures: Figures = {}
    for in_flight in LOADS:
        for step in ("create", "delete"):
            figures |= send_orders(trial, step, in_flight)
    return figures | send_orders(trial, "healthz", 64)


def bullmq(trial: Trial) -> Figures:
    """Runs `singles`, then adds delayed jobs to a warmed BullMQ. Needs Go, npm and redis-server."""
    client = typescript_client(trial.program, "creates.mjs")
    figures = singles(trial)
    trial.kill()

    start_redis(trial)
    for in_flight in (64, 256):
        name = f"BullMQ {in_flight}"
        figures |= measure(trial, name, f"{client} bullmq {in_flight}")
        figures[f"xcron/{name}"] = figures[f"create {in_flight}/s"] / figures[f"{name}/s"]
    return figures


CASES = [singles, bullmq]
