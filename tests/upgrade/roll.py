#!/usr/bin/env python3
"""Upgrades three nodes in turn, and then the worker, while the release's own SDKs place orders and jobs. Each must be done once.

Needs the tools that scripts/check.sh leaves in the target folder.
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

TOOLS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
STAGE_SECS = 8


def start_shops(trial, release):
    origins, worker = [f"http://{api}" for api in trial.apis[:3]], free_address()
    secret = trial.xcron("secret shop").strip()
    os.environ.update(XCRON_API=",".join(origins), WEBHOOK_SECRET=secret, WORKER=f"http://{worker}/", PYTHONPATH="src/sdk/python/src")
    job = "shell = 'sleep 3; echo done $XCRON_TASK_ID >> events'"
    (trial.folder / "jobs.toml").write_text(f"origins = {origins}\nlisten = '{worker}'\nconcurrency = 100\n[jobs.clear]\n{job}\n")
    shutil.unpack_archive(ROOT / "tests/releases" / release / "sdks.tar.gz", trial.folder)
    (trial.folder / "node_modules").symlink_to(TOOLS / "sdk-typescript/node_modules")
    trial.run("node_modules/.bin/tsc -p src/sdk/typescript", False)
    # Inside a package, its name means itself.
    shutil.copy(ROOT / "tests/upgrade/shop.mjs", trial.folder / "src/sdk/typescript")
    trial.spawn(f"node src/sdk/typescript/shop.mjs {free_address()}")
    trial.spawn(f"{TOOLS}/sdk-python/venv/bin/python {ROOT}/tests/upgrade/shop.py {free_address()}")


def upgraded(trial, process):
    time.sleep(STAGE_SECS)
    process.terminate()
    assert process.wait(120) == 0
    return trial.spawn(" ".join([trial.arguments.program, *process.args[1:]]))


def roll(trial):
    def events(kind):
        return Counter(name for event, name in map(str.split, (trial.folder / "events").read_text().splitlines()) if event == kind)

    def has(query):
        return json.loads(call(trial.apis[0], f"/v1/tasks?{query}"))["tasks"]

    trial.found(3)
    start_shops(trial, trial.arguments.release)
    worker = trial.spawn(f"{trial.program} worker --config jobs.toml")
    for index in range(3):
        trial.nodes[index] = upgraded(trial, trial.nodes[index])
        trial.settle()
    upgraded(trial, worker)
    time.sleep(STAGE_SECS)
    (trial.folder / "stop").touch()
    until(lambda: len(events("stopped")) == 2 and not has("status=pending"), 0.02)
    placed, done, raced = map(events, ("placed", "done", "raced"))
    assert not done - placed, f"repeated: {done - placed}"
    assert not placed - done - raced, f"lost: {placed - done - raced}"
    assert not has("health=failed")
    print(trial.xcron("cluster verify").splitlines()[-1])
    print("OK: each done once:", dict(Counter(name.split("-")[0] for name in done)), f"({len(raced)} deletes were not known to be in time)")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="its folder in tests/releases")
    parser.add_argument("released_program", type=os.path.abspath)
    parser.add_argument("program", type=os.path.abspath)
    arguments = parser.parse_args()
    with Trial(arguments.released_program, arguments) as own:
        try:
            roll(own)
        except BaseException:
            print(*[line for line in (own.folder / "log").read_text().splitlines() if '"POST /' not in line][-60:], sep="\n")
            raise
