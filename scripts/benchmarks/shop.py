"""A shop with transactional timers: its nodes, its database, its instances behind nginx, and its customers."""

import hashlib
import json
import shutil
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from threading import Event
from typing import Any

from benchmarks.cases.sdks import CLIENTS, TOOLS, sources, typescript_client
from benchmarks.node import BATCH, one_shot
from benchmarks.orders import Orders
from benchmarks.trial import Figures, Trial, call, free_address, until

HOUR_SECS = 3_600
# nginx closes an idle connection before Node.js does, which would otherwise race with the next request.
BALANCER = """daemon off; master_process off; pid pid; events { worker_connections 4096; } http {
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    log_format own '$status'; access_log off;
    upstream shop { SERVERS keepalive 256; keepalive_timeout 4s; }
    proxy_http_version 1.1; proxy_set_header Connection "";
    server { listen FRONT; location / { proxy_pass http://shop; }
        location /xcron/ { proxy_pass http://shop; access_log statuses own buffer=64k flush=100ms; } } }"""


@dataclass
class Checkouts:
    """The results of a load. A latency counts from the planned start, so that a slow shop cannot slow its load."""

    latencies: list[float] = field(default_factory=list)
    errors: list[OSError] = field(default_factory=list)


class Shop(Trial):
    """Each shop has its own nodes and database, so that nothing is learned from an earlier measurement."""

    def __init__(self, parent: Trial) -> None:
        super().__init__(parent.program, parent.arguments)
        self.front = free_address()

    def open_typescript(self, instances: int = 1, pool_size: int = 10) -> None:
        self.open(typescript_client(self.program, "timers.mjs"), instances, pool_size)

    def open(self, client: str, instances: int, pool_size: int, concurrency: int | None = None) -> None:
        environment = f"{self._start_services()} POOL_SIZE={pool_size} CONCURRENCY={concurrency or ''}"

        addresses = [free_address() for _ in range(instances)]
        for address in addresses:
            self.spawn(f"{environment} {client} {address}")
        self._balance(addresses)

    def open_gunicorn(self, workers: int) -> None:
        shutil.copy(CLIENTS / "wsgi_shop.py", self.folder)
        environment = f"{self._start_services()} PYTHONPATH={sources(self.program)}/python/src"

        address = free_address()
        gunicorn = self.spawn(f"{environment} {TOOLS}/sdk-python/venv/bin/gunicorn --workers {workers} --bind {address} wsgi_shop")
        # Killing gunicorn would leave its workers running.
        self.callback(gunicorn.wait)
        self.callback(gunicorn.terminate)
        self._balance([address])

    def _start_services(self) -> str:
        """Starts the database and the nodes. Returns an `env` command with the settings of an instance."""
        self.orders = Orders(self)
        self.found(self.arguments.nodes)

        apis = ",".join(f"http://{api}" for api in self.apis[: len(self.nodes)])
        secret = self.xcron("secret shop").strip()
        return f"env XCRON_API={apis} WEBHOOK_SECRET={secret} APP_URL=http://{self.front} DATABASE_URL={self.orders.url}"

    def _balance(self, addresses: list[str]) -> None:
        servers = " ".join(f"server {address};" for address in addresses)
        (self.folder / "nginx.conf").write_text(BALANCER.replace("SERVERS", servers).replace("FRONT", self.front))
        self.spawn("nginx -p . -e stderr -c nginx.conf")

        for address in [*addresses, self.front]:
            until(partial(self._responds, address))
        until(lambda: self._tasks("id_prefix=timers-reconcile-"))

    @staticmethod
    def _responds(address: str) -> bool:
        return call(address, "/") == b""

    def _tasks(self, query: str) -> Any:
        return json.loads(call(self.apis[0], f"/v1/tasks?{query}"))["tasks"]

    def place(self, kind: str, due: float, work_ms: int = 0) -> str:
        """Places an order, and returns its key. The kind `price` has its own handler, and all others use `release`."""
        key = uuid.uuid4().hex
        handler = "price" if kind == "price" else "release"
        call(self.front, "/place", json.dumps({"id": key, "kind": kind, "handler": handler, "due": due, "work_ms": work_ms}))
        return key

    def store_backlog(self, count: int, work_ms: int) -> float:
        """Stores timers that come due together, and returns their due time.

        They are copies of the row and the task of one real order, because placing them would take as long as the drain.
        """
        model_key = self.place("model", time.time() + HOUR_SECS, work_ms)
        until(lambda: self._tasks(f"search={model_key}"))
        model = self._tasks(f"search={model_key}")[0]

        due = self.orders.add_backlog(count)
        keys = self.orders.sql(f"""
            INSERT INTO xcron_timers
            SELECT orders.id, orders.id, definition, {due * 1_000}, 0, {(due + 30) * 1_000}
            FROM orders, xcron_timers model WHERE kind = 'backlog' AND model.id = '{model_key}' RETURNING id;
            ANALYZE orders, xcron_timers""")

        tasks = []
        for key in keys:
            callback = model["callback"] | {"body": model["callback"]["body"] | {"key": key, "token": key}}
            # The model's only label is the digest of its key.
            labels = dict.fromkeys(model.get("labels", {}), hashlib.sha256(key.encode()).hexdigest()[:16])
            fields = {"name": key, "callback": callback, "labels": labels, "flow": model["flow"], "retry": model.get("retry")}
            tasks.append(one_shot(f"timer-{key}-0", due, callback["url"]) | fields)
        for start in range(0, count, BATCH):
            response = call(self.apis[0], "/v1/tasks:batch", json.dumps(tasks[start : start + BATCH]))
            if b'"problem"' in response:
                raise SystemExit(f"a create was refused: {response.partition(b'problem')[2][:300]!r}")

        if time.time() > due:
            raise SystemExit("the timers came due before they were stored: raise --slowdown")
        return due

    @contextmanager
    def customers(self, per_second: float, after_secs: float = HOUR_SECS, work_ms: int = 0) -> Iterator[Checkouts]:
        """Places orders of the kind `checkout` at a fixed rate, until the block ends."""
        checkouts = Checkouts()
        stop = Event()

        def check_out(planned: float) -> None:
            try:
                self.place("checkout", time.time() + after_secs, work_ms)
            except OSError as error:
                checkouts.errors.append(error)
            checkouts.latencies.append(time.monotonic() - planned)

        def arrive() -> list[Future[None]]:
            requests = []
            planned = time.monotonic()
            while not stop.wait(planned - time.monotonic()):
                requests.append(pool.submit(check_out, planned))
                planned += 1 / per_second
            return requests

        with ThreadPoolExecutor(256) as pool:
            arrivals = pool.submit(arrive)
            try:
                yield checkouts
            finally:
                stop.set()
            for request in arrivals.result():
                request.result()

    def responses(self) -> Figures:
        """Counts the busy and the failed callbacks in nginx's log."""
        time.sleep(0.2)
        statuses = Counter((self.folder / "statuses").read_text().split())
        return {"busy": statuses["429"], "failed": statuses.total() - statuses["200"] - statuses["429"]}
