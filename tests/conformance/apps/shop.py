"""What the three Python applications share."""

import os
import time
from datetime import datetime, timedelta

import xcron

URL, SHORT = os.environ["DATABASE_URL"], timedelta(seconds=3)


def note(event, order):
    with open(os.environ["EVENTS"], "a") as events:
        events.write(f"{event} {order.get('name')}\n")


class Shop:
    """A subclass has `database`, `begin`, `loose`, `effect` and `unavailable`."""

    def __init__(self):
        self.client, self.store = xcron.Client(), xcron.SqlStore(self.database, lease=SHORT)
        # This leaves a connection open, before gunicorn forks.
        self.client.list_calendars()
        self.receiver = xcron.Receiver(os.environ["WEBHOOK_SECRET"], origins=os.environ["XCRON_API"], store=self.store)
        url = os.environ["APP_URL"] + "/xcron/timers"
        self.timers = xcron.Timers(self.client, self.database, url=url, sign_with="shop", reconcile_every=SHORT)
        self.timers.handler("release")(self.release)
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

    def act(self, action, order):
        try:
            return {"create": self.create, "place": self.place, "pay": self.pay}[action](order) or "", 200
        except Exception as error:
            return str(error), 500

    def create(self, task):
        return self.client.create_task(**task)["id"]

    def place(self, order):
        name = order["name"]
        options = {"body": order.get("then"), "flow": order.get("flow"), "retry": order.get("retry")}
        with self.loose() if order.get("loose") else self.begin() as tx:
            self.effect(tx, name, "placed")
            if "at" in order:
                self.timers.schedule(tx, name, "release", at=datetime.fromisoformat(order["at"]), **options)
            if "after_ms" in order:
                self.timers.schedule(tx, name, "release", after=timedelta(milliseconds=order["after_ms"]), **options)
            self.work(order)

    def pay(self, order):
        with self.begin() as tx:
            if self.timers.cancel(tx, order["name"]):
                self.effect(tx, order["name"], "paid")
            self.work(order)
