#!/usr/bin/env python3
"""Upgrades three nodes in turn, downgrades them, and upgrades them and the worker for good. Part of scripts/full.sh.

All the while, the previous release's own SDKs place orders and jobs. While releases are mixed, a node of each is killed.
Each order and job must be done once, and the replicas must be intact. After each restart, every node must accept
the newest features of the previous release (features.py). A report that needs the new apply rule must wait for the
end of the upgrade (late_reports.py).

Needs the tools that scripts/sdk-python.sh and scripts/sdk-typescript.sh install in the target folder.
"""

import argparse
import json
import os
import shutil
import sys
import time
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts"))
from benchmarks.node import ROOT
from benchmarks.trial import Trial, call, free_address, until
from features import Receiver, use_features
from late_reports import TimedOutJobs

TOOLS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
PYTHON = TOOLS / "sdk-python/venv/bin/python"
NODE_MODULES = TOOLS / "sdk-typescript/node_modules"
ALLOW_DOWNGRADE = "--allow-downgrade"
STAGE_SECS = 8


def start_shops(trial):
    origins, worker = [f"http://{api}" for api in trial.apis[:3]], free_address()
    secret = trial.xcron("secret shop").strip()
    os.environ.update(XCRON_API=",".join(origins), WEBHOOK_SECRET=secret, WORKER=f"http://{worker}/", PYTHONPATH="src/sdk/python/src")
    job = "shell = 'sleep 3; echo done $XCRON_TASK_ID >> events'"
    (trial.folder / "jobs.toml").write_text(f"origins = {origins}\nlisten = '{worker}'\nconcurrency = 100\n[jobs.clear]\n{job}\n")
    (sdks,) = ROOT.glob("tests/releases/*/sdks.tar.gz")
    shutil.unpack_archive(sdks, trial.folder)
    (trial.folder / "node_modules").symlink_to(NODE_MODULES)
    trial.run("node_modules/.bin/tsc -p src/sdk/typescript --noCheck", False)
    # Inside a package, its name means itself.
    shutil.copy(ROOT / "tests/upgrade/shop.mjs", trial.folder / "src/sdk/typescript")
    return [
        trial.spawn(f"node src/sdk/typescript/shop.mjs {free_address()}"),
        trial.spawn(f"{PYTHON} {ROOT}/tests/upgrade/shop.py {free_address()}"),
    ]


def events(trial, kind):
    lines = (trial.folder / "events").read_text().splitlines()
    return Counter(name for event, name in map(str.split, lines) if event == kind)


def has_tasks(trial, query):
    return bool(json.loads(call(trial.apis[0], f"/v1/tasks?{query}"))["tasks"])


def replace(trial, process, program, *flags):
    """Stops a node or the worker cleanly, and starts this program in its place."""
    process.terminate()
    assert process.wait(120) == 0
    arguments = [argument for argument in process.args[1:] if argument != ALLOW_DOWNGRADE]
    return trial.spawn([program, *arguments, *flags])


def carry_load(trial, shops, stage):
    """Lets the shops work for a while, and checks that each shop's orders and the jobs are being done."""
    trial.settle()
    before = events(trial, "done")
    time.sleep(STAGE_SECS)

    def has_progress():
        for shop in shops:
            shop.require_running()
        # The shops themselves finish the odd orders, by deleting them.
        done = (name.split("-") for name in events(trial, "done") - before)
        return {kind for kind, number in done if int(number) % 2 == 0} == {"python", "typescript", "job"}

    until(has_progress, tries=1_200, what=f"work is done after this stage: {stage}")
    print(f"{stage}: {events(trial, 'done').total()} done", flush=True)


def verify(trial, program):
    print(trial.run([program, "cluster", "verify"], False).splitlines()[-1], flush=True)


def roll(trial, released, program):
    trial.found(3)
    shops = start_shops(trial)
    worker = trial.spawn([released, "worker", "--config", "jobs.toml"])
    until((trial.folder / "events").exists, tries=600, what="the shops have started")
    carry_load(trial, shops, "previous release")
    receiver = Receiver()
    jobs = TimedOutJobs(trial.apis[0], receiver)

    def restart(index, stage, *command):
        trial.nodes[index] = replace(trial, trial.nodes[index], *command)
        carry_load(trial, shops, f"node {index + 1} {stage}")
        use_features(trial.apis[:3], receiver)

    def kill(index):
        trial.nodes[index].close()
        time.sleep(STAGE_SECS)
        trial.nodes[index] = trial.respawn(trial.nodes[index])
        carry_load(trial, shops, f"node {index + 1} killed")

    # The two nodes that survive each kill have different releases.
    restart(0, "upgraded", program, ALLOW_DOWNGRADE)
    kill(2)
    restart(1, "upgraded", program, ALLOW_DOWNGRADE)
    kill(0)
    verify(trial, program)
    restart(2, "upgraded", program, ALLOW_DOWNGRADE)
    jobs.expect_refusal()

    for index in range(3):
        restart(index, "downgraded", released)
    verify(trial, released)

    for index in range(3):
        restart(index, "upgraded for good", program)
    jobs.expect_doubt_to_count()
    replace(trial, worker, program)
    carry_load(trial, shops, "worker upgraded")

    (trial.folder / "stop").touch()
    until(lambda: len(events(trial, "stopped")) == 2 and not has_tasks(trial, "status=pending"), tries=1_200, what="all work has ended")
    placed, done, raced = (events(trial, kind) for kind in ("placed", "done", "raced"))
    assert not done - placed, f"repeated: {done - placed}"
    assert not placed - done - raced, f"lost: {placed - done - raced}"
    assert not has_tasks(trial, "health=failed")
    verify(trial, released)
    print("OK: each done once:", dict(Counter(name.split("-")[0] for name in done)), f"({len(raced)} deletes were not known to be in time)")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("released_program", type=os.path.abspath)
    parser.add_argument("program", type=os.path.abspath)
    arguments = parser.parse_args()
    if not (PYTHON.exists() and NODE_MODULES.exists()):
        print("NOT RUN: the rolling upgrade needs the tools of the Python and TypeScript SDKs")
        sys.exit()

    with Trial(arguments.released_program, arguments) as own:
        try:
            roll(own, arguments.released_program, arguments.program)
        except BaseException:
            print(*[line for line in (own.folder / "log").read_text().splitlines() if '"POST /' not in line][-60:], sep="\n")
            raise
