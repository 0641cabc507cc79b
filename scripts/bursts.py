#!/usr/bin/env python3
"""Measures bursts, punctuality and steady orders on one node. Prints figures, and exits with 1 if a run is lost, early or sent after its delete.

With --before, the two programs take turns, and the medians are compared. PROGRAM always generates the load.

  burst      20,000 runs that are due at one instant
  known      the second of two such bursts to one target
  million    a million of them
  batched    the same with callback.batch, which --before sends one by one
  seconds    500 runs on each whole second
  creates    single creates, 64 in flight
  crash      kill -9 in the middle of a burst of 200,000: how many runs are repeated
  far        the first callback to an idle HTTPS receiver that is 40 ms away
  flows      flows far below their limits, beside one without
  orders     2,000 orders a second, of which nine in ten are deleted, for --minutes
"""

import argparse
import asyncio
import json
import os
import socket
import ssl
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from runs import Node, read_message, start_receiver, until

CERTIFICATES = Path(__file__).parent.parent / "tests/certificates"
ONE_WAY_SECS = 0.04
MILLION = "-n 1000000 --batch 1000 -c 8 --delay 22 --wait 200"
BENCHES = {
    "burst": "-n 20000 --batch 1000 -c 8 --delay 3",
    "known": "-n 20000 --batch 1000 -c 8 --delay 3",
    "million": MILLION,
    "batched": f"{MILLION} --callback-batch 1000",
    "seconds": "-n 5000 --batch 500 -c 3 --delay 2 --spread 10",
    "creates": "-n 100000 --pending -c 64",
}
Figures = dict[str, float]


class Server:
    """A node that can be killed, and started again on its data."""

    def __init__(self, program: str, data: str, flags: tuple[str, ...]) -> None:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port: int = probe.getsockname()[1]
        self.api, self.data = f"http://127.0.0.1:{self.port}", data
        self.command = [program, "serve", "--data", data, "--listen", f"127.0.0.1:{self.port}", *flags]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.node = Node(self.port, self.process.pid)
        for _ in range(600):
            with suppress(OSError), urllib.request.urlopen(f"{self.api}/readyz"):
                return
            time.sleep(0.05)
        self.kill()
        raise SystemExit("the node did not start")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"{self.api}/metrics") as page:
            return float(page.read().split(f"\nxcron_{name} ".encode())[1].split()[0])

    def bench(self, program: str, options: str) -> "subprocess.Popen[bytes]":
        command = [program, "bench", "--json", "--api", self.api, "--probe-dir", self.data, *options.split()]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def disk_mb(self) -> int:
        du = subprocess.run(["du", "-sm", self.data], capture_output=True, check=False)
        return int(du.stdout.split()[0])


@contextmanager
def serving(program: str, *flags: str) -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as data:
        server = Server(program, data, flags)
        try:
            yield server
        finally:
            server.kill()


def report_of(bench: "subprocess.Popen[bytes]") -> Any:
    report = json.loads(bench.communicate()[0])
    if bench.returncode != 0:
        raise SystemExit(f"runs were lost or early: {report['callbacks']}")
    return report


def benched(program: str, load: str, case: str) -> Figures:
    with serving(program) as server:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            options = f"{BENCHES[case]} --sink 127.0.0.1:{probe.getsockname()[1]}"
        if case == "known":
            report_of(server.bench(load, f"{options} --no-probes"))
        warm_up_secs = server.node.cpu_secs() if case == "known" else 0
        report = report_of(server.bench(load, options))
        figures = {"sink probe/s": report["probes"]["mean"]["sink_posts_per_s"], "peak MB": server.node.memory_mb("VmHWM")}
        figures["CPU us a task"] = (server.node.cpu_secs() - warm_up_secs) * 1e6 / report["tasks"]
    if not (runs := report["callbacks"]):
        return figures | {"creates/s": report["creates"]["per_s"], "p99 ms": report["creates"]["latency_ms"]["p99"]}
    late = runs["lateness_ms"]
    return figures | {"runs/s": runs["drained_per_s"], "p50 ms": late["p50"], "p99 ms": late["p99"], "repeats": runs["repeated"]}


def crash(program: str, load: str) -> Figures:
    with serving(program) as server:
        bench = server.bench(load, "-n 200000 --batch 1000 -c 8 --delay 5 --wait 60 --no-probes")
        while server.metric("attempts_total") < 100_000 and bench.poll() is None:
            time.sleep(0.05)
        server.kill()
        server.start()
        return {"repeats": report_of(bench)["callbacks"]["repeated"]}


def one_shot(name: str, at: float, url: str, **fields: Any) -> dict[str, Any]:
    instant = datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")
    return {"id": name, "schedule": {"at": instant}, "callback": {"url": url}, **fields}


def lateness_ms(headers: dict[str, str]) -> float:
    late = (time.time() - datetime.fromisoformat(headers["xcron-due"]).timestamp()) * 1_000
    if late < 0:
        raise SystemExit(f"{headers['xcron-task-id']} came early")
    return late


async def delay_line(port: int) -> int:
    """Passes connections on to this port as a distant network would: TCP's handshake takes a round trip, and each byte one way."""

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, not_before: float) -> None:
        loop = asyncio.get_running_loop()
        with suppress(ConnectionError, asyncio.CancelledError):
            while data := await reader.read(65_536):
                # What is on its way does not hold back what follows it.
                await asyncio.sleep(not_before - time.monotonic())
                loop.call_later(ONE_WAY_SECS, writer.write, data)
        loop.call_later(ONE_WAY_SECS, writer.close)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        established = time.monotonic() + 2 * ONE_WAY_SECS
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        with suppress(asyncio.CancelledError):
            await asyncio.gather(carry(reader, far_writer, established), carry(far_reader, writer, 0))

    return int((await asyncio.start_server(serve, "127.0.0.1", 0)).sockets[0].getsockname()[1])


async def far(program: str) -> Figures:
    late: list[float] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.IncompleteReadError, asyncio.CancelledError, OSError):
            while True:
                late.append(lateness_ms((await read_message(reader))[1]))
                writer.write(b"HTTP/1.1 204 X\r\n\r\n")
        writer.close()

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(CERTIFICATES / "node.pem", CERTIFICATES / "node.key")
    receiver = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls)
    url = f"https://localhost:{await delay_line(receiver.sockets[0].getsockname()[1])}/"
    # Release 0.1.0 has no setting for it.
    os.environ["SSL_CERT_FILE"] = str(CERTIFICATES / "ca.pem")
    with serving(program) as server:
        tasks = [one_shot(f"far-{n}", time.time() + 3 + 3 * n, url) for n in range(5)]
        await server.node.send("POST", iter([("/v1/tasks:batch", tasks)]))
        await until("every callback has arrived", lambda: len(late) == len(tasks))
    return {"first ms": late[0], "p50 ms": statistics.median(late), "max ms": max(late)}


async def flows(program: str) -> Figures:
    late: dict[str, list[float]] = {"free": [], "rate": [], "concurrency": []}
    url = await start_receiver(200, lambda headers, _: late[headers["xcron-task-id"].split("-")[0]].append(lateness_ms(headers)))
    with serving(program) as server:
        await server.node.send("PUT", iter([("/v1/flows/rate", {"rate": "20/s"}), ("/v1/flows/concurrency", {"concurrency": 5})]))
        first = time.time() + 3
        tasks = [one_shot(f"{flow}-{n}", first + n * 0.41 + place * 0.13, url, flow=flow) for place, flow in enumerate(late) for n in range(24)]
        await server.node.send("POST", iter([("/v1/tasks:batch", tasks)]))
        await until("every callback has arrived", lambda: sum(map(len, late.values())) == len(tasks))
    return {f"{flow} {name} ms": of(own) for flow, own in late.items() for name, of in (("p50", statistics.median_low), ("max", max))}


async def orders(program: str, minutes: int) -> Figures:
    """An order is due after 20 s, paid after 10 s, and forgotten 20 s after its end. Twenty are created and deleted at a time."""
    late: list[float] = []
    unpaid: set[str] = set()
    wrong: list[str] = []

    def released(headers: dict[str, str], _: bytes) -> None:
        late.append(lateness_ms(headers))
        if headers["xcron-task-id"] not in unpaid:
            wrong.append(headers["xcron-task-id"])
        unpaid.discard(headers["xcron-task-id"])

    async def write(items: list[dict[str, Any]]) -> None:
        [response] = await server.node.send("POST", iter([("/v1/tasks:batch", items)]))
        wrong.extend(str(result) for result in response["results"] if "problem" in result or result.get("fired", "no") != "no")

    url, paying = await start_receiver(200, released), deque[list[str]]()
    with serving(program, "--retention-secs", "20") as server:
        began, cpu, writes = time.monotonic(), 0.0, deque[asyncio.Task[None]]()
        for tick in range(minutes * 6_000):
            await asyncio.sleep(began + tick / 100 - time.monotonic())
            names = [f"order-{tick}-{n}" for n in range(20)]
            unpaid.update(names[:2])
            paying.append(names[2:])
            items: list[dict[str, Any]] = [{"id": name, "schedule": {"after": "20s"}, "callback": {"url": url, "body": {"order": name}}} for name in names]
            items += [{"delete": name} for name in (paying.popleft() if len(paying) > 1_000 else [])]
            writes.append(asyncio.create_task(write(items)))
            while writes and (writes[0].done() or len(writes) > 500):
                await writes.popleft()
            if tick % 6_000 == 5_999:
                used, cpu, p99 = server.node.cpu_secs() - cpu, server.node.cpu_secs(), statistics.quantiles(late, n=100)[98]
                sizes = f"disk {await asyncio.to_thread(server.disk_mb)} MB, memory {server.node.memory_mb()} MB"
                print(f"minute {tick // 6_000 + 1}: {used / 60:.1%} of a core, {sizes}, lateness {statistics.median(late):.1f} / {p99:.1f} ms", flush=True)
                late.clear()
        deletes = [{"delete": name} for names in paying for name in names]
        await asyncio.gather(*writes, *(write(deletes[at::20]) for at in range(20)))
        await until("every unpaid order is released", lambda: not unpaid)
    if wrong:
        raise SystemExit(f"{len(wrong)} were refused, repeated or sent after their delete, such as {wrong[0]}")
    return {"orders": minutes * 120_000}


def measure(program: str, arguments: argparse.Namespace) -> Figures:
    if arguments.case in BENCHES:
        lacks_batches = arguments.case == "batched" and program == arguments.before
        return benched(program, arguments.program, "million" if lacks_batches else arguments.case)
    if arguments.case == "crash":
        return crash(program, arguments.program)
    if arguments.case == "orders":
        return asyncio.run(orders(program, arguments.minutes))
    return asyncio.run(far(program) if arguments.case == "far" else flows(program))


def shown(figures: Figures) -> str:
    return ", ".join(f"{name} {value:,.{0 if value >= 100 else 2}f}" for name, value in figures.items())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("case", choices=[*BENCHES, "crash", "far", "flows", "orders"])
    parser.add_argument("--before", help="the program of an earlier release")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--minutes", type=int, default=15)
    arguments = parser.parse_args()
    programs = [arguments.program] + [arguments.before] * (arguments.before is not None)
    rounds: list[list[Figures]] = [[] for _ in programs]
    for _ in range(arguments.rounds):
        for program, own in zip(programs, rounds, strict=True):
            own.append(measure(program, arguments))
            print(f"{program}: {shown(own[-1])}", flush=True)
    medians = [{name: statistics.median(figures[name] for figures in own) for name in own[0]} for own in rounds]
    for program, median in zip(programs, medians, strict=True):
        print(f"median of {program}: {shown(median)}")
    if len(medians) == 2:
        print("ratio:", shown({name: medians[0][name] / before for name, before in medians[1].items() if before}))


if __name__ == "__main__":
    main()
