"""Order timeouts with Flask-SQLAlchemy. Call `place` and `pay` from your views.

The handler uses `db.session` as a view does, but leaves the commit to the SDK. Create the tables with your next
migration, or with `db.create_all()`.

With an application factory, create the timers there, and keep them in `app.extensions`. If the orders have a bind key,
use `database(app, db, bind_key="orders")` and `add_tables(db.metadatas["orders"])`.
"""

import os
from datetime import timedelta

from flask import Flask
from flask_sqlalchemy import SQLAlchemy

import xcron
from xcron.flask import callback, database
from xcron.sqlalchemy import add_tables

app = Flask("shop")
app.config["SQLALCHEMY_DATABASE_URI"] = os.environ["DATABASE_URL"]
db = SQLAlchemy(app)
add_tables(db.metadata)

timers = xcron.Timers(xcron.Client(), database(app, db), url=os.environ["APP_URL"] + "/xcron/timers")
app.post("/xcron/timers")(callback(xcron.Receiver(os.environ["WEBHOOK_SECRET"]))(timers.receive))


class Order(db.Model):
    __tablename__ = "orders"
    id = db.Column(db.Integer, primary_key=True)
    state = db.Column(db.String(16), default="unpaid")


def place() -> int:
    db.session.add(order := Order())
    db.session.flush()
    timers.schedule(db.session, f"order-{order.id}", "release", after=timedelta(minutes=30), body=order.id)
    db.session.commit()
    return order.id


def pay(id: int) -> bool:
    timers.cancel(db.session, f"order-{id}")
    Order.query.filter_by(id=id, state="unpaid").update({"state": "paid"})
    db.session.commit()
    return db.get_or_404(Order, id).state == "paid"


@timers.handler("release")
def release(tx, timer: xcron.Timer) -> None:
    Order.query.filter_by(id=timer.body, state="unpaid").update({"state": "released"})
