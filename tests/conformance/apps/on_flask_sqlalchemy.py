"""The SDK's example for Flask-SQLAlchemy."""

from collections.abc import Iterator
from contextlib import contextmanager

import flask
from shop import ADD_EFFECT, ENGINE_OPTIONS, Shop, recipe
from xcron.flask import database

drivers = {"postgresql": "psycopg2", "mysql": "mysqldb", "sqlite": "pysqlite"}
names = recipe("flask_shop.py", drivers, {"SQLAlchemy(app)": f"SQLAlchemy(app, engine_options={ENGINE_OPTIONS})"})
app, db = names["app"], names["db"]


class SessionShop(Shop):
    database = database(app, db)

    @contextmanager
    def begin(self) -> Iterator[object]:
        yield db.session
        db.session.commit()

    def effect(self, _: object, name: str, what: str) -> None:
        db.session.execute(db.text(ADD_EFFECT), {"name": name, "what": what})


shop = SessionShop(names["timers"])
app.post("/<action>")(lambda action: shop.act(action, flask.request.json))
