"""One round of a benchmark with one program: its nodes, receivers, load and temporary directory."""

import argparse
import json
import os
import random
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from launcher import Cluster, call, free_address, until

from benchmarks.node import CERTIFICATES, Node

__all__ = ["BACKUP", "MILLION", "Figures", "Trial", "call", "create", "free_address", "shown", "timed", "until"]

MILLION = 1_000_000
BACKUP = "s3://backups/xcron --key-file secret"
LATER = '"schedule":{"after":"20h"},"callback":{"url":"http://127.0.0.1:9/orders/release"'
NGINX = """daemon off; master_process off; pid pid; events { worker_connections 4096; } http {
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    log_format own '$msec $http_xcron_task_id'; access_log arrivals own buffer=1m flush=1s;
    server { listen ADDRESS ssl; ssl_certificate KEYS/node.pem; ssl_certificate_key KEYS/node.key; return 204; } }"""
Figures = dict[str, float]


def shown(figures: Figures) -> str:
    return ", ".join(f"{name} {value:,.{0 if value >= 100 else 2}f}" for name, value in figures.items())


def timed(work: Callable[..., object], *arguments: Any) -> float:
    began = time.monotonic()
    work(*arguments)
    return time.monotonic() - began


def create(api: str, numbers: range, start: str = LATER) -> int:
    """Returns how many orders were refused."""
    orders = (f'{{"id":"order-{n}",{start},"body":{{"order":{n},"customer":{random.getrandbits(30)}}}}}}}' for n in numbers)
    return call(api, "/v1/tasks:batch", f"[{','.join(orders)}]").count(b'"problem"')


class Trial(Cluster):
    """A cluster with the tools of a benchmark. Its nodes trust the test certificates."""

    def __init__(self, program: str, arguments: argparse.Namespace) -> None:
        super().__init__(program)
        self.arguments = arguments

    def start(self, count: int, flags: str = "") -> None:
        super().start(count, f"--fire-ca-file {CERTIFICATES}/ca.pem {flags}")

    def fill(self, numbers: range, start: str = LATER) -> Figures:
        def one(at: int) -> tuple[int, float]:
            began = time.monotonic()
            return create(self.apis[at // 1_000 % len(self.nodes)], numbers[at : at + 1_000], start), time.monotonic() - began

        began, own = time.monotonic(), time.process_time()
        with ThreadPoolExecutor(8) as pool:
            refused, times = zip(*pool.map(one, range(0, len(numbers), 1_000)), strict=True)
        rate = len(numbers) / (time.monotonic() - began)
        return {"creates/s": rate, "slowest batch s": max(times), "refused": sum(refused), "own CPU s": time.process_time() - own}

    def bench(self, options: str) -> Any:
        apis = ",".join(f"http://{api}" for api in self.apis[: min(3, len(self.nodes))])
        return json.loads(self.run(f"{self.arguments.programs[0]} bench --json --api {apis} --probe-dir . {options}", False))

    def cpu_secs(self) -> float:
        return sum(Node(0, node.pid).cpu_secs() for node in self.nodes)

    def memory_mb(self, field: str = "VmRSS") -> float:
        return Node(0, self.nodes[0].pid).memory_mb(field)

    def is_idle(self) -> bool:
        before = self.cpu_secs()
        time.sleep(3)
        return self.cpu_secs() - before < 0.3 * len(self.nodes)

    def receiver(self) -> str:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            address = f"127.0.0.1:{probe.getsockname()[1]}"
        (self.folder / "nginx.conf").write_text(NGINX.replace("ADDRESS", address).replace("KEYS", str(CERTIFICATES)))
        self.spawn("nginx -p . -e stderr -c nginx.conf")
        return f"https://{address}/"

    def last_arrival(self, count: int) -> float:
        until(lambda: (self.folder / "arrivals").read_bytes().count(b"\n") >= count, 1)
        time.sleep(3)
        times, ids = zip(*map(str.split, (self.folder / "arrivals").read_text().splitlines()), strict=True)
        if not len(ids) == len(set(ids)) == count:
            raise SystemExit(f"{len(ids)} callbacks for {len(set(ids))} of {count} orders")
        return float(times[-1])

    def s3(self) -> subprocess.Popen[bytes]:
        address = "127.0.0.1:" + free_address().split(":")[1]
        os.environ.update(AWS_ENDPOINT=f"http://{address}", AWS_ALLOW_HTTP="true", MINIO_UPDATE="off", MINIO_BROWSER="off")
        os.environ.update(AWS_ACCESS_KEY_ID="minioadmin", AWS_SECRET_ACCESS_KEY="minioadmin")
        (self.folder / "s3/backups").mkdir(parents=True)
        server = self.spawn(f"minio server s3 --address {address}")
        until(lambda: not call(address, "/minio/health/cluster"))
        return server

    def follow(self) -> subprocess.Popen[bytes]:
        follower = self.spawn(f"{self.program} backup follow {BACKUP} --api {self.apis[0]}")
        until(lambda: "saved a base" in (self.folder / "log").read_text())
        return follower

    def restore(self, options: str) -> str:
        shutil.rmtree(self.folder / "data")
        self.start(3)
        return self.xcron(f"cluster init --no-wait --from-backup {options}")
