"""Millions of pending tasks on one node."""

import statistics

from benchmarks.trial import MILLION, Figures, Trial, call, shown, timed, until

PAGES = "/ /schedules /timers /runs /tasks/order-7 /new /search?q=none /calendars /alerts /flows /forecast /cluster"


def reads(trial: Trial, when: str) -> Figures:
    until(trial.is_idle)
    forecast = timed(call, trial.apis[0], "/v1/forecast")
    own = timed(call, trial.apis[0], "/v1/forecast?namespace=default")
    pages = {page: timed(call, trial.apis[0], page) * 1e3 for page in PAGES.split()}
    print(f"{when}, ms: {shown(pages)}")
    return {f"forecast {when} s": forecast, f"a namespace's {when} s": own, f"slowest page {when} ms": max(pages.values())}


def bytes_per_timer(trial: Trial, path: str) -> float:
    timers: int = trial.arguments.millions * MILLION
    return int(trial.run(f"du -sB1 {path}").split()[0]) / timers


def pending(trial: Trial) -> Figures:
    """Imports --millions of orders into one node, then measures its pages, disk, memory, restart and lateness.

    Disk use right after the import depends on the moment, because files that a merge has replaced stay on disk while a reader
    holds them. A large merge begins about every 13 million tasks. The script's own CPU time for each million shows how the
    machine's speed drifts.
    """
    trial.found(1)
    steps = [trial.fill(range(MILLION))]
    figures = reads(trial, "at 1M")
    print(f"million 1: {shown(steps[0])}", flush=True)
    for n in range(1, trial.arguments.millions):
        steps.append(trial.fill(range(n * MILLION, (n + 1) * MILLION)))
        print(f"million {n + 1}: {shown(steps[-1])}", flush=True)
    figures |= {name: max(step[name] for step in steps) for name in ("slowest batch s", "refused")}
    figures |= {"creates/s": statistics.harmonic_mean(step["creates/s"] for step in steps)}
    figures |= {"last/first": steps[-1]["creates/s"] / steps[0]["creates/s"], "import CPU us": trial.cpu_secs() / len(steps)}
    # This script does the same work for every million, so its CPU time shows how the machine's speed has drifted.
    figures["machine's speed, last/first"] = steps[0]["own CPU s"] / steps[-1]["own CPU s"]
    until(trial.is_idle)
    figures |= {"MB": trial.memory_mb(), "peak MB": trial.memory_mb("VmHWM")}
    figures |= {f"bytes in {path}": bytes_per_timer(trial, path) for path in ("data", "data/0/state")}
    trial.kill()
    trial.start(1)
    figures["ready s"] = timed(trial.settle)
    # A running verification keeps files that a merge has replaced. A restart deletes them.
    figures["bytes in state after the restart"] = bytes_per_timer(trial, "data/0/state")
    figures |= reads(trial, "at the end")
    late = trial.bench("-n 10000 --rate 1000 --delay 2 --exact --beside 1 --no-probes")["callbacks"]["lateness_ms"]
    return figures | {"lateness p50 ms": late["p50"], "p99 ms": late["p99"]}


CASES = [pending]
