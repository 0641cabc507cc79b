"""A load of orders whose payments race with their timers."""

import os
import random
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Self

import httpx
from support import eventually

from world import DATABASE

IS_GATE = os.environ["CONFORMANCE_MODE"] == "gate"
# `schedule` does not wait for the task of a timer that is over three intervals of `reconcile` away.
LONGEST_MS = 3000 if IS_GATE else 10_000


class Customers:
    def __init__(self, world):
        self.world, self.placed, self.rolled_back, self.stop = world, set(), set(), threading.Event()
        # The errors of the requests that were not told to fail.
        self.errors: list[str] = []
        self._requests: set[object] = set()

    def post(self, path, **order):
        self._requests.add(request := object())
        try:
            response = self.world.post(path, **order)
            error = None if response.is_success else f"{response.status_code} {response.text}"
        except httpx.TransportError as cause:
            error = repr(cause)
        self._requests.remove(request)

        if error and not order["fail"]:
            self.errors.append(f"{path}: {error}")
        return error is None

    def wait_for_open_requests(self) -> None:
        open_requests = self._requests.copy()
        eventually(lambda: open_requests.isdisjoint(self._requests.copy()))

    def shop(self, seed):
        dice = random.Random(seed)
        # In SQLite, a slow transaction stops all others.
        delays = [0] * 9 + [20 if DATABASE == "sqlite" else 400]
        while not self.stop.wait(0.05):
            name, after_ms = f"trial-{dice.getrandbits(64)}", dice.choice([0, 100, 300, 600, LONGEST_MS])
            due, fail = time.monotonic() + after_ms / 1000, dice.choice([None] * 9 + ["raise"])
            if fail:
                self.rolled_back.add(name)
            order = {"name": name, "after_ms": after_ms, "then": {"name": name, "ms": dice.choice(delays)}}
            if self.post("/place", ms=dice.choice(delays), fail=fail, **order):
                self.placed.add(name)
            if dice.random() < 0.7:
                time.sleep(max(0, min(due - time.monotonic() + dice.uniform(-0.05, 0.1), 0.7)))
                self.post("/pay", name=name, ms=dice.choice(delays), fail=dice.choice([None] * 9 + ["raise"]))

    @contextmanager
    def shopping(self, count: int) -> Iterator[Self]:
        """Lets `count` customers place orders until the block ends."""
        with ThreadPoolExecutor(count) as pool:
            threads = [pool.submit(self.shop, seed) for seed in range(count)]
            try:
                yield self
            finally:
                self.stop.set()

        for thread in threads:
            thread.result()

    def wait_for_orders(self, count: int) -> None:
        goal = len(self.placed) + count
        eventually(lambda: len(self.placed) >= goal)

    def check_orders(self) -> str:
        """Asserts that each committed order ends up paid or released, once. Returns a summary."""
        sql = self.world.sql
        eventually(lambda: not sql("SELECT id FROM xcron_timers WHERE id LIKE 'trial-%' OR token = ''"))

        effects = defaultdict(list)
        for name, what in sql("SELECT name, what FROM effects WHERE name LIKE 'trial-%' ORDER BY what"):
            effects[name].append(what)
        fates = Counter(" ".join(fate) for fate in effects.values())

        assert fates.keys() == {"paid placed", "placed released"}, fates
        assert self.placed <= effects.keys(), self.placed - effects.keys()
        assert not self.rolled_back & effects.keys(), self.rolled_back & effects.keys()
        return f"{len(effects)} orders: {dict(fates)}; {len(self.rolled_back)} rolled back"
