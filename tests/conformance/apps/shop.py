"""What the Python applications share."""

import os
import time
from datetime import datetime, timedelta
from typing import Any

import xcron
from readme import example

URL, SHORT = os.environ["DATABASE_URL"], timedelta(seconds=3)
EVERY = timedelta(seconds=int(os.environ.get("RECONCILE_SECS", "3")))
POOL_SIZE = int(os.environ.get("POOL_SIZE", "0"))
ENGINE_OPTIONS = {"pool_size": POOL_SIZE, "max_overflow": 0, "pool_timeout": 2} if POOL_SIZE else {}
CONCURRENCY = int(os.environ.get("TIMERS_CONCURRENCY") or 0) or None
TIMERS_OPTIONS = {"reconcile_every": EVERY, "concurrency": CONCURRENCY}
ADD_EFFECT = "INSERT INTO effects VALUES (:name, :what)"


def recipe(file: str, drivers: dict[str, str], edits: dict[str, str]) -> dict[str, Any]:
    """Runs an example of the SDK with the suite's settings. The suite registers its own `release`."""
    scheme, _, rest = URL.partition(":")
    os.environ["DATABASE_URL"] = f"{scheme}+{drivers[scheme]}:{rest}"
    source, names = example(file), {"__name__": __name__, "TIMERS_OPTIONS": TIMERS_OPTIONS}
    common_edits = {", url=": ', **TIMERS_OPTIONS, sign_with="shop", url=', '"release"': '"unused"'}
    for old, new in (edits | common_edits).items():
        assert old in source, f"{file} no longer contains {old}"
        source = source.replace(old, new)
    exec(source, names)
    return names


def timer_options(order: dict[str, Any]) -> dict[str, Any] | None:
    options = {"body": order.get("then"), "flow": order.get("flow"), "retry": order.get("retry")}
    options["handler"] = order.get("handler", "release")
    if "overdue_after_ms" in order:
        options["overdue_after"] = timedelta(milliseconds=order["overdue_after_ms"])
    if "history_ms" in order:
        options["history"] = timedelta(milliseconds=order["history_ms"])

    if "at" in order:
        return options | {"at": datetime.fromisoformat(order["at"])}
    return options | {"after": timedelta(milliseconds=order["after_ms"])} if "after_ms" in order else None


def note(event, order):
    with open(os.environ["EVENTS"], "a") as events:
        events.write(f"{event} {order.get('name')}\n")


class Shop:
    """A subclass has `database`, `begin`, `loose`, `effect` and `unavailable`."""

    def __init__(self, timers=None):
        self.client, self.store = xcron.Client(), xcron.SqlStore(self.database, lease=SHORT)
        # This leaves a connection open, before gunicorn forks.
        self.client.list_calendars()
        self.receiver = xcron.Receiver(
            os.environ["WEBHOOK_SECRET"], origins=os.environ["XCRON_API"], store=self.store, batch_concurrency=1
        )
        url = os.environ["APP_URL"] + "/xcron/timers"
        self.timers = timers or xcron.Timers(self.client, self.database, url=url, sign_with="shop", **TIMERS_OPTIONS)
        self.timers.handler("release")(self.release)
        self.timers.handler("price")(self.price)
        self.callbacks = {"work": self.handle, "credit": self.credit, "timers": self.timers.receive}

    def work(self, order, job=None):
        note("began", order)
        time.sleep(order.get("ms", 0) / 1000)
        while "gate" in order and not os.path.exists(order["gate"]):
            if order.get("watch") and job.cancelled:
                return None
            time.sleep(0.02)
        if order.get("fail") == "raise":
            raise RuntimeError("as ordered")
        return self.unavailable() if order.get("fail") else note("done", order)

    def handle(self, run):
        return self.work(run.json(), run)

    def credit(self, run):
        self.work(run.json())
        with self.begin() as tx:
            self.effect(tx, run.json()["name"], "credited")
            self.store.mark_done(tx, run)

    def release(self, tx, timer):
        self.effect(tx, timer.key, "released")
        return self.work(timer.body or {})

    def price(self, tx: Any, timer: xcron.Timer) -> object:
        self.effect(tx, timer.key, "priced")
        return self.work(timer.body or {})

    def act(self, action, order):
        try:
            return {"create": self.create, "place": self.place, "pay": self.pay}[action](order) or "", 200
        except Exception as error:
            return str(error), 500

    def create(self, task):
        return self.client.create_task(**task)["id"]

    def place(self, order):
        with self.loose() if order.get("loose") else self.begin() as tx:
            self.effect(tx, order["name"], "placed")
            if options := timer_options(order):
                self.timers.schedule(tx, order["name"], **options)
            self.work(order)

    def pay(self, order):
        with self.begin() as tx:
            # A real shop lets the order's state decide. Here that would hide a wrong result of `cancel`.
            if self.timers.cancel(tx, order["name"]):
                self.effect(tx, order["name"], "paid")
            self.work(order)
