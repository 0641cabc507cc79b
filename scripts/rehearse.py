#!/usr/bin/env python3
"""Rehearses a restore with real processes. Runs from any directory, on Linux.

Usage: scripts/rehearse.py [LOCATION]      a directory or s3://BUCKET/PATH without backups; the default is a temporary directory

Three nodes with 16 groups and $PENDING tasks (200,000) are saved while clients write and one node is killed. The backup is restored
into five nodes with 40 groups, of which the first is killed. The others must have the same tasks, next due times and digest.
The program is $XCRON, or target/release/xcron.
"""

import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from launcher import ROOT, Cluster

XCRON = os.environ.pop("XCRON", f"{ROOT}/target/release/xcron")


def xcron(*arguments):
    return subprocess.run([XCRON, *arguments], stdout=subprocess.PIPE, text=True, check=True).stdout


def backup(*arguments):
    """Returns the digest."""
    began, lines = time.time(), xcron("backup", *arguments).splitlines()
    print(f"{lines[0]}, {lines[1]}, in {time.time() - began:.1f} s", flush=True)
    return lines[1]


def tasks(api):
    """Each line has a task's definition, revision and next due time."""
    export = xcron("export", "--api", api)
    # The marks depend on the order of the lines, which differs with the number of groups.
    return set(export.replace(',"first":true', "").replace(',"last":true', "").splitlines())


with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor() as pool:
    location = sys.argv[1] if sys.argv[1:] else scratch
    with Cluster(XCRON) as old:
        old.found(3, "--groups 16")
        old.xcron(f"bench --no-probes --api {','.join(old.apis[:3])} -n {os.environ.get('PENDING', 200_000)} --pending --batch 1000 -c 6 --spread 86400")
        before = tasks(old.apis[0])
        load = old.spawn([old.program, *"bench --no-probes -n 5000 --rate 500 --pending --api".split(), ",".join(old.apis[:2])])
        time.sleep(1)
        saving = pool.submit(backup, "create", f"{location}/old", "--key-file", "none", "--api", old.apis[0])
        time.sleep(0.3)
        assert not saving.done(), "the backup has ended before the fault: raise PENDING"
        old.nodes[2].kill()
        digests = {saving.result(), backup("verify", f"{location}/old")}
        load.wait()
        after = tasks(old.apis[0])
    with Cluster(XCRON) as new:
        digests.add(backup("restore", f"{location}/old", "--data", f"{new.folder}/data/0", "--groups", "40"))
        new.start(5)
        new.settle()
        new.nodes[0].kill()
        digests.add(backup("create", f"{location}/new", "--key-file", "none", "--api", new.apis[1]))
        restored = tasks(new.apis[1])
    print(f"{len(before)} tasks before the backup, {len(restored)} restored, {len(after)} after the load")
    assert before < restored <= after, "tasks are missing or differ"
    assert len(digests) == 1, digests
    print("PASS")
