"""Starts nodes and clusters on loopback, for the benchmarks, the campaigns and the upgrade tests."""

import http.client
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
NODES_MAX = 5
Process = subprocess.Popen[bytes]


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


def call(api: str, path: str, body: str | None = None, token: str | None = None) -> bytes:
    """Sends a GET, or a POST if there is a body. Raises OSError unless the response is a success."""
    headers = {} if path.startswith(("/v1", "/readyz")) else {"accept": "text/html"}
    if token:
        headers["authorization"] = f"Bearer {token}"

    with closing(http.client.HTTPConnection(api, timeout=120)) as connection:
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise OSError(f"{path}: {response.status}")
        return response.read()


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
        with self.log.open("a") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=os.environ | variables, stdout=log, stderr=log)

        self.enter_context(process)
        self.callback(process.kill)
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
            if node.poll() is not None:
                raise SystemExit(f"a node has ended with {node.returncode}:\n{self.log.read_text()[-2_000:]}")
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
