#!/usr/bin/env python3
"""Checks how the program treats a node that has not finished the previous upgrade, because it still allows a downgrade.

The first upgraded node must refuse to start. Once other nodes are upgraded, such a node is only reported.
"""

import argparse
import json
import os
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts"))
from benchmarks.trial import Trial, call, until

UNFINISHED = "has not finished the upgrade"
# Nodes that start within this time of each other count as starting together, and both refuse: `outdated_peers.rs`.
STARTUP_SECS = 10


def relaunch(trial: Trial, index: int, program: str, flags: str = "") -> None:
    node = trial.nodes[index]
    node.terminate()
    node.wait(120)

    arguments = [argument for argument in node.args[1:] if argument != "--allow-downgrade"]
    trial.nodes[index] = trial.spawn(" ".join([program, *arguments, flags]))


def restart(trial: Trial, index: int, program: str, flags: str = "") -> None:
    relaunch(trial, index, program, flags)
    until(lambda: trial.nodes[index].require_running() or call(trial.apis[index], "/readyz"))
    until(lambda: not json.loads(call(trial.apis[index], "/v1/cluster"))["problems"], tries=1_200, what="the cluster has no problems")


def main(trial: Trial, released: str, program: str) -> None:
    trial.found(3, "--groups 4")
    restart(trial, 2, released, "--allow-downgrade")

    relaunch(trial, 0, program)
    assert trial.nodes[0].wait(120) != 0
    assert UNFINISHED in (trial.folder / "log").read_text()

    # These are the steps that the refusal names.
    restart(trial, 0, released)
    restart(trial, 2, released)
    # The flag keeps the data readable for the previous release, which returns below.
    for index in range(3):
        restart(trial, index, program, "--allow-downgrade")

    restart(trial, 2, released, "--allow-downgrade")
    until(lambda: call(trial.apis[0], "/v1/health").decode().count(UNFINISHED) == 1)
    for index in range(2):
        time.sleep(STARTUP_SECS)
        restart(trial, index, program, "--allow-downgrade")
    print("OK: an outdated node stops only the first upgrade, and is reported afterwards")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("released_program", type=os.path.abspath)
    parser.add_argument("program", type=os.path.abspath)
    options = parser.parse_args()
    with Trial(options.released_program, options) as own:
        main(own, options.released_program, options.program)
