#!/usr/bin/env python3
"""Compares the due times of random intervals of days, weeks and months with those that `dateutil` computes.

Usage: tests/intervals.py PROGRAM [--seed NUMBER] [--count NUMBER]

It needs the packages python-dateutil, for the local dates and times, and tzdata, for their offsets. The version of
tzdata must be the one that the node logs when it starts, because countries change their rules.
A time that the clocks skip is due when the gap ends, and a repeated one at its first occurrence.
"""

import argparse
import itertools
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo, reset_tzpath

from dateutil import rrule, tz
from dateutil.relativedelta import relativedelta

# They cover both hemispheres, changes at midnight, and changes by half an hour and by two hours.
ZONES = (
    "Europe/Berlin",
    "Europe/London",
    "America/New_York",
    "America/Santiago",
    "America/Havana",
    "America/St_Johns",
    "Australia/Lord_Howe",
    "Pacific/Chatham",
    "Antarctica/Troll",
    "Asia/Shanghai",
    "Asia/Kathmandu",
    "UTC",
)
RUNS = 100
# The clock of the node stands still at this time, so a seed always gives the same comparison.
NOW = datetime(2027, 1, 1, tzinfo=UTC)


@dataclass(frozen=True)
class Interval:
    count: int
    unit: str
    start: datetime

    def schedule(self) -> dict[str, str]:
        start = self.start.strftime("%Y-%m-%d %H:%M")
        return {"every": f"{self.count}{self.unit}", "start_at": start, "timezone": str(self.start.tzinfo)}

    def local_times(self) -> Iterator[datetime]:
        if self.unit == "mo":
            return (self.start + relativedelta(months=self.count * index) for index in itertools.count())
        frequency = rrule.DAILY if self.unit == "d" else rrule.WEEKLY
        return iter(rrule.rrule(frequency, interval=self.count, dtstart=self.start))


def random_interval(chance: random.Random) -> Interval:
    """Prefers the ends of months, and the hours in which clocks change."""
    while True:
        month = datetime(chance.randint(2025, 2030), chance.randint(1, 12), 1, tzinfo=ZoneInfo(chance.choice(ZONES)))
        start = month + relativedelta(
            day=chance.choice([chance.randint(1, 28), chance.randint(29, 31)]),
            hour=chance.choice([chance.randint(0, 23), chance.randint(0, 3)]),
            minute=chance.choice([0, 15, 30, 45, chance.randint(0, 59)]),
        )
        if tz.datetime_exists(start):
            return Interval(chance.choice([1, 2, 3, chance.randint(1, 18)]), chance.choice(["d", "w", "mo"]), start)


def instant(local: datetime) -> datetime:
    while not tz.datetime_exists(local):
        local += timedelta(minutes=1)
    return local.astimezone(UTC)


def preview(api: str, interval: Interval) -> list[datetime]:
    body = json.dumps({"schedule": interval.schedule(), "count": RUNS}).encode()
    with urllib.request.urlopen(f"{api}/v1/schedules:preview", body, timeout=60) as response:
        return [datetime.fromisoformat(run["at"]) for run in json.load(response)["next"]]


def compare(api: str, seed: int, count: int) -> int:
    """Prints each interval that differs and a summary. Returns the number of those intervals."""
    chance = random.Random(seed)
    seen: Counter[str] = Counter()
    for _ in range(count):
        interval = random_interval(chance)
        coming = list(itertools.islice((local for local in interval.local_times() if instant(local) > NOW), RUNS))

        seen["due times"] += len(coming)
        seen["skipped by the clocks"] += sum(not tz.datetime_exists(local) for local in coming)
        seen["repeated by the clocks"] += sum(tz.datetime_exists(local) and tz.datetime_ambiguous(local) for local in coming)
        seen["in a shorter month"] += sum(interval.unit == "mo" and local.day != interval.start.day for local in coming)

        for wanted, found in itertools.zip_longest(map(instant, coming), preview(api, interval)):
            if wanted != found:
                print(f"{interval.schedule()}: dateutil has {wanted}, and xcron {found}")
                seen["differences"] += 1
                break

    differences = seen.pop("differences", 0)
    print(f"seed {seed}: {differences} of {count} intervals differ; {dict(seen)}")
    return differences


def wait_until_ready(api: str) -> None:
    for _ in range(600):
        try:
            urllib.request.urlopen(f"{api}/readyz", timeout=10).close()
        except OSError:
            time.sleep(0.1)
        else:
            return
    sys.exit("the node did not start")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=1_000)
    arguments = parser.parse_args()
    # Use the package tzdata, because the machine's database may be older.
    reset_tzpath([])

    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    api = f"http://127.0.0.1:{port}"
    command = [arguments.program, "dev", "--no-open", "--port", str(port), "--clock", NOW.isoformat()]

    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as node:
        try:
            wait_until_ready(api)
            differences = compare(api, arguments.seed, arguments.count)
        finally:
            node.terminate()
    sys.exit(1 if differences else 0)


if __name__ == "__main__":
    main()
