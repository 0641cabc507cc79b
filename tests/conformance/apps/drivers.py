"""Connects through DB-API."""

import importlib
import sqlite3
from typing import Any
from urllib.parse import urlsplit


def drivers_of(database: str) -> list[str]:
    """Returns the blocking drivers that the SDK's README names for a server. The first is the suite's default."""
    return {"postgresql": ["psycopg", "psycopg2"], "sqlite": []}.get(database, ["pymysql", "MySQLdb"])


def connect(url: str, autocommit: bool = False, driver: str | None = None) -> Any:
    parts = urlsplit(url)
    if parts.scheme == "sqlite":
        return sqlite3.connect(parts.path[1:], timeout=30, isolation_level=None if autocommit else "DEFERRED")

    module = importlib.import_module(driver or drivers_of(parts.scheme)[0])
    if parts.scheme == "postgresql":
        connection = module.connect(url)
        connection.autocommit = autocommit
        return connection

    options = {"user": "root", "database": parts.path[1:], "autocommit": autocommit}
    if module.__name__ == "pymysql":
        options["ssl_disabled"] = True
    return module.connect(host=parts.hostname, port=parts.port, **options)
