"""The cost of a continuous backup, and the time and the writes that a restore loses."""

import random
import re
import signal
import time
from datetime import datetime

from benchmarks.cases.creates import single_creates
from benchmarks.node import Node
from benchmarks.trial import BACKUP, MILLION, Figures, Trial, call, create, timed, until


def follower(trial: Trial) -> Figures:
    """Compares creates without a continuous backup, with one, and while its S3 hangs. Needs minio."""
    server = trial.s3()
    trial.found(3)
    single_creates(trial, 20_000)
    before = single_creates(trial, 200_000)["creates/s"]
    process = trial.follow()
    own, began = Node(0, process.pid).cpu_secs(), trial.cpu_secs()
    followed = single_creates(trial, 200_000)["creates/s"]
    share = (Node(0, process.pid).cpu_secs() - own) / (trial.cpu_secs() - began)
    server.send_signal(signal.SIGSTOP)
    down = single_creates(trial, 200_000)["creates/s"]
    process.kill()
    trial.xcron("backup follow --stop")
    without = (before + single_creates(trial, 200_000)["creates/s"]) / 2
    return {"creates/s": without, "followed": followed / without, "S3 down": down / without, "its CPU, % of the nodes'": share * 100}


def disaster(trial: Trial) -> Figures:
    """Loses three nodes with a million orders at 1,000 orders a second, and restores them. Needs minio."""
    server = trial.s3()
    trial.found(3)
    trial.fill(range(MILLION))
    process, began, acknowledged = trial.follow(), time.time(), list[float]()
    for tick in range(600 + random.randrange(100)):
        if tick in (100, 300):
            server.send_signal(signal.SIGSTOP if tick == 100 else signal.SIGCONT)
        time.sleep(max(0, began + tick / 20 - time.time()))
        if create(trial.apis[tick % 3], range(MILLION + tick * 50, MILLION + tick * 50 + 50)):
            raise SystemExit("an order was refused")
        acknowledged += [time.time()] * 50
    process.kill()
    trial.kill()
    began = time.time()
    count, stated, digest = re.findall(r"(\d+) tasks .* as of (\S+)\n(digest \w+)", trial.restore(BACKUP))[0]
    figures = {"restored s": time.time() - began, "then replicated s": timed(trial.settle)}
    promised = sum(at < datetime.fromisoformat(stated).timestamp() for at in acknowledged)
    for number in range(promised - 1_000, promised):
        call(trial.apis[1], f"/v1/tasks/order-{MILLION + number}")
    if int(count) < MILLION + promised or digest not in trial.xcron("backup create again"):
        raise SystemExit("the restored cluster differs")
    return figures | {"lost orders": MILLION + len(acknowledged) - int(count), "lost s": acknowledged[-1] - acknowledged[promised - 1]}


def regroup(trial: Trial) -> Figures:
    """Moves a million orders from 64 to 256 groups by a freeze and a restore. Needs nginx."""
    url = trial.receiver()
    trial.found(3)
    trial.fill(range(MILLION))
    for step in range(200):
        create(trial.apis[0], range(MILLION + step, MILLION + 10_000, 200), f'"schedule":{{"after":"{step * 50}ms"}},"callback":{{"url":"{url}"')
    began = time.time()
    trial.xcron("cluster freeze")
    digest = trial.xcron("backup create frozen").split()[-1]
    trial.kill()
    if digest not in trial.restore("frozen --groups 256"):
        raise SystemExit("the restored cluster differs")
    until(lambda: not create(trial.apis[0], range(2 * MILLION, 2 * MILLION + 1_000)))
    figures = {"without writes s": time.time() - began, "then replicated s": timed(trial.settle)}
    figures["of 10,000 runs, before the freeze"] = (trial.folder / "arrivals").read_text().count("\n")
    trial.xcron("cluster resume-runs")
    trial.last_arrival(10_000)
    return figures


CASES = [follower, disaster, regroup]
