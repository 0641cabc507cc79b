"""Real database servers, each with its own folder and port."""

import hashlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

from support import PATIENCE, eventually, reserved_address

from apps.drivers import connect
from matrix import tool

MANUAL = (Path(__file__).parents[2] / "doc/reference/timers.md").read_text()
REPLICA_LAG_SECS = 2


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


class Database:
    def __init__(self, url):
        self.url = url
        self.port = urlsplit(url).port
        self.port_query = "SELECT @@port" if url.startswith("mysql") else "SELECT inet_server_port()"
        title = "MySQL" if url.startswith("mysql") else "PostgreSQL"
        block = re.search(rf"```sql\n-- {title}[^\n]*\n(.*?);\n```", MANUAL, re.DOTALL)[1]
        self.schema = [" ".join(statement.split()) for statement in block.split(";")]

    def __call__(self, statement):
        with closing(connect(self.url)) as connection:
            cursor = connection.cursor()
            cursor.execute(statement)
            rows = list(cursor.fetchall()) if cursor.description else []
            connection.commit()
        return rows

    def responds(self):
        with suppress(Exception):
            return self("SELECT 1")

    def effects(self, name):
        return sorted(what for (what,) in self(f"SELECT what FROM effects WHERE name = '{name}'"))

    def task_of(self, name):
        rows = self(f"SELECT token, arms FROM xcron_timers WHERE id = '{name}'")
        return "timer-{}-{}".format(*rows[0]) if rows else None

    def at_port(self, port: int) -> Database:
        return Database(self.url.replace(f":{self.port}/", f":{port}/"))

    def has_stamp(self, stamp: str) -> bool:
        return bool(self(f"SELECT id FROM xcron_runs WHERE id = 'xcron-database-{stamp}'"))

    @contextmanager
    def locking(self, table: str) -> Iterator[None]:
        """Makes every statement on the table wait, as a migration does. Not for SQLite."""
        with closing(connect(self.url)) as migration:
            is_mysql = self.url.startswith("mysql")
            migration.cursor().execute(f"LOCK TABLES {table} WRITE" if is_mysql else f"LOCK TABLE {table}")
            yield

    def waiting_statements(self, table: str = "xcron_timers") -> list[str]:
        """Returns the statements that wait in the server for a table's lock."""
        select = "SELECT query FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
        if self.url.startswith("mysql"):
            select = "SELECT info FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'"
        return [statement for (statement,) in self(select) if table in (statement or "")]

    def create_tables(self) -> None:
        for statement in [*self.schema, "CREATE TABLE effects (name VARCHAR(255), what VARCHAR(16))"]:
            self(statement)

    def create_sibling(self, name: str) -> Database:
        """Creates another database with empty tables, on the same server."""
        sibling = Database(f"{self.url.rpartition('/')[0]}/{name}")
        if self.url.startswith("sqlite"):
            sibling("PRAGMA journal_mode = WAL")
        else:
            with closing(connect(self.url, autocommit=True)) as connection:
                connection.cursor().execute(f"CREATE DATABASE {name}")

        sibling.create_tables()
        return sibling

    def copy_rows_to(self, other: Database) -> None:
        for table in "xcron_timers", "xcron_runs", "effects":
            for row in self(f"SELECT * FROM {table}"):
                other(f"INSERT INTO {table} VALUES {row}")


@contextmanager
def serve(kind, primary=None, has_replica=False):
    """Starts a server with empty tables, or one that `serve_replica` makes a replica of `primary`."""
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        address = stack.enter_context(reserved_address())
        port, data = address.split(":")[1], f"{folder}/data"
        options = {"cwd": folder, "stdout": subprocess.DEVNULL}
        if os.geteuid() == 0:
            # The servers refuse to run as root.
            shutil.chown(folder, "nobody")
            options["user"] = "nobody"

        def start(url, stop, *command):
            server = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL, **options))
            stack.callback(server.send_signal, stop)
            eventually(Database(url).responds, 5 * PATIENCE)
            return Database(url)

        if kind == "sqlite":
            database = Database(f"sqlite:///{data}")
            database("PRAGMA journal_mode = WAL")
        elif kind == "postgresql":
            prepare = [tool("initdb"), "-NU", "root", "-A", "trust", "-E", "UTF8", data]
            if primary:
                prepare = [tool("pg_basebackup"), "-NR", "--checkpoint=fast", "-d", primary.url, "-D", data]
            subprocess.run(prepare, check=True, **options)
            command = [tool("postgres"), "-D", data, "-h", "127.0.0.1", "-p", port, "-k", folder, "-N", "300"]
            command.append(f"--recovery_min_apply_delay={REPLICA_LAG_SECS}s")
            database = start(f"postgresql://root@{address}/postgres", signal.SIGQUIT, *command)
        else:
            command = [tool(f"{kind}d"), "--no-defaults", f"--datadir={data}", f"--socket={folder}/socket"]
            prepare = [*command, "--initialize-insecure"] if kind == "mysql" else ["mkdir", data]
            subprocess.run(prepare, check=True, **options)
            command += ["--bind-address=127.0.0.1", f"--port={port}"]
            if kind == "mysql":
                command.append("--mysqlx=off")
            else:
                command += ["--skip-grant-tables", f"--server-id={port}"]
            if has_replica:
                command.append("--log-bin=log")
            start(f"mysql://root@{address}/", signal.SIGKILL, *command)("CREATE DATABASE shop CHARACTER SET utf8mb4")
            database = Database(f"mysql://root@{address}/shop")

        if not (primary and kind == "postgresql"):
            database.create_tables()
        yield database


@contextmanager
def serve_replica(kind: str, primary: Database) -> Iterator[Database]:
    """Starts a lagging replica of a PostgreSQL or MariaDB server whose tables are still empty."""
    with serve(kind, primary) as replica:
        if kind == "mariadb":
            ((log, position, *_),) = primary("SHOW MASTER STATUS")
            replica(
                f"CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {primary.port}, MASTER_USER = 'root', "
                f"MASTER_LOG_FILE = '{log}', MASTER_LOG_POS = {position}, MASTER_DELAY = {REPLICA_LAG_SECS}"
            )
            replica("START SLAVE")

        primary("INSERT INTO effects VALUES ('replica', 'follows')")
        eventually(lambda: replica.effects("replica"))
        yield replica
