"""A PostgreSQL server with a table of orders, in which handlers record when and how often they ran."""

import glob
import os
import shutil
import signal
import subprocess
import tempfile
import time
from typing import Any

from benchmarks.node import ROOT
from benchmarks.trial import Trial, free_address, until

TABLE = "CREATE TABLE orders (id TEXT PRIMARY KEY, kind TEXT, due_at TIMESTAMPTZ, ran_at TIMESTAMPTZ, runs INTEGER DEFAULT 0)"
STUCK_SECS = 90


def tool(name: str) -> str:
    path = shutil.which(name, path=os.pathsep.join([*glob.glob("/usr/lib/postgresql/*/bin"), os.environ["PATH"]]))
    if not path:
        raise SystemExit(f"{name} is not on the PATH: install PostgreSQL")
    return path


class Orders:
    """The server has PostgreSQL's default settings, including durable commits, but accepts more connections."""

    def __init__(self, trial: Trial) -> None:
        self.slowdown: int = trial.arguments.slowdown
        folder = trial.enter_context(tempfile.TemporaryDirectory())
        options: dict[str, Any] = {"cwd": folder, "stdout": subprocess.DEVNULL}
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            shutil.chown(folder, "nobody")
            options["user"] = "nobody"
        subprocess.run([tool("initdb"), "--no-sync", "--username=shop", "--auth=trust", "data"], check=True, **options)

        host, port = free_address().split(":")
        command = [tool("postgres"), "-D", "data", "-h", host, "-p", port, "-k", folder, "-N", "300"]
        server = trial.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL, **options))
        trial.callback(server.send_signal, signal.SIGQUIT)
        self.url = f"postgresql://shop@{host}:{port}/postgres"
        until(lambda: trial.run(f"{tool('pg_isready')} --dbname {self.url}"))

        self.sql((ROOT / "src/sdk/sql/postgresql.sql").read_text())
        self.sql(TABLE)

    def sql(self, statements: str) -> list[str]:
        command = [tool("psql"), "-XqAt", "--set=ON_ERROR_STOP=1", self.url]
        return subprocess.check_output(command, input=statements, text=True).splitlines()

    def add_backlog(self, count: int) -> float:
        """Adds orders of the kind `backlog`. Returns their due time, which leaves time to store their timers."""
        due = round(time.time() + (4 + count / 4_000) * self.slowdown)
        self.sql(f"INSERT INTO orders SELECT md5(n::text), 'backlog', to_timestamp({due}) FROM generate_series(1, {count}) n")
        return due

    def unfinished(self, kind: str) -> int:
        return int(self.sql(f"SELECT count(*) FROM orders WHERE kind = '{kind}' AND runs = 0")[0])

    def lateness(self, kind: str) -> list[float]:
        """Waits until each order of this kind has run, once. Returns how many seconds late each handler began."""
        previous = 0
        progress_at = time.monotonic()
        while left := self.unfinished(kind):
            if left != previous:
                previous = left
                progress_at = time.monotonic()
            if time.monotonic() > progress_at + STUCK_SECS:
                raise SystemExit(f"{left} timers of the kind {kind} are stuck")
            time.sleep(1)

        if repeated := self.sql("SELECT id FROM orders WHERE runs > 1"):
            raise SystemExit(f"{len(repeated)} timers ran more than once")
        return [float(secs) for secs in self.sql(f"SELECT extract(epoch FROM ran_at - due_at) FROM orders WHERE kind = '{kind}'")]
