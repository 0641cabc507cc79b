#!/usr/bin/env python3
"""Measures many pending orders, and disasters. Prints figures, and fails if work is lost or repeated. Several programs take turns.

  pending    imports --millions of orders into one node; then its pages, disk, memory, restart and lateness
  burst      200,000 runs at one instant on one node
  budget     a burst of a million with a memory budget of 512 MiB
  secure     200,000 on three nodes, signed, to nginx over HTTPS; needs h2load
  creates    single creates on three nodes, 64 in flight
  costs      microseconds of each kind of thread for a create and a run, summed over three nodes
  join       a fourth node joins a million orders, beside 500 creates a second
  sdk        creates from Node, beside BullMQ and pg-boss; needs npm, redis-server, PostgreSQL at $DATABASE_URL, and scripts/check.sh's SDK
  follower   creates without a continuous backup, with one, and while its S3 is down; needs minio
  disaster   three nodes with a million orders are lost at 1,000 orders a second; needs minio
  regroup    a million orders go from 64 to 256 groups by a freeze
"""

import argparse
import http.client
import json
import os
import random
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bursts import CERTIFICATES, Figures, shown
from runs import Node

ROOT = Path(__file__).resolve().parent.parent
MILLION = 1_000_000
BACKUP = "s3://backups/xcron --key-file secret"
LATER = '"schedule":{"after":"20h"},"callback":{"url":"http://127.0.0.1:9/orders/release"'
NGINX = """daemon off; master_process off; pid pid; events { worker_connections 4096; } http {
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    log_format own '$msec $http_xcron_task_id'; access_log arrivals own buffer=1m flush=1s;
    server { listen ADDRESS ssl; ssl_certificate KEYS/node.pem; ssl_certificate_key KEYS/node.key; return 204; } }"""
PAGES = "/ /schedules /timers /runs /tasks/order-7 /new /search?q=none /calendars /alerts /flows /forecast /cluster"


def free_address() -> str:
    # Outgoing connections come from 127.0.0.1, so none takes this port meanwhile.
    with socket.create_server((f"127.0.3.{random.randrange(1, 255)}", 0)) as probe:
        return ":".join(map(str, probe.getsockname()))


def timed(work: Callable[..., object], *arguments: Any) -> float:
    began = time.monotonic()
    work(*arguments)
    return time.monotonic() - began


def until(holds: Callable[[], object], pause: float = 0.1) -> None:
    for _ in range(6_000):
        with suppress(OSError, subprocess.CalledProcessError):
            if holds():
                return
        time.sleep(pause)
    raise SystemExit("gave up waiting")


def call(api: str, path: str, body: str | None = None) -> bytes:
    with closing(http.client.HTTPConnection(api, timeout=120)) as connection:
        connection.request("POST" if body else "GET", path, body, {} if path.startswith(("/v1", "/readyz")) else {"accept": "text/html"})
        response = connection.getresponse()
        if response.status >= 300:
            raise OSError(f"{path}: {response.status}")
        return response.read()


def create(api: str, numbers: range, start: str = LATER) -> int:
    """Returns how many orders were refused."""
    orders = (f'{{"id":"order-{n}",{start},"body":{{"order":{n},"customer":{random.getrandbits(30)}}}}}}}' for n in numbers)
    return call(api, "/v1/tasks:batch", f"[{','.join(orders)}]").count(b'"problem"')


class Trial(ExitStack):
    """Processes and their directory, which end with the block."""

    def __init__(self, program: str, arguments: argparse.Namespace) -> None:
        super().__init__()
        self.program, self.arguments = program, arguments
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        (self.folder / "secret").write_text(os.urandom(32).hex())
        self.nodes: list[subprocess.Popen[bytes]] = []
        self.apis, self.peers = ([free_address() for _ in range(4)] for _ in range(2))

    def spawn(self, line: str) -> "subprocess.Popen[bytes]":
        log = self.enter_context((self.folder / "log").open("a"))
        process = self.enter_context(subprocess.Popen(line.split(), cwd=self.folder, stdout=log, stderr=log))
        self.callback(process.kill)
        return process

    def run(self, line: str, is_quiet: bool = True) -> str:
        variables = os.environ | {"XCRON_API": self.apis[0]}
        done = subprocess.run(line.split(), cwd=self.folder, env=variables, capture_output=True, text=True, check=False)
        if done.returncode and not is_quiet:
            print(done.stdout, done.stderr, file=sys.stderr)
        done.check_returncode()
        return done.stdout

    def xcron(self, line: str) -> str:
        return self.run(f"{self.program} {line}", False)

    def start(self, count: int, flags: str = "") -> None:
        for n in range(len(self.nodes), count):
            peers = f"--peer-listen {self.peers[n]} --join {','.join(self.peers[:count])}" * (count > 1)
            keys = f"--secret-file secret --fire-ca-file {CERTIFICATES.resolve()}/ca.pem"
            self.nodes.append(self.spawn(f"{self.program} serve --data data/{n} --listen {self.apis[n]} {keys} {peers} {flags}"))

    def found(self, count: int, flags: str = "") -> None:
        self.start(count, flags)
        self.xcron("cluster init")
        self.settle()

    def settle(self) -> None:
        def is_as_planned() -> bool:
            view = json.loads(call(self.apis[0], "/v1/cluster"))
            placed = (group["planned"][:1] == [group["leader"]] and set(group["voters"]) == set(group["planned"]) for group in view["groups"])
            return len(self.nodes) == 1 or (sum(node["led"] > 0 for node in view["nodes"]) == len(self.nodes) and all(placed))

        until(lambda: all(call(api, "/readyz") for api in self.apis[: len(self.nodes)]))
        until(is_as_planned, 0.5)

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()
        while self.nodes:
            self.nodes.pop().wait()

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
        (self.folder / "nginx.conf").write_text(NGINX.replace("ADDRESS", address).replace("KEYS", str(CERTIFICATES.resolve())))
        self.spawn("nginx -p . -e stderr -c nginx.conf")
        return f"https://{address}/"

    def last_arrival(self, count: int) -> float:
        until(lambda: (self.folder / "arrivals").read_bytes().count(b"\n") >= count, 1)
        time.sleep(3)
        times, ids = zip(*map(str.split, (self.folder / "arrivals").read_text().splitlines()), strict=True)
        if not len(ids) == len(set(ids)) == count:
            raise SystemExit(f"{len(ids)} callbacks for {len(set(ids))} of {count} orders")
        return float(times[-1])

    def s3(self) -> "subprocess.Popen[bytes]":
        address = "127.0.0.1:" + free_address().split(":")[1]
        os.environ.update(AWS_ENDPOINT=f"http://{address}", AWS_ALLOW_HTTP="true", MINIO_UPDATE="off", MINIO_BROWSER="off")
        os.environ.update(AWS_ACCESS_KEY_ID="minioadmin", AWS_SECRET_ACCESS_KEY="minioadmin")
        (self.folder / "s3/backups").mkdir(parents=True)
        server = self.spawn(f"minio server s3 --address {address}")
        until(lambda: not call(address, "/minio/health/cluster"))
        return server

    def follow(self) -> "subprocess.Popen[bytes]":
        follower = self.spawn(f"{self.program} backup follow {BACKUP} --api {self.apis[0]}")
        until(lambda: "saved a base" in (self.folder / "log").read_text())
        return follower

    def restore(self, options: str) -> str:
        shutil.rmtree(self.folder / "data")
        self.start(3)
        return self.xcron(f"cluster init --no-wait --from-backup {options}")


def reads(trial: Trial, when: str) -> Figures:
    until(trial.is_idle)
    forecast = timed(call, trial.apis[0], "/v1/forecast")
    own = timed(call, trial.apis[0], "/v1/forecast?namespace=default")
    pages = {page: timed(call, trial.apis[0], page) * 1e3 for page in PAGES.split()}
    print(f"{when}, ms: {shown(pages)}")
    return {f"forecast {when} s": forecast, f"a namespace's {when} s": own, f"slowest page {when} ms": max(pages.values())}


def pending(trial: Trial) -> Figures:
    trial.found(1)
    steps = [trial.fill(range(MILLION))]
    figures = reads(trial, "at 1M")
    steps += [trial.fill(range(n * MILLION, (n + 1) * MILLION)) for n in range(1, trial.arguments.millions)]
    print("thousand creates/s:", *(round(step["creates/s"] / 1e3) for step in steps), flush=True)
    figures |= {name: max(step[name] for step in steps) for name in ("slowest batch s", "refused")}
    figures |= {"creates/s": statistics.harmonic_mean(step["creates/s"] for step in steps)}
    figures |= {"last/first": steps[-1]["creates/s"] / steps[0]["creates/s"], "import CPU us": trial.cpu_secs() / len(steps)}
    # This script does the same work for every million, so its CPU time shows how the machine's speed has drifted.
    figures["machine's speed, last/first"] = steps[0]["own CPU s"] / steps[-1]["own CPU s"]
    until(trial.is_idle)
    figures |= {"MB": trial.memory_mb(), "peak MB": trial.memory_mb("VmHWM")}
    figures |= {f"bytes in {path}": int(trial.run(f"du -sB1 {path}").split()[0]) / len(steps) / MILLION for path in ("data", "data/0/state")}
    trial.kill()
    trial.start(1)
    figures["ready s"] = timed(trial.settle)
    figures |= reads(trial, "at the end")
    late = trial.bench("-n 10000 --rate 1000 --delay 2 --exact --beside 1 --no-probes")["callbacks"]["lateness_ms"]
    return figures | {"lateness p50 ms": late["p50"], "p99 ms": late["p99"]}


def burst(trial: Trial, flags: str = "", size: str = "-n 200000 --delay 8") -> Figures:
    trial.found(1, flags)
    report = trial.bench(f"{size} --batch 1000 -c 8 --wait 200")
    rate = report["callbacks"]["drained_per_s"]
    return {"runs/s": rate, "of the probe": rate / report["probes"]["mean"]["sink_posts_per_s"], "peak MB": trial.memory_mb("VmHWM")}


def budget(trial: Trial) -> Figures:
    return burst(trial, f"--memory-bytes {512 << 20}", "-n 1000000 --delay 40")


def secure(trial: Trial) -> Figures:
    url = trial.receiver()
    trial.found(3)
    due = int(time.time()) + 15
    trial.fill(range(200_000), f'"schedule":{{"at":"{datetime.fromtimestamp(due, UTC).isoformat()}"}},"callback":{{"url":"{url}","sign_with":"shop"')
    time.sleep(due - time.time())
    rate = 200_000 / (trial.last_arrival(200_000) - due)
    probe = float(re.findall(r"([\d.]+) req/s", trial.run(f"h2load --h1 -n 60000 -c 64 -d secret {url}"))[0])
    return {"runs/s": rate, "of the probe": rate / probe}


def single_creates(trial: Trial, count: int = 100_000) -> Figures:
    report = trial.bench(f"-n {count} --pending -c 64 --no-probes")["creates"]
    return {"creates/s": report["per_s"], "p99 ms": report["latency_ms"]["p99"]}


def creates(trial: Trial) -> Figures:
    trial.found(3)
    return single_creates(trial)


def costs(trial: Trial) -> Figures:
    def spent_ns() -> Counter[str]:
        until(trial.is_idle)
        threads = (thread for node in trial.nodes for thread in Path(f"/proc/{node.pid}/task").iterdir())
        return sum((Counter({(own / "comm").read_text().strip(): int((own / "schedstat").read_text().split()[0])}) for own in threads), Counter())

    trial.found(3)
    figures, before = dict[str, float](), spent_ns()
    for name, count, options in (
        ("single", 100_000, "--pending -c 256"),
        ("batched", 500_000, "--pending --batch 1000 -c 8"),
        ("batched and run", 200_000, "--delay 10 --batch 1000 -c 8"),
    ):
        trial.bench(f"-n {count} {options} --no-probes")
        after = spent_ns()
        figures |= {f"{name}: {thread}": ns / count / 1e3 for thread, ns in (after - before).items() if ns > count * 500}
        before = after
    return figures


def join(trial: Trial) -> Figures:
    trial.found(3)
    trial.fill(range(MILLION))
    until(trial.is_idle)
    with ThreadPoolExecutor() as pool:
        load = pool.submit(trial.bench, "-n 15000 --rate 500 --delay 2 --exact --no-probes")
        trial.start(4)
        took, report = timed(trial.settle), load.result()
    latency = report["creates"]["latency_ms"]
    return {"balanced s": took, "slowest ms": latency["max"], "p99 ms": latency["p99"], "lateness p99 ms": report["callbacks"]["lateness_ms"]["p99"]}


def sdk(trial: Trial) -> Figures:
    trial.found(1)
    trial.spawn("redis-server --port 0 --unixsocket redis.sock --appendonly yes --appendfsync always")
    package = max(Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve().glob("sdk-typescript/xcron-*.tgz"))
    trial.run(f"npm install --prefix . --ignore-scripts bullmq@5 pg-boss@10 {package}", False)
    shutil.copy(ROOT / "scripts/queues.mjs", trial.folder)
    return {name: float(trial.run(f"node queues.mjs {name} http://{trial.apis[0]}", False)) for name in ("shared", "single", "bullmq", "pg-boss")}


def follower(trial: Trial) -> Figures:
    server = trial.s3()
    trial.found(3)
    single_creates(trial, 20_000)
    before = single_creates(trial, 200_000)["creates/s"]
    process = trial.follow()
    own, began = Node(0, process.pid).cpu_secs(), trial.cpu_secs()
    followed = single_creates(trial, 200_000)["creates/s"]
    share = (Node(0, process.pid).cpu_secs() - own) / (trial.cpu_secs() - began)
    server.send_signal(signal.SIGSTOP)
    down = single_creates(trial, 200_000)["creates/s"]
    process.kill()
    trial.xcron("backup follow --stop")
    without = (before + single_creates(trial, 200_000)["creates/s"]) / 2
    return {"creates/s": without, "followed": followed / without, "S3 down": down / without, "its CPU, % of the nodes'": share * 100}


def disaster(trial: Trial) -> Figures:
    server = trial.s3()
    trial.found(3)
    trial.fill(range(MILLION))
    process, began, acknowledged = trial.follow(), time.time(), list[float]()
    for tick in range(600 + random.randrange(100)):
        if tick in (100, 300):
            server.send_signal(signal.SIGSTOP if tick == 100 else signal.SIGCONT)
        time.sleep(max(0, began + tick / 20 - time.time()))
        if create(trial.apis[tick % 3], range(MILLION + tick * 50, MILLION + tick * 50 + 50)):
            raise SystemExit("an order was refused")
        acknowledged += [time.time()] * 50
    process.kill()
    trial.kill()
    began = time.time()
    count, stated, digest = re.findall(r"(\d+) tasks .* as of (\S+)\n(digest \w+)", trial.restore(BACKUP))[0]
    figures = {"restored s": time.time() - began, "then replicated s": timed(trial.settle)}
    promised = sum(at < datetime.fromisoformat(stated).timestamp() for at in acknowledged)
    for number in range(promised - 1_000, promised):
        call(trial.apis[1], f"/v1/tasks/order-{MILLION + number}")
    if int(count) < MILLION + promised or digest not in trial.xcron("backup create again"):
        raise SystemExit("the restored cluster differs")
    return figures | {"lost orders": MILLION + len(acknowledged) - int(count), "lost s": acknowledged[-1] - acknowledged[promised - 1]}


def regroup(trial: Trial) -> Figures:
    url = trial.receiver()
    trial.found(3)
    trial.fill(range(MILLION))
    for step in range(200):
        create(trial.apis[0], range(MILLION + step, MILLION + 10_000, 200), f'"schedule":{{"after":"{step * 50}ms"}},"callback":{{"url":"{url}"')
    began = time.time()
    trial.xcron("cluster freeze")
    digest = trial.xcron("backup create frozen").split()[-1]
    trial.kill()
    if digest not in trial.restore("frozen --groups 256"):
        raise SystemExit("the restored cluster differs")
    until(lambda: not create(trial.apis[0], range(2 * MILLION, 2 * MILLION + 1_000)))
    figures = {"without writes s": time.time() - began, "then replicated s": timed(trial.settle)}
    figures["of 10,000 runs, before the freeze"] = (trial.folder / "arrivals").read_text().count("\n")
    trial.xcron("cluster resume-firing")
    trial.last_arrival(10_000)
    return figures


def main() -> None:
    cases: list[Callable[[Trial], Figures]] = [pending, burst, budget, secure, creates, costs, join, sdk, follower, disaster, regroup]
    by_name = {case.__name__: case for case in cases}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("case", choices=by_name)
    parser.add_argument("programs", nargs="+", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--millions", type=int, default=10)
    arguments = parser.parse_args()
    rounds: dict[str, list[Figures]] = {program: [] for program in arguments.programs}
    for program in arguments.programs * arguments.rounds:
        with Trial(program, arguments) as trial:
            rounds[program].append(by_name[arguments.case](trial))
        print(f"{program}: {shown(rounds[program][-1])}", flush=True)
    for program, own in rounds.items() if arguments.rounds > 1 else ():
        print(f"median of {program}:", shown({name: statistics.median(figures[name] for figures in own) for name in own[0]}))


if __name__ == "__main__":
    main()
