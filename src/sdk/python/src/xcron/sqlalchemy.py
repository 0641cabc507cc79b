"""Describes xcron's tables to SQLAlchemy, so that Alembic creates them and never drops them."""

from typing import Any

from sqlalchemy import BigInteger, Column, Index, Integer, MetaData, String, Table, Text

from ._sql import RUNS, TIMERS

__all__ = ["add_tables"]

_TYPES: dict[str, Any] = {"VARCHAR(32)": String(32), "TEXT": Text, "BIGINT": BigInteger, "INTEGER": Integer}


def add_tables(metadata: MetaData, *, timers: str = TIMERS.name, runs: str = RUNS.name) -> None:
    """Adds the tables of `Timers` and `SqlStore` to your models' metadata, unless it has them already.

    Tables that you created without Alembic keep their rows. In SQLite, Alembic proposes once to make `id` not null,
    which needs `render_as_batch=True`.
    """
    for name, table in (timers, TIMERS), (runs, RUNS):
        if any(known.name == name for known in metadata.tables.values()):
            continue
        Table(
            name,
            metadata,
            Column("id", String(255), primary_key=True),
            *(Column(column, _TYPES[kind], nullable=False) for column, kind in map(str.split, table.own_columns)),
            Column("check_ms", BigInteger, nullable=False),
            Index(f"{name}_check", "check_ms"),
            # The default collation would take keys that differ in case for the same key.
            mysql_collate="utf8mb4_bin",
            mariadb_collate="utf8mb4_bin",
            mysql_engine="InnoDB",
            mariadb_engine="InnoDB",
        )
