"""A machine of the drill: a directory, a loopback address, and the processes that systemd would run there."""

import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts"))
from launcher import Process

# Generous, because the drill shares its processors with other tests.
PATIENCE_SECS = 180
PORT = 8000


class DrillError(Exception):
    """A step has not done what the manual promises."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise DrillError(message)


def eventually[T](attempt: Callable[[], T]) -> T:
    """Repeats `attempt` while it raises a DrillError, and raises the last one at the deadline."""
    deadline = time.monotonic() + PATIENCE_SECS
    while True:
        try:
            return attempt()
        except DrillError:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


class Machine:
    def __init__(
        self, binary: Path, folder: Path, host: str, cleanup: ExitStack
    ) -> None:
        self.binary, self.host, self.folder = binary, host, folder
        self.home = folder / host
        self.etc, self.data = self.home / "etc", self.home / "data"
        self.home.mkdir()
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.home),
            "TMPDIR": str(self.home),
        }
        self.services: dict[str, Process] = {}
        # The words before the command of each service.
        self.wrapper: list[str] = []
        cleanup.callback(self.power_off)

    def run(
        self, line: str, stdin: str = "", **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Runs `xcron LINE` in the machine's home, where the settings are in `etc`."""
        return subprocess.run(
            [self.binary, *shlex.split(line)],
            cwd=self.home,
            env=self.environment | variables,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECS,
            check=False,
        )

    def xcron(self, line: str, stdin: str = "", **variables: str) -> str:
        """Like `run`, but requires success and returns the output."""
        done = self.run(line, stdin, **variables)
        require(
            done.returncode == 0,
            f"{self.host}: xcron {line}: exit {done.returncode}\n{done.stdout}{done.stderr}",
        )
        return done.stdout.strip()

    def wait_for(self, line: str) -> str:
        return eventually(lambda: self.xcron(line))

    def install(self, line: str, join_file: str = "") -> None:
        """Runs `setup` or `join`, and starts the node."""
        self.xcron(f"{line} --host {self.host} --directory etc --data data", join_file)
        self.start_node()

    def start(self, service: str, line: str, **variables: str) -> None:
        command = [*self.wrapper, str(self.binary), *shlex.split(line)]
        log = self.folder / f"{self.host}-{service}.log"
        self.services[service] = Process(
            command, log, cwd=self.home, env=self.environment | variables
        )

    def log(self, service: str) -> str:
        return self.services[service].log.read_text()

    def stop(self, service: str) -> None:
        self.services[service].stop(PATIENCE_SECS)
        del self.services[service]

    def start_node(self) -> None:
        self.start("node", "serve --config etc/node.toml")

    def restart_node(self) -> None:
        self.stop("node")
        self.start_node()

    def start_follower(self) -> None:
        self.start("follower", f"backup follow {self.backup()}", **self.follow_env())

    def follow_env(self) -> dict[str, str]:
        return dict(word.split("=", 1) for word in shlex.split(self.read("follow.env")))

    def backup(self) -> str:
        """The arguments that name the backup and its key."""
        return f"{shlex.quote(self.follow_env()['BACKUP_LOCATION'])} --key-file etc/backup.key"

    def read(self, name: str) -> str:
        return (self.etc / name).read_text()

    def write(self, name: str, text: str) -> None:
        """Replaces a file in one step, as an editor does, because the node may read it at any moment."""
        draft = self.etc / "draft"
        draft.touch(0o600)
        draft.write_text(text)
        draft.replace(self.etc / name)

    def power_off(self) -> None:
        while self.services:
            _, process = self.services.popitem()
            process.close()

    def destroy(self) -> None:
        self.power_off()
        shutil.rmtree(self.home)
