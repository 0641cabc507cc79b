"""Releases an order that is unpaid after 30 minutes. Call `place` and `pay` from your views.

`DB` is "default" unless you have a router. Let the router migrate the app `xcron` to that database. Only the handler's
writes to it commit exactly once. A handler may be `async`, and its ORM calls still run in the timer's transaction.

With replicas, read through `using(DB)` or `select_for_update()` in `pay` and in handlers. Django sends other reads to a
replica even inside a transaction, where they miss your writes.
"""

import os
from datetime import timedelta

from django.db import connections, router, transaction

import xcron
from xcron.django import database

from .models import Order

DB = router.db_for_write(Order)
timers = xcron.Timers(xcron.Client(), database(DB), url=os.environ["APP_URL"] + "/xcron/timers")


@transaction.atomic(DB)
def place() -> int:
    order = Order.objects.create()
    timers.schedule(connections[DB], f"order-{order.id}", "release", after=timedelta(minutes=30), body=order.id)
    return order.id


@transaction.atomic(DB)
def pay(id: int) -> bool:
    timers.cancel(connections[DB], f"order-{id}")
    Order.objects.filter(id=id, state="unpaid").update(state="paid")
    return Order.objects.using(DB).get(id=id).state == "paid"


@timers.handler("release")
def release(tx, timer: xcron.Timer) -> None:
    Order.objects.filter(id=timer.body, state="unpaid").update(state="released")
