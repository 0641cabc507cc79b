"""Starts nodes and clusters on loopback, for the Python scripts and tests. It needs only the standard library."""

import http.client
import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
NODES_MAX = 5


def free_address() -> str:
    # Outgoing connections come from 127.0.0.1, so none takes this port meanwhile.
    with socket.create_server((f"127.0.3.{random.randrange(1, 255)}", 0)) as probe:
        return ":".join(map(str, probe.getsockname()))


def free_ports(count: int) -> list[int]:
    """Returns different ports of 127.0.0.1."""
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def until(holds: Callable[[], object], pause: float = 0.1, *, tries: int = 6_000, what: str = "the condition holds") -> None:
    for _ in range(tries):
        with suppress(OSError, subprocess.CalledProcessError):
            if holds():
                return
        time.sleep(pause)
    raise SystemExit(f"gave up waiting until {what}")


def call(api: str, path: str, body: str | None = None, token: str | None = None, method: str | None = None) -> bytes:
    """Sends a request, by default a GET, or a POST if there is a body. Raises OSError unless the response is a success."""
    headers = {} if path.startswith(("/v1", "/readyz")) else {"accept": "text/html"}
    if token:
        headers["authorization"] = f"Bearer {token}"

    with closing(http.client.HTTPConnection(api, timeout=120)) as connection:
        connection.request(method or ("POST" if body else "GET"), path, body, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise OSError(f"{path}: {response.status}")
        return response.read()


class Process(subprocess.Popen[bytes]):
    """A node or another process, which appends its output to `log`. The other options are those of `Popen`."""

    def __init__(self, command: Sequence[str | Path], log: Path, stdin: int = subprocess.DEVNULL, **options: Any) -> None:
        self.log = log
        with log.open("a") as output:
            super().__init__(command, stdin=stdin, stdout=output, stderr=output, **options)

    def require_running(self) -> None:
        if self.poll() is not None:
            raise self._failure(f"has ended with {self.returncode}")

    def wait_until[T](self, condition: Callable[[], T | None], secs: float) -> T:
        """Returns the first true result of `condition`. Fails at once if the process ends."""
        deadline = time.monotonic() + secs
        while True:
            self.require_running()
            if result := condition():
                return result

            if time.monotonic() > deadline:
                raise self._failure(f"is not ready after {secs} s")
            time.sleep(0.02)

    def wait_for_url(self, secs: float) -> str:
        """Returns the first URL in the log, which is where a node that was given port 0 listens."""
        # The lookahead rejects a port that is only partly written.
        url = re.compile(r"http://127\.0\.0\.1:[1-9]\d*(?=\D)")
        return self.wait_until(lambda: url.search(self.log.read_text()), secs)[0]

    def stop(self, secs: float | None = None) -> None:
        """Asks the process to shut down, and waits until it has."""
        self.terminate()
        self.wait(secs)

    def close(self) -> None:
        """Kills the process if it still runs, and waits until it has ended."""
        self.kill()
        self.wait()
        if self.stdin:
            self.stdin.close()

    def _failure(self, what: str) -> RuntimeError:
        return RuntimeError(f"{self.args!r} {what}:\n{self.log.read_text()[-4_000:]}")


class Cluster(ExitStack):
    """Nodes and other processes, which share a working folder and a log. They are killed at the end of the `with` block.

    The folder is temporary unless one is given. With `on_localhost`, the APIs listen on `ports` of 127.0.0.1.
    """

    def __init__(self, program: str, folder: Path | None = None, on_localhost: bool = False) -> None:
        super().__init__()
        self.program = os.path.abspath(shutil.which(program) or program)
        self.folder = folder or Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.log = self.folder / "log"
        self.nodes: list[Process] = []
        self.token: str | None = None
        # A command that runs the first node, such as a profiler.
        self.wrapper: list[str] = []

        self.ports = free_ports(NODES_MAX) if on_localhost else []
        self.apis = [f"127.0.0.1:{port}" for port in self.ports] or [free_address() for _ in range(NODES_MAX)]
        self.peers = [free_address() for _ in range(NODES_MAX)]

        secret = self.folder / "secret"
        secret.touch(0o600)
        secret.write_text(os.urandom(32).hex())

    def spawn(self, line: str | list[str], **variables: str) -> Process:
        """Starts a process. A string is split at blanks."""
        command = line.split() if isinstance(line, str) else line
        process = Process(command, self.log, cwd=self.folder, env=os.environ | variables)
        self.callback(process.close)
        return process

    def respawn(self, ended: Process) -> Process:
        assert isinstance(ended.args, list)
        return self.spawn(ended.args)

    def run(self, line: str | list[str], is_quiet: bool = True) -> str:
        """Runs a command that must succeed, and returns its output."""
        command = line.split() if isinstance(line, str) else line
        variables = os.environ | {"XCRON_API": self.apis[0]}
        if self.token:
            variables["XCRON_TOKEN"] = self.token

        result = subprocess.run(command, cwd=self.folder, env=variables, capture_output=True, text=True, check=False)
        if result.returncode and not is_quiet:
            print(result.stdout, result.stderr, file=sys.stderr)
        result.check_returncode()
        return result.stdout

    def xcron(self, line: str) -> str:
        return self.run([self.program, *line.split()], is_quiet=False)

    def log_in(self) -> str:
        """Uses an operator's token for later commands, and returns it."""
        self.token = self.xcron("token operator --secret-file secret").strip()
        return self.token

    def serve(self, data: str, *flags: str, **variables: str) -> Process:
        """Starts the next node with exactly these flags, and does not wait for it."""
        api = self.apis[len(self.nodes)]
        wrapper = [] if self.nodes else self.wrapper
        node = self.spawn([*wrapper, self.program, "serve", "--data", data, "--listen", api, *flags], **variables)
        self.nodes.append(node)
        return node

    def start(self, count: int, flags: str = "") -> None:
        """Starts members until there are `count`, and does not wait for them."""
        for index in range(len(self.nodes), count):
            membership = ["--secret-file", "secret"]
            if count > 1:
                membership += ["--peer-listen", self.peers[index], "--join", ",".join(self.peers[:count])]
            self.serve(f"data/{index}", *membership, *flags.split())

    def found(self, count: int, flags: str = "") -> None:
        self.start(count, flags)
        self.init()

    def init(self) -> None:
        # A node that has only just started may not be able to verify the token yet.
        until(lambda: self.xcron("cluster init") is not None, 1, tries=10, what="the cluster is initialised")
        self.settle()

    def settle(self) -> None:
        """Waits until all nodes are ready, and every group has its planned members and leader."""
        until(self.is_ready, what="the nodes are ready")
        if len(self.nodes) > 1:
            until(self.is_as_planned, 0.5, what="the groups are as planned")

    def is_ready(self) -> bool:
        for node in self.nodes:
            node.require_running()
        return all(call(api, "/readyz") for api in self.apis[: len(self.nodes)])

    def is_as_planned(self) -> bool:
        view = json.loads(call(self.apis[0], "/v1/cluster", token=self.token))
        for group in view["groups"]:
            if group["planned"][:1] != [group["leader"]] or set(group["voters"]) != set(group["planned"]):
                return False

        leaders = [node for node in view["nodes"] if node["led"] > 0]
        return len(leaders) == len(self.nodes)

    def kill(self) -> None:
        """Kills all nodes at once. Their data stays."""
        for node in self.nodes:
            node.kill()
        while self.nodes:
            self.nodes.pop().wait()
