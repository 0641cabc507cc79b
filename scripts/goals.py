#!/usr/bin/env python3
"""Measures the goals in doc/performance.md with real processes. Runs from any directory, on Linux.

Usage: scripts/goals.py CASE...

  one        single creates on one node, and Redis with `appendfsync always`
  three      single creates on three nodes, and puts into three members of etcd
  batch      batches of 1,000 creates on one node and on three
  steady     500 and 5,000 tasks a second on one node and on three: latency of creates, and lateness
  burst      20,000 tasks that are due in one second
  million    a million of them
  overload   2,000 fires a second alone, beside single creates on 2,000 connections, and beside batches on 240
  slow       creates with a sync that takes 4 ms
  kill       one of three nodes is killed under load; five times
  rate       a flow of 100 callbacks a second on three nodes, each of which is killed once
  join       a fourth node joins a cluster with a million tasks, under load
  rejoin     one of three nodes was down while a million tasks were created, and starts again under load
  idle       CPU of three idle nodes
  nine       creates and fires on nine nodes
  pending    $PENDING tasks on one node (10 million): memory, disk, idle CPU, restart, cost of creates
  lists      5 million tasks on one node: the first page of each filter, and what labels and a history cost a create

The program is $XCRON, or target/optimized/xcron (cargo build --profile optimized); $BENCH may name another one for the load. Settings such as XCRON_GROUPS reach the nodes.
The peers need etcd, h2load, redis-server and redis-benchmark (Debian: etcd-server, nghttp2-client, redis-server); PEERS=0 leaves them out.
Prints figures and no verdict. CPU is that of the servers.
"""

import bisect
import http.server
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
XCRON = os.environ.pop("XCRON", f"{ROOT}/target/optimized/xcron")
BENCH = os.environ.get("BENCH", XCRON)
# The same size as a create of the bench, with its headers.
VALUE = "x" * 256
SLOW_SYNC = "#include <unistd.h>\n#include <sys/syscall.h>\nint fdatasync(int f) { usleep(4000); return syscall(SYS_fdatasync, f); }"


def free_address():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return "127.0.0.1:%d" % probe.getsockname()[1]


def get(address, path, body=None):
    """The answer, or None if it is no success."""
    try:
        request = urllib.request.Request(f"http://{address}{path}", body, {"content-type": "application/json"})
        return urllib.request.urlopen(request, timeout=10).read()
    except OSError:
        return None


def until(what, holds, seconds=600):
    """Waits until `holds` does. Returns how long that took."""
    began = time.time()
    while not holds():
        if time.time() > began + seconds:
            raise SystemExit(f"this did not happen within {seconds} s: {what}")
        time.sleep(0.1)
    return time.time() - began


def run(*command):
    return subprocess.run(list(map(str, command)), capture_output=True, text=True).stdout


class Servers:
    """Processes and their directory. They end with the block."""

    def __enter__(self):
        self.directory, self.processes = tempfile.mkdtemp(prefix="xcron-goals-"), {}
        return self

    def __exit__(self, *_):
        for name in list(self.processes):
            self.kill(name)
        shutil.rmtree(self.directory)

    def spawn(self, name, command, **variables):
        with open(f"{self.directory}/{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | variables)

    def kill(self, name):
        self.processes[name].kill()
        self.processes.pop(name).wait()

    def cpu(self):
        stats = (open(f"/proc/{process.pid}/stat").read().split() for process in list(self.processes.values()))
        return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def memory_mb(self, field):
        lines = (line.split() for process in self.processes.values() for line in open(f"/proc/{process.pid}/status"))
        return max(int(line[1]) for line in lines if line[0] == f"{field}:") // 1024

    def is_idle(self):
        before = self.cpu()
        time.sleep(3)
        return self.cpu() - before < 0.1

    def idle(self):
        before = self.cpu()
        time.sleep(20)
        return f"idle {(self.cpu() - before) / 20 / len(self.processes):.2%} of a core for each node"


class Cluster(Servers):
    def start_all(self, nodes, **variables):
        self.apis, self.peers = [], []
        with open(f"{self.directory}/secret", "w") as secret:
            secret.write(os.urandom(32).hex())
        for _ in range(nodes):
            self.apis.append(free_address())
            self.peers.append(free_address())
        for node in range(nodes):
            self.start(node, **variables)

    def found(self, nodes, **variables):
        self.start_all(nodes, **variables)
        if nodes > 1:
            until("the cluster is founded", lambda: get(self.apis[0], "/v1/cluster/init", b"{}"))
        self.settle()

    def start(self, node, **variables):
        command = [XCRON, "serve", "--data", f"{self.directory}/{node}", "--listen", self.apis[node]]
        if others := [peer for peer in self.peers if peer != self.peers[node]]:
            command += ["--peer-listen", self.peers[node], "--join", ",".join(others), "--secret-file", f"{self.directory}/secret"]
        self.spawn(node, command, **variables)

    def settle(self):
        def is_as_planned():
            time.sleep(0.4)
            view = json.loads(get(self.apis[0], "/v1/cluster") or "null")
            is_placed = lambda group: group["planned"][:1] == [group["leader"]] and set(group["voters"]) == set(group["planned"])
            return view and sum(node["led"] > 0 for node in view["nodes"]) == len(self.apis) and all(map(is_placed, view["groups"])) and not view["problems"]

        took = until("the nodes are ready", lambda: all(get(api, "/readyz") for api in self.apis))
        return took + (until("the groups are as planned", is_as_planned) if len(self.apis) > 1 else 0)

    def report(self, options, apis=None):
        return json.loads(run(BENCH, "bench", "--json", "--api", ",".join(apis or self.apis), *options.split()))

    def bench(self, options, apis=None):
        before, report = self.cpu(), self.report(f"--no-probes {options}", apis)
        creates, callbacks = report["creates"], report["callbacks"]
        line = f"{len(self.apis)} node(s), {options}: {creates['acked']} at {creates['per_s']:.0f}/s, {times(creates['latency_ms'])}"
        line += "".join(f", {why['count']} refused with {status} ({why['message']})" for status, why in creates["refused"].items())
        if creates["unknown"]:
            line += f", {creates['unknown']} unknown ({creates['unknown_example']})"
        if not apis:
            line += f", CPU {(self.cpu() - before) * 1e6 / report['tasks']:.0f} us a task"
        if callbacks:
            line += f"; lateness {times(callbacks['lateness_ms'])}, drained {callbacks['drained_per_s'] or 0:.0f}/s, "
            line += ", ".join(f"{callbacks[count]} {count}" for count in ("missing", "early", "repeated"))
        print(line)

    def probes(self):
        mean = self.report(f"-n 1 --pending --probe-dir {self.directory}")["probes"]["mean"]
        print(f"probes: {mean['fdatasyncs_per_s']:.0f} fdatasync/s, sink {mean['sink_posts_per_s']:.0f} POST/s")


def times(ms):
    return f"p50 {ms['p50']:.2f} p99 {ms['p99']:.1f} max {ms['max']:.0f} ms"


def benches(nodes, *lines):
    with Cluster() as cluster:
        cluster.found(nodes)
        for options in lines:
            cluster.bench(options)
        cluster.probes()


def has_peer(*programs):
    found = os.environ.get("PEERS") != "0" and all(map(shutil.which, programs))
    if not found:
        print("NOT RUN:", ", ".join(programs))
    return found


def one():
    benches(1, "-n 100000 --pending -c 64", "-n 100000 --pending -c 256")
    if has_peer("redis-server", "redis-benchmark"):
        with Servers() as redis:
            port = free_address().split(":")[1]
            redis.spawn(0, f"redis-server --bind 127.0.0.1 --port {port} --dir {redis.directory} --appendonly yes --appendfsync always".split())
            time.sleep(1)
            # The least that a timer needs: its data, and its place in time.
            timer = ["EVAL", "redis.call('SET', KEYS[1], ARGV[1]) redis.call('ZADD', 'due', 1, KEYS[1])", 1, "__rand_int__", VALUE]
            for clients in (64, 256):
                before, row = redis.cpu(), run("redis-benchmark", "-p", port, "-c", clients, "-n", 100_000, "-r", 10**9, "--csv", *timer)
                rate, _, _, p50, _, p99, _ = row.replace('"', "").split(",")[-7:]
                print(f"Redis, {clients} in flight: {rate}/s, p50 {p50} p99 {p99} ms, CPU {(redis.cpu() - before) * 10:.0f} us")


def three():
    benches(3, "-n 60000 --pending -c 64", "-n 60000 --pending -c 256")
    if not has_peer("etcd", "h2load"):
        return
    with Servers() as etcd:
        clients, peers = ([free_address() for _ in range(3)] for _ in range(2))
        members = ",".join(f"{name}=http://{peer}" for name, peer in enumerate(peers))
        for name, (client, peer) in enumerate(zip(clients, peers)):
            urls = f"--listen-client-urls http://{client} --advertise-client-urls http://{client}"
            urls += f" --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer}"
            etcd.spawn(name, f"etcd --name {name} --data-dir {etcd.directory}/{name} --initial-cluster {members} {urls}".split())
        until("etcd is healthy", lambda: all(get(client, "/health") for client in clients))
        # A PutRequest in a frame of gRPC. All have the same key.
        message = b"\x0a\x01k\x12\x80\x02" + VALUE.encode()
        with open(f"{etcd.directory}/put", "wb") as put:
            put.write(len(message).to_bytes(5, "big") + message)
        for flight in (64, 256):

            def load(client):
                log = f"{etcd.directory}/{client}-{flight}"
                grpc = ["-H", "content-type: application/grpc", "-d", put.name, f"http://{client}/etcdserverpb.KV/Put"]
                run("h2load", "-n", 10_000, "-c", round(flight / 3), f"--log-file={log}", *grpc)
                return [int(line.split()[2]) / 1_000 for line in open(log)]

            def revision():
                return int(json.loads(get(clients[0], "/v3/kv/range", b'{"key":"aw=="}'))["header"]["revision"])

            first, before, began = revision(), etcd.cpu(), time.time()
            ms = sorted(sum(ThreadPoolExecutor(3).map(load, clients), []))
            took, puts = time.time() - began, revision() - first
            shown = times({"p50": ms[len(ms) // 2], "p99": ms[len(ms) * 99 // 100], "max": ms[-1]})
            print(f"etcd, {flight} in flight: {puts} at {puts / took:.0f}/s, {shown}, CPU {(etcd.cpu() - before) * 1e6 / puts:.0f} us")


def batch():
    benches(1, "-n 1000000 --pending --batch 1000 -c 24")
    benches(3, "-n 400000 --pending --batch 1000 -c 12")


def steady():
    for nodes in (1, 3):
        spread = "-n 30000 --batch 500 -c 3 --delay 3 --spread 6"
        benches(nodes, "-n 4000 --rate 500 --delay 1 --exact", f"{spread} --exact", spread)


def burst(tasks=20_000, delay=3):
    with Cluster() as cluster, ThreadPoolExecutor() as pool:
        cluster.found(1)
        fired = pool.submit(cluster.bench, f"-n {tasks} --batch 1000 -c 8 --delay {delay} --wait 200")
        time.sleep(delay - 0.2)
        before = cluster.cpu()
        fired.result()
        print(f"CPU {(cluster.cpu() - before) * 1e6 / tasks:.0f} us a fire, at most {cluster.memory_mb('VmHWM')} MB")
        cluster.probes()


def million():
    burst(1_000_000, 25)


def overload():
    """The node is at its limit with a tenth of these connections. The flood's clients give way, as if they were on another machine."""

    def created():
        return int(get(cluster.apis[0], "/metrics").split(b"\nxcron_creates_total ")[1].split()[0])

    def flood(options):
        os.nice(5)
        cluster.bench(f"--pending --spread 86400 {options}")

    with Cluster() as cluster:
        cluster.found(1)
        for seconds, options in ((8, None), (12, "-n 250000 -c 2000"), (70, "-n 3000000 --batch 1000 -c 240")):
            with ThreadPoolExecutor() as pool:
                before = created()
                fired = pool.submit(cluster.bench, f"-n {2_000 * seconds} --batch 1000 -c 4 --delay 4 --spread {seconds} --exact")
                # A task whose create waited in the flood would be due before it exists.
                until("the tasks are created", lambda: created() == before + 2_000 * seconds)
                if options:
                    pool.submit(flood, options).result()
                fired.result()
        print(f"at most {cluster.memory_mb('VmHWM')} MB")
        cluster.probes()


def slow():
    benches(1, "-n 100000 --pending -c 256")
    with Cluster() as cluster:
        shim = f"{cluster.directory}/slow.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-o", shim, "-"], input=SLOW_SYNC.encode(), check=True)
        cluster.found(1, LD_PRELOAD=shim)
        print("with 4 ms for a sync:")
        cluster.bench("-n 100000 --pending -c 256")


def kill():
    with Cluster() as cluster, ThreadPoolExecutor() as pool:
        cluster.found(3)
        for node in (0, 1, 2, 0, 1):
            fired = pool.submit(cluster.bench, "-n 4000 --rate 1000 --delay 2 --exact", [cluster.apis[node - 1]])
            time.sleep(2.8)
            cluster.kill(node)
            fired.result()
            cluster.start(node)
            cluster.settle()


def rate():
    arrived = []

    class Target(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            arrived.append(time.time())
            self.rfile.read(int(self.headers.get("content-length", 0)))
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")

    with Cluster() as cluster, http.server.ThreadingHTTPServer(("127.0.0.1", 0), Target) as target:
        threading.Thread(target=target.serve_forever, daemon=True).start()
        cluster.found(3)
        run(XCRON, "flow", "set", "paced", "--rate", "100/s", "--api", f"http://{cluster.apis[0]}")
        task = {"schedule": {"after": "3s"}, "flow": "paced", "callback": {"url": f"http://127.0.0.1:{target.server_port}/"}}
        for _ in range(20):
            get(cluster.apis[0], "/v1/tasks:batch", json.dumps([task] * 1_000).encode())
        until("callbacks arrive", lambda: arrived, 30)
        time.sleep(10)

        def show(what, since):
            time.sleep(12)
            ends = (since + tenth / 10 for tenth in range(int((time.time() - since) * 10)))
            counts = [bisect.bisect(arrived, end) - bisect.bisect(arrived, end - 10) for end in ends]
            print(f"{what}: {min(counts)} to {max(counts)} callbacks in any ten seconds")

        for node in range(3):
            cluster.kill(node)
            show(f"node {node} killed", time.time())
            since = time.time()
            cluster.start(node)
            cluster.settle()
            show(f"node {node} back", since)


def join():
    with Cluster() as cluster, ThreadPoolExecutor() as pool:
        cluster.found(3)
        cluster.bench("-n 1000000 --pending --batch 1000 -c 6")
        fired = pool.submit(cluster.bench, "-n 30000 --rate 500 --delay 2 --exact", list(cluster.apis))
        cluster.apis.append(free_address())
        cluster.peers.append(free_address())
        cluster.start(3)
        print(f"balanced after {cluster.settle():.0f} s")
        fired.result()


def rejoin():
    with Cluster() as cluster, ThreadPoolExecutor() as pool:
        cluster.found(3)
        cluster.kill(2)
        time.sleep(3)
        cluster.bench("-n 1000000 --pending --batch 1000 -c 6", cluster.apis[:2])
        fired = pool.submit(cluster.bench, "-n 30000 --rate 500 --delay 2 --exact", cluster.apis[:2])
        cluster.start(2)
        print(f"balanced after {cluster.settle():.0f} s")
        fired.result()


def idle():
    with Cluster() as cluster:
        cluster.found(3)
        print(cluster.idle(), f"; {cluster.memory_mb('VmRSS')} MB")
        cluster.bench("-n 30000 --pending -c 64")


def nine():
    benches(9, "-n 30000 --pending -c 64", "-n 5000 --rate 500 --delay 1 --exact")


def pending():
    tasks = int(os.environ.get("PENDING", 10_000_000))
    with Cluster() as cluster:
        cluster.found(1)
        usual = ["-n 100000 --pending -c 64", "-n 4000 --rate 500 --delay 1 --exact"]
        for options in usual + [f"-n {tasks // 5} --pending --batch 1000 -c 24 --spread 86400"] * 5:
            cluster.bench(options)
        print(f"the merges have ended after {until('the merges end', cluster.is_idle):.0f} s")
        print(cluster.idle(), f"; {cluster.memory_mb('VmRSS')} MB, at most {cluster.memory_mb('VmHWM')}")
        print(int(run("du", "-sB1", cluster.directory).split()[0]) // tasks, "bytes of disk a task")
        cluster.kill(0)
        cluster.start(0)
        print(f"ready {cluster.settle():.1f} s after kill -9")
        for options in reversed(usual):
            cluster.bench(options)
        cluster.probes()


def lists():
    with Cluster() as cluster:
        cluster.found(1)

        def create(count, url="http://127.0.0.1:9/", **fields):
            task = {"schedule": {"after": "1d"}, "callback": {"url": url}} | fields
            body, before = json.dumps([task] * 1_000).encode(), cluster.cpu()
            answers = ThreadPoolExecutor(8).map(lambda _: get(cluster.apis[0], "/v1/tasks:batch", body), range(count // 1_000))
            assert sum(answer.count(b'"status":201') for answer in answers) == count
            return f"{(cluster.cpu() - before) * 1e6 / count:.0f} us"

        rare = {"labels": {"team": "rare"}, "flow": "rare", "schedule": {"cron": "0 0 1 1 *"}}
        create(1_000, "http://127.0.0.1:10/", **rare)
        create(1_000, schedule={"after": "1s"}, retry="none")
        pause = {"action": "pause", "filter": {"label": "team=rare"}}
        bulk = lambda **more: json.loads(get(cluster.apis[0], "/v1/tasks:bulk", json.dumps(pause | more).encode()))
        bulk(confirm=bulk(dry_run=True)["confirm"])
        for _ in range(5):
            cluster.bench("-n 1000000 --pending --batch 1000 -c 24 --spread 86400")
            print(cluster.memory_mb("VmRSS"), "MB")
        # The store finishes its merges.
        time.sleep(10)
        soon = time.strftime("%FT%TZ", time.gmtime(time.time() + 30 * 3_600))
        filters = "order=id order=due label=team=rare flow=rare target=http://127.0.0.1:10 failed=true status=paused kind=periodic"
        # These read every group.
        without_match = "id_prefix=none label=team=none flow=none target=http://none namespace=none"
        for query in f"{without_match} {filters} status=pending id_prefix=01 due_after={soon} due_before={soon}".split():
            ms = []
            for _ in range(2):
                began, page = time.time(), json.loads(get(cluster.apis[0], f"/v1/tasks?{query}"))
                ms.append((time.time() - began) * 1_000)
            print(f"{query}: {len(page['tasks'])} tasks in {ms[0]:.0f} ms, again in {ms[1]:.0f} ms")
        more = {"labels": {"team": "billing", "kind": "order"}, "history": {"for": "30d", "max_fires": 100}}
        for _ in range(2):
            print(f"CPU of a create: {create(200_000)}; with two labels and a history {create(200_000, **more)}")
        cluster.probes()


CASES = {
    case.__name__: case
    for case in (one, three, batch, steady, burst, million, overload, slow, kill, rate, join, rejoin, idle, nine, pending, lists)
}

if __name__ == "__main__":
    if not sys.argv[1:] or any(case not in CASES for case in sys.argv[1:]):
        raise SystemExit(__doc__)
    sys.stdout.reconfigure(line_buffering=True)
    for case in sys.argv[1:]:
        print("==", case)
        CASES[case]()
