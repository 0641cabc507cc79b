"""The instances of an application, and what is around them."""

import itertools
import json
import os
import select
import shutil
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import uuid
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import httpx
import xcron
from launcher import Process
from support import PATIENCE, cluster, eventually, program, reserved_address, signed
from xcron.testing import DevNode

import databases
from matrix import STACKS, TARGET

APPS = Path(__file__).parent / "apps"
APP, DATABASE = os.environ["CONFORMANCE"].split("-")
STACK = STACKS[APP]
HTTP = httpx.Client(trust_env=False, timeout=PATIENCE, limits=httpx.Limits(max_keepalive_connections=0))


class Proxy(socketserver.ThreadingTCPServer):
    """Passes each connection to the next server that takes it. With `lost`, each `lose-` name loses a response."""

    daemon_threads, request_queue_size = True, 1024

    def __init__(self, urls, lost=None):
        super().__init__(("127.0.0.1", 0), None)
        self.ports, self.turns, self.lost = [httpx.URL(url).port for url in urls], itertools.count(), lost
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.busy_responses = 0
        # The port of a server that gets no new connections.
        self.drained: int | None = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def finish_request(self, client, _):
        first = next(self.turns) % len(self.ports)
        for port in self.ports[first:] + self.ports[:first]:
            with socket.socket() as server:
                if port != self.drained and server.connect_ex(("127.0.0.1", port)) == 0:
                    with suppress(OSError):
                        self.relay(client, server)
                    return

    def relay(self, client, server):
        loses = False
        for side in client, server:
            side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
            if source is server and loses:
                return
            if source is server and b"xcron-busy: true" in data.lower():
                self.busy_responses += 1
            if source is client and self.lost is not None and (mark := data.partition(b'"lose-')[2].partition(b'"')[0]):
                loses = mark not in self.lost
                self.lost.add(mark)
            (server if source is client else client).sendall(data)


@dataclass(frozen=True)
class Build:
    """Where an instance finds its application and SDK. The default is this checkout."""

    apps: Path = APPS
    target: Path = TARGET
    env: dict[str, str] = field(default_factory=dict)


class Instance:
    def __init__(self, url, environment, log):
        self.url, self.environment, self.log, self.process = url, environment, log, None
        self.build = Build()

    def start(self):
        if not self.process or self.process.poll() is not None:
            port = str(httpx.URL(self.url).port)
            values = {"port": port, "python": sys.executable, "target": self.build.target}
            command = [part.format(**values) for part in STACK.command]
            own = {name: value.format(**values) for name, value in STACK.env.items()}
            environment = self.environment | own | self.build.env | {"PORT": port}
            self.process = Process(command, self.log, cwd=self.build.apps, env=environment, start_new_session=True)

    def responds(self):
        with suppress(httpx.TransportError):
            return HTTP.post(self.url + ("/xcron/timers" if STACK.has_timers else "/xcron/work")).status_code == 401

    def signal(self, number):
        os.killpg(self.process.pid, number)

    def kill(self):
        if self.process and self.process.poll() is None:
            self.signal(signal.SIGKILL)
            self.process.wait()


class World(ExitStack):
    def open(self, folder, proxied=True, instances=2, nodes=3, on_test_clock=False, has_replica=False, **variables):
        self.folder, self.lost = folder, set()
        (folder / "events").touch()
        self.sql = self.enter_context(databases.serve(DATABASE, has_replica=has_replica))
        if on_test_clock:
            self.nodes, instances = [self.enter_context(DevNode(datetime.now(UTC).replace(microsecond=0)))], 1
        else:
            self.nodes = self.enter_context(cluster(folder, nodes))
        apis = [node.url for node in self.nodes]
        self.client = self.enter_context(xcron.Client(apis, retries=10))
        (self.secret,) = self.client.get_secrets("shop")
        urls = [f"http://{self.enter_context(reserved_address())}" for _ in range(instances)]
        self.balancer = self.enter_context(Proxy(urls))
        self.url = self.balancer.url if proxied or instances > 1 else urls[0]
        url_hash = databases.digest(self.url + "/xcron/timers")
        self.timers_flow = f"timers-{url_hash}"
        self.reconciler = f"timers-reconcile-{url_hash}"
        environment = os.environ | {
            "APP_URL": self.url,
            "XCRON_API": ",".join(self.enter_context(Proxy([api], self.lost)).url if proxied else api for api in apis),
            # The timers of the SDKs' examples name no secret.
            "WEBHOOK_SECRET": " ".join([self.secret, *self.client.get_secrets(self.url)]),
            "DATABASE_URL": self.sql.url,
            "EVENTS": str(folder / "events"),
            **variables,
        }
        self.apps = [Instance(url, environment, folder / "app.log") for url in urls]
        for app in self.apps:
            self.callback(app.kill)
        return self

    def open_one_process(self, folder: Path, **variables: str | bool) -> World:
        """Opens a world with one node, in which every callback reaches the same process."""
        return self.open(folder, instances=1, nodes=1, GUNICORN_CMD_ARGS="--workers=1", **variables)

    def timers_limit(self) -> int | None:
        return self.client.get_flow(self.timers_flow)["concurrency"]

    def start_apps(self):
        for app in self.apps:
            app.start()
        for app in self.apps:
            # On a busy machine, a JVM takes minutes to start.
            app.process.wait_until(app.responds, 5 * PATIENCE)

    def post(self, path, **body):
        return HTTP.post(self.url + path, json=body)

    def call_timers(self, **call):
        """Sends a signed callback to the route of the timers, as a node would."""
        options = {"id": uuid.uuid4().hex, "secret": self.secret, "extra": {"content-type": "application/json"}}
        headers, body = signed(json.dumps(call).encode(), **options)
        return HTTP.post(self.url + "/xcron/timers", headers=headers, content=body)

    def reconcile(self):
        eventually(lambda: self.call_timers(reconcile="now").is_success)

    def events(self, name):
        lines = (self.folder / "events").read_text().splitlines()
        return [line.split()[0] for line in lines if line.partition(" ")[2] == name]

    def outcome(self, task):
        return eventually(lambda: next(self.client.task_history(task), None))

    def cli(self, *arguments):
        subprocess.run([program(), *arguments], check=True, stdout=subprocess.DEVNULL)

    @contextmanager
    def outage(self):
        """The nodes hang, which is worse for a caller than a refusal."""
        for node in self.nodes:
            node.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for node in self.nodes:
                node.process.send_signal(signal.SIGCONT)

    def restore(self, backup):
        for node in self.nodes:
            node.kill()
            shutil.rmtree(node.log.parent / "data")
        self.cli("backup", "restore", backup, "--data", self.nodes[0].log.parent / "data")
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.wait_until_ready()
        self.cli("cluster", "resume-runs", "--api", self.nodes[0].url)
