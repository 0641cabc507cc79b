"""The shop of timers.mjs, in Flask and SQLAlchemy. The SDK has its default options."""

# The scripts' type check runs without the SDK and the frameworks.
# mypy: disable-error-code="import-not-found"

import os
import time
from datetime import UTC, datetime

import flask
import xcron
from sqlalchemy import Connection, create_engine, text
from xcron.flask import callback

engine = create_engine(os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:"))
timers = xcron.Timers(xcron.Client(), engine.begin, url=os.environ["APP_URL"] + "/xcron/timers", sign_with="shop")


def work(tx: Connection, timer: xcron.Timer) -> None:
    tx.execute(text("UPDATE orders SET runs = runs + 1, ran_at = clock_timestamp() WHERE id = :id"), {"id": timer.key})
    time.sleep(timer.body / 1_000)


def place() -> str:
    order = flask.request.get_json(force=True)
    with engine.begin() as tx:
        tx.execute(text("INSERT INTO orders VALUES (:id, :kind, to_timestamp(:due))"), order)
        timers.schedule(tx, order["id"], order["handler"], at=datetime.fromtimestamp(order["due"], UTC), body=order["work_ms"])
    return ""


timers.handler("release")(work)
timers.handler("price")(work)

application = flask.Flask("shop")
application.get("/")(lambda: "")
application.post("/place")(place)
application.post("/xcron/timers")(callback(xcron.Receiver(os.environ["WEBHOOK_SECRET"]))(timers.receive))
