"""Many orders through every fault at once."""

import os
import random
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import httpx
from support import PATIENCE, eventually

from world import DATABASE

ORDERS = int(os.environ.get("CONFORMANCE_ORDERS", "150"))
# In SQLite, `schedule` does not wait for the task of a timer that is over three intervals of `reconcile` away.
LONGEST_MS = 10_000 if DATABASE == "sqlite" else 3000


class Customers:
    def __init__(self, world):
        self.world, self.placed, self.rolled_back, self.stop = world, set(), set(), threading.Event()

    def post(self, path, **order):
        with suppress(httpx.TransportError):
            return self.world.post(path, **order).is_success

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

    def go_on(self):
        goal = len(self.placed) + ORDERS / 7
        eventually(lambda: len(self.placed) >= goal)


def test_each_order_is_paid_or_released_once(world, record):
    customers, backup = Customers(world), world.folder / "backup"
    with ThreadPoolExecutor(count := max(4, ORDERS // 100)) as pool:
        threads = [pool.submit(customers.shop, seed) for seed in range(count)]
        try:
            customers.go_on()
            world.cli("backup", "create", backup, "--api", world.nodes[0].url)
            for app in world.apps:
                app.kill()
                customers.go_on()
                world.start_apps()
            with world.outage():
                customers.go_on()
            # A rolling deploy.
            for app in world.apps:
                world.start_apps()
                app.process.terminate()
                customers.go_on()
                app.process.wait(PATIENCE)
            world.restore(backup)
            customers.go_on()
        finally:
            customers.stop.set()
    for thread in threads:
        thread.result()

    eventually(lambda: not world.sql("SELECT id FROM xcron_timers WHERE id LIKE 'trial-%' OR token = ''"))
    effects = defaultdict(list)
    for name, what in world.sql("SELECT name, what FROM effects WHERE name LIKE 'trial-%' ORDER BY what"):
        effects[name].append(what)
    fates = Counter(" ".join(fate) for fate in effects.values())
    record(f"{len(effects)} orders: {dict(fates)}; {len(customers.rolled_back)} rolled back")
    assert fates.keys() == {"paid placed", "placed released"}
    assert customers.placed <= effects.keys()
    assert not customers.rolled_back & effects.keys()
