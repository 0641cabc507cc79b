"""What a small shop and its own customers go through during a sale. The shop is gunicorn behind nginx, and needs both."""

import json
import random
import statistics
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from benchmarks.cases.receivers import PROXY
from benchmarks.node import one_shot
from benchmarks.trial import Figures, Trial, call, free_address, until

WORKERS = 4
APPLICATION = """import time
def application(environ, start_response):
    if environ["REQUEST_METHOD"] == "POST":
        with open("handled", "a") as log:
            print(time.time(), environ["HTTP_XCRON_TASK_ID"], file=log)
        time.sleep(float(environ["QUERY_STRING"]))
    start_response("204 No Content", [])
    return []
"""
FOREVER_SECS = 3_600


@dataclass
class Shop:
    trial: Trial
    address: str

    @classmethod
    def open(cls, trial: Trial, nodes: int, options: str = f"--workers {WORKERS}") -> Shop:
        front, back = free_address(), free_address()
        (trial.folder / "app.py").write_text(APPLICATION)
        (trial.folder / "nginx.conf").write_text(PROXY.replace("FRONT", front).replace("BACK", back))
        (trial.folder / "handled").touch()
        gunicorn = trial.spawn(f"gunicorn {options} --graceful-timeout 0 --bind {back} app")
        # Killing gunicorn would leave its workers running.
        trial.callback(gunicorn.wait)
        trial.callback(gunicorn.terminate)
        trial.spawn("nginx -p . -e stderr -c nginx.conf")
        trial.found(nodes)
        until(lambda: not call(front, "/"))
        return cls(trial, front)

    def timer(self, name: str, due: float, handler_secs: float, **fields: str) -> dict[str, object]:
        return one_shot(name, due, f"http://{self.address}/price?{handler_secs}", **fields)

    def create(self, timers: list[dict[str, object]]) -> None:
        # A busy node may throttle some creates, and repeating the others changes nothing.
        until(lambda: b'"problem"' not in call(self.trial.apis[0], "/v1/tasks:batch", json.dumps(timers)), tries=20, what="the timers are stored")

    def handled(self, prefix: str = "") -> list[tuple[float, str]]:
        """When each handler began, and its task."""
        lines = map(str.split, (self.trial.folder / "handled").read_text().splitlines())
        return [(float(began), task) for began, task in lines if task.startswith(prefix)]

    def page_secs(self) -> float | None:
        """How long a customer waits for a page, or None if the proxy gives up."""
        began = time.monotonic()
        try:
            call(self.address, "/")
        except OSError:
            return None
        return time.monotonic() - began

    def browse(self, start: float, secs: float) -> list[float | None]:
        """Lets 100 customers come at random times, and returns their waits."""
        with ThreadPoolExecutor(100) as customers:
            visits = []
            for at in sorted(start + random.uniform(0, secs) for _ in range(100)):
                time.sleep(max(0, at - time.time()))
                visits.append(customers.submit(self.page_secs))
        return [visit.result() for visit in visits]

    def limit(self) -> int:
        flows = json.loads(call(self.trial.apis[0], "/v1/flows?activity=true"))["flows"]
        return int(flows[0]["learned"]["connect_limit"])


def sale(trial: Trial, nodes: int, handler_secs: float) -> Figures:
    """Watches the start of a sale of 2,000 prices, for a minute or for 15 handler times."""
    shop = Shop.open(trial, nodes)
    due = time.time() + 8
    secs = max(60, 15 * handler_secs)
    shop.create([shop.timer(f"price-{number}", due, handler_secs) for number in range(2_000)])
    waits = shop.browse(due, secs)

    tasks = [task for began, task in shop.handled() if began < due + secs]
    return {
        "customers' median wait in handler times": statistics.median(wait or 60 for wait in waits) / handler_secs,
        "customers' errors": waits.count(None),
        "share of the workers' time": len(tasks) * handler_secs / (WORKERS * secs),
        "repeated handlers": len(tasks) - len(set(tasks)),
    }


def deadlocks(trial: Trial, nodes: int) -> Figures:
    """A sale in which every 50th handler of 0.2 s is stuck, until gunicorn kills its worker after 30 s."""
    shop = Shop.open(trial, nodes)
    due = time.time() + 8
    shop.create([shop.timer(f"price-{number}", due, 0.2 if number % 50 else FOREVER_SECS) for number in range(2_000)])

    limits = []
    with ThreadPoolExecutor(1) as watcher:
        browsing = watcher.submit(shop.browse, due, 100)
        time.sleep(due + 3 - time.time())
        while not browsing.done():
            limits.append(shop.limit())
            time.sleep(1)
    return {"highest limit": max(limits), "median limit": statistics.median(limits), "customers' errors": browsing.result().count(None)}


def locked_orders(trial: Trial, nodes: int, hanging: int) -> Figures:
    """Ten healthy orders follow orders that hang on the same path, in a server with 200 threads."""
    shop = Shop.open(trial, nodes, "--threads 200")
    due = time.time() + 5
    shop.create([shop.timer(f"locked-{number}", due, FOREVER_SECS) for number in range(hanging)])
    shop.create([shop.timer(f"healthy-{number}", due + 5, 0.01) for number in range(10)])

    until(lambda: len(shop.handled("healthy")) == 10)
    return {"last healthy order's lateness s": shop.handled("healthy")[-1][0] - due - 5}


def customers(trial: Trial, nodes: int) -> Figures:
    """2,000 customers have a run each within 100 s, and one more has 160 of 2 s. Of three nodes, one is killed."""
    slow_secs = 2
    shop = Shop.open(trial, nodes)
    trial.xcron("flow set customer-* --concurrency 2")
    start = time.time() + 8
    dues = {f"quick-{number}": start + number / 20 for number in range(2_000)}
    shop.create([shop.timer(f"slow-{number}", start, slow_secs, flow="customer-slow") for number in range(160)])
    shop.create([shop.timer(task, due, 0.02, flow=f"customer-{task}") for task, due in dues.items()])

    killed_at = start + 50
    if nodes > 1:
        time.sleep(killed_at - time.time())
        trial.nodes[-1].kill()
    until(lambda: len({task for _, task in shop.handled("quick")}) == len(dues), 1)

    first_began = {task: began for began, task in reversed(shop.handled("quick"))}
    lateness = [(dues[task], began - dues[task]) for task, began in first_began.items()]
    slow = [began for began, _ in shop.handled("slow")]
    at_once = Counter(began for began in slow for other in slow if began <= other < began + slow_secs)
    return {
        "slow customer's most runs at once": max(at_once.values()),
        "others' worst lateness s before the middle": max(late for due, late in lateness if due < killed_at - 1),
        "others' worst lateness s": max(late for _, late in lateness),
    }


def shop(trial: Trial) -> Figures:
    """Plays every scene on one node and on three, a few at a time, because their handlers only sleep."""
    scenes: dict[str, Callable[[Trial, int], Figures]] = {"customers": customers, "deadlocks": deadlocks}
    scenes |= {f"{secs} s": partial(sale, handler_secs=secs) for secs in (10, 5, 1, 0.2)}
    scenes |= {f"{count} hang": partial(locked_orders, hanging=count) for count in (40, 100)}

    def play(name: str, nodes: int) -> Figures:
        with Trial(trial.program, trial.arguments) as own:
            figures = scenes[name](own, nodes)
        return {f"{name}, {nodes} nodes: {figure}": value for figure, value in figures.items()}

    with ThreadPoolExecutor(4) as pool:
        plays = [pool.submit(play, name, nodes) for name in scenes for nodes in (1, 3)]
    return {name: value for result in plays for name, value in result.result().items()}


CASES = [shop]
