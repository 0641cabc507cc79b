"""The Python SDK's timers in the test's own process, on the suite's database."""

import uuid
from collections.abc import Callable
from contextlib import ExitStack, closing
from datetime import timedelta
from functools import partial
from typing import Any

import sqlalchemy
import xcron
from xcron.testing import offline

from apps.drivers import connect
from world import World

HOUR = timedelta(hours=1)


class Shop(ExitStack):
    """Timers in a table of their own, which the applications' `reconcile` does not read."""

    def __init__(self, world: World) -> None:
        super().__init__()
        self.world, self.table, self.connect = world, f"t{uuid.uuid4().hex}", partial(connect, world.sql.url)
        self.open()

    def open(self, database: Callable[[], Any] | None = None) -> None:
        self.database = database or self.connect
        self.timers = xcron.Timers(self.world.client, self.database, url="", sign_with="shop", table=self.table)
        self.fire = self.enter_context(offline(self.timers))
        self.enter_context(self.timers)

    def run(self, handler: Callable[[Any, xcron.Timer], object]) -> bool:
        self.timers.create_table()
        self.timers.handler("release")(handler)
        with closing(self.database()) as tx:
            self.timers.schedule(tx, "key", "release", after=HOUR)
            tx.commit()
        return self.fire("key")

    def keys(self) -> list[str]:
        return [key for (key,) in self.world.sql(f"SELECT id FROM {self.table}")]

    def engine(self, **options: object) -> sqlalchemy.Engine:
        url = self.world.sql.url.replace("mysql:", "mysql+pymysql:").replace("postgresql:", "postgresql+psycopg:")
        engine = sqlalchemy.create_engine(url, **options)
        self.callback(engine.dispose)
        return engine
