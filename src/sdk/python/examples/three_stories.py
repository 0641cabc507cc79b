"""A FastAPI shop that clears payments at 01:00, changes a price at 08:00:00, and releases unpaid orders.

`catalog` and `ledger` stand for your code. Call `create_tasks` once, with the URL at which xcron reaches the shop.
"""

import os
import sqlite3
from contextlib import closing, contextmanager
from datetime import timedelta

import catalog
import ledger
from fastapi import FastAPI

import xcron
from xcron.fastapi import callback, lifespan, long_job


@contextmanager
def transaction():
    with closing(sqlite3.connect("shop.db", timeout=30)) as tx, tx:
        yield tx


def sql(statement: str, *values: object) -> list[tuple]:
    with transaction() as tx:
        return tx.execute(statement, values).fetchall()


sql("CREATE TABLE IF NOT EXISTS prices (sku INTEGER PRIMARY KEY, cents INTEGER, version INTEGER)")
sql("CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, state TEXT)")


def set_price(sku: int, cents: int, version: int) -> None:
    """Callbacks can arrive out of order, so only a newer version changes the price."""
    upsert = """INSERT INTO prices VALUES (?, ?, ?) ON CONFLICT (sku)
        DO UPDATE SET cents = excluded.cents, version = excluded.version WHERE version < excluded.version"""
    sql(upsert, sku, cents, version)


client = xcron.Client()
store = xcron.SqlStore(transaction)
store.create_table()
receiver = xcron.Receiver(os.environ["WEBHOOK_SECRET"], origins=os.environ["XCRON_API"], store=store)
app = FastAPI(lifespan=lifespan(receiver))


@app.post("/clear")
@long_job(receiver)
def clear(job: xcron.Job) -> None:
    # A failed job is run again, so clearing a day twice must be harmless.
    ledger.clear(job.json()["day"])


@app.post("/price")
@callback(receiver)
def price(run: xcron.Run) -> None:
    set_price(**run.json())


@app.post("/reindex")
@long_job(receiver)
def reindex(job: xcron.Job) -> str:
    shards = job.json()["shards"]
    for done, shard in enumerate(shards):
        job.progress(done / len(shards), f"shard {shard}")
        catalog.reindex(shard)
        job.log(f"reindexed {shard}")
    return f"{len(shards)} shards"


def create_tasks(shop: str) -> None:
    client.put_calendar("bank", holidays=["2100-01-01", "2100-01-06"], valid_until="2100-12-31")
    client.put_task(
        "clearing",
        schedule={"cron": "0 1 * * *", "timezone": "Europe/Berlin", "calendar": {"name": "bank"}},
        period={"unit": "business_day"},
        callback={
            "url": f"{shop}/clear",
            "body": {"day": "{{period}}"},
            "completion": {"timeout": "2h", "rerun": True},
        },
    )

    for version, at, cents in [(1, "08:00:00", 999), (2, "08:05:00", 1299)]:
        change = {"sku": 4711, "cents": cents, "version": version}
        client.create_task(
            id=f"price-4711-{version}",
            schedule={"at": f"2100-01-04 {at}", "timezone": "Europe/Berlin"},
            callback={"url": f"{shop}/price", "body": change},
        )


timers = xcron.Timers(client, transaction, url=os.environ["APP_URL"] + "/timers")
timers.create_table()
app.post("/timers")(callback(receiver)(timers.receive))


def on_order(order: int) -> None:
    with transaction() as tx:
        if tx.execute("INSERT INTO orders VALUES (?, 'unpaid') ON CONFLICT DO NOTHING", [order]).rowcount:
            timers.schedule(tx, f"order-{order}", "release", after=timedelta(minutes=30), body=order)


def on_payment(order: int) -> bool:
    """Whether the payment came before the release."""
    with transaction() as tx:
        timers.cancel(tx, f"order-{order}")
        tx.execute("UPDATE orders SET state = 'paid' WHERE id = ? AND state = 'unpaid'", [order])
    return sql("SELECT state FROM orders WHERE id = ?", order) == [("paid",)]


@timers.handler("release")
def release(tx: sqlite3.Connection, timer: xcron.Timer) -> None:
    tx.execute("UPDATE orders SET state = 'released' WHERE id = ? AND state = 'unpaid'", [timer.body])
