"""Starts the clusters of rehearse.py and integrations.py.

The program is $XCRON, or target/optimized/xcron (cargo build --profile optimized); $BENCH may name another one for the load. Settings such as XCRON_GROUPS reach the nodes.
"""

import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
XCRON = os.environ.pop("XCRON", f"{ROOT}/target/optimized/xcron")
BENCH = os.environ.get("BENCH", XCRON)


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


def times(ms):
    return f"p50 {ms['p50']:.2f} p99 {ms['p99']:.1f} max {ms['max']:.0f} ms"
