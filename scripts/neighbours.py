#!/usr/bin/env python3
"""Measures what one client or target costs the others, on one node. Runs from any directory, as root on Linux.

Usage: scripts/neighbours.py [CASE...]      (default: all)

  hostile   2,000 fires a second at a healthy target, alone and beside targets that hang, are slow, refuse, reset, fail, redirect, never
            end their answer, or whose names are not resolved or change their address
  tenants   ten tasks of one namespace, due in the same second as a million of another one
  slow      requests of one client beside 5,000 connections that send a byte a second
  flood     callbacks during batches of 5,000 creates on 200 connections
  viewers   2,000 fires a second, alone and while 200 people have the overview open; twice

Each case starts a node of its own in a network without a way out, so that nothing leaves this machine. The program is $XCRON, or
target/optimized/xcron. Prints figures and no verdict: compare them with those in doc/performance.md.
"""

import asyncio
import json
import os
import resource
import socket
import struct
import subprocess
import sys
import tempfile
import time

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
XCRON = os.path.abspath(os.environ.get("XCRON", f"{ROOT}/target/optimized/xcron"))
API = 8000
HEALTHY_FIRES, HEALTHY_SECONDS = 60_000, 30
HOSTILE_TASKS = 30  # for each hostile target, every second
SLOW_CONNECTIONS = 5_000
VIEWERS = 200
FLOOD_CONNECTIONS, FLOOD_ITEMS, FLOOD_SECONDS = 200, 5_000, 20


class Node:
    """A node with a new data directory. Ends with the block."""

    def __enter__(self):
        self.directory = tempfile.TemporaryDirectory(prefix="xcron-neighbours-")
        self.log = open(f"{self.directory.name}/log", "w")
        command = [XCRON, "serve", "--data", f"{self.directory.name}/data", "--listen", f"127.0.0.1:{API}"]
        self.process = subprocess.Popen(command, stdout=self.log, stderr=self.log)
        for _ in range(100):
            try:
                with socket.create_connection(("127.0.0.1", API), 1) as ready:
                    ready.sendall(b"GET /readyz HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n")
                    if b" 200 " in ready.recv(100):
                        return self
            except OSError:
                pass
            time.sleep(0.1)
        raise SystemExit(f"the node is not ready: {open(self.log.name).read()}")

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(30)
        self.log.close()
        self.directory.cleanup()


async def call(method, path, body=b""):
    """One request on a connection of its own. Returns the status and the body."""
    reader, writer = await asyncio.open_connection("127.0.0.1", API, limit=1 << 24)
    head = f"{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\naccept: text/html,*/*\r\ncontent-type: application/json\r\n"
    writer.write(f"{head}content-length: {len(body)}\r\nconnection: close\r\n\r\n".encode() + body)
    answer = await reader.read()
    writer.close()
    head, _, body = answer.partition(b"\r\n\r\n")
    return int(head.split(b" ", 2)[1]) if head else 0, body


async def create(tasks, namespace="default"):
    status, answer = await call("POST", f"/v1/tasks:batch?namespace={namespace}", json.dumps(tasks).encode())
    assert status == 200 and b'"status":201' in answer, answer[:500]


async def bench(*arguments):
    """The lateness in ms of the tasks of `xcron bench`."""
    command = [XCRON, "bench", "--json", "--no-probes", "--api", f"http://127.0.0.1:{API}", *map(str, arguments)]
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL)
    output, _ = await process.communicate()
    callbacks = json.loads(output)["callbacks"]
    counts = {name: callbacks[name] for name in ("called", "missing", "early", "repeated")}
    return f"{counts} lateness ms {({name: round(ms) for name, ms in callbacks['lateness_ms'].items()})}"


# The hostile targets.


async def read_request(reader):
    await reader.readuntil(b"\r\n\r\n")


async def hang(reader, writer):
    await asyncio.sleep(3_600)


async def slow(reader, writer):
    await read_request(reader)
    await asyncio.sleep(3)
    writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


async def fail(reader, writer):
    await read_request(reader)
    writer.write(b"HTTP/1.1 503 Busy\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")


async def reset(reader, writer):
    await read_request(reader)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


async def redirect(reader, writer):
    await read_request(reader)
    writer.write(b"HTTP/1.1 307 Go\r\nlocation: /again\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")


async def endless(reader, writer):
    await read_request(reader)
    writer.write(b"HTTP/1.1 500 Error\r\ncontent-length: 99999999999\r\n\r\n")
    while True:
        writer.write(b"x" * 1_000)
        await writer.drain()
        await asyncio.sleep(0.1)


async def serve(behaviour):
    async def connected(reader, writer):
        try:
            await behaviour(reader, writer)
        except (OSError, EOFError, asyncio.CancelledError):
            pass
        finally:
            writer.close()

    server = await asyncio.start_server(connected, "127.0.0.1", 0, backlog=1_000)
    return server, server.sockets[0].getsockname()[1]


class Names(asyncio.DatagramProtocol):
    """A name server: `dead` names get no answer, others a new address each time."""

    def connection_made(self, transport):
        self.transport, self.asked = transport, 0

    def datagram_received(self, query, client):
        if b"dead" in query:
            return
        self.asked += 1
        end = query.index(b"\0", 12) + 5
        is_v4 = query[end - 4 : end - 2] == b"\0\1"
        address = bytes([127, 0, 0, 1] if self.asked % 2 else [169, 254, 169, 254])
        answer = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + address if is_v4 else b""
        self.transport.sendto(query[:2] + b"\x81\x80\0\1" + bytes([0, is_v4]) + b"\0\0\0\0" + query[12:end] + answer, client)


async def hostile_tasks(ports):
    """New tasks for each hostile target every second, until cancelled."""
    urls = [f"http://127.0.0.1:{port}/" for port in ports] + ["http://127.0.0.1:9/", "http://a.dead.test/", "http://b.other.test:9/"]
    number = 0
    while True:
        for url in urls:
            number += 1
            callback = {"url": url.replace("a.dead", f"a{number}.dead")}
            await create([{"schedule": {"after": "1s"}, "callback": callback}] * HOSTILE_TASKS)
        await asyncio.sleep(1)


async def hostile():
    together = ("-n", HEALTHY_FIRES, "--batch", 500, "-c", 2, "--delay", 6, "--spread", HEALTHY_SECONDS, "--wait", 30)
    loop = asyncio.get_running_loop()
    await loop.create_datagram_endpoint(Names, local_addr=("127.0.0.1", 53))
    servers = [await serve(behaviour) for behaviour in (hang, slow, fail, reset, redirect, endless)]
    for name, healthy in (("evenly", (*together, "--exact")), ("at whole seconds", together)):
        with Node():
            print(f"hostile: {name}, alone      ", await bench(*healthy), flush=True)
        with Node():
            load = asyncio.create_task(hostile_tasks([port for _, port in servers]))
            print(f"hostile: {name}, beside them", await bench(*healthy), flush=True)
            assert not load.done(), load.exception()
            load.cancel()


async def tenants():
    late = []

    async def ten(reader, writer):
        await read_request(reader)
        late.append(round((time.time() - due) * 1_000))
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")

    _, port = await serve(ten)
    with Node():
        began = time.time()
        million = asyncio.create_task(bench("-n", 1_000_000, "--batch", 1_000, "-c", 16, "--delay", 60, "--wait", 240))
        # The second of the million, or the next one: they are being delivered.
        due = int(began + 60) + 1
        at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(due))
        await create([{"schedule": {"at": at}, "callback": {"url": f"http://127.0.0.1:{port}/"}}] * 10, "small")
        print("tenants: the million", await million, flush=True)
        print("tenants: the ten     lateness ms", sorted(late), flush=True)


async def latencies(count):
    took = []
    for _ in range(count):
        began = time.perf_counter()
        await create([{"schedule": {"after": "30d"}, "callback": {"url": "http://127.0.0.1:9/"}}])
        took.append((time.perf_counter() - began) * 1_000)
        await asyncio.sleep(0.02)
    took.sort()
    return f"p50 {took[count // 2]:.1f} p99 {took[count * 99 // 100]:.1f} max {took[-1]:.1f}"


async def drip(closed):
    reader, writer = await asyncio.open_connection("127.0.0.1", API)
    try:
        writer.write(b"POST /v1/tasks HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: 9999\r\n\r\n{")
        while not reader.at_eof():
            await asyncio.sleep(1)
            writer.write(b" ")
            await writer.drain()
    except OSError:
        pass
    closed.append(1)


async def slow_connections():
    with Node():
        print("slow: creates alone  ms", await latencies(500), flush=True)
        closed = []
        drips = [asyncio.create_task(drip(closed)) for _ in range(SLOW_CONNECTIONS)]
        await asyncio.sleep(5)
        print(f"slow: beside {SLOW_CONNECTIONS} ms", await latencies(500), f"; {len(closed)} of them were closed", flush=True)
        for task in drips:
            task.cancel()


async def flood():
    body = json.dumps([{"schedule": {"after": "30d"}, "callback": {"url": "http://127.0.0.1:9/"}}] * FLOOD_ITEMS).encode()
    created = 0

    async def client(until):
        nonlocal created
        while time.time() < until:
            _, answer = await call("POST", "/v1/tasks:batch", body)
            created += answer.count(b'"status":201')

    spread = ("-n", 10_000, "--delay", 8, "--spread", FLOOD_SECONDS, "--wait", 60)
    with Node():
        print("flood: alone      ", await bench(*spread), flush=True)
        callbacks = asyncio.create_task(bench(*spread))
        await asyncio.sleep(5)
        until = time.time() + FLOOD_SECONDS
        await asyncio.gather(*(client(until) for _ in range(FLOOD_CONNECTIONS)))
        print("flood: beside it  ", await callbacks, f"; {created} created meanwhile", flush=True)


async def viewer(number, took):
    """The requests of the overview's script: one event stream, the page every 10 s, the forecast every minute."""
    await asyncio.sleep(10 * number / VIEWERS)
    reader, writer = await asyncio.open_connection("127.0.0.1", API)
    writer.write(b"GET /v1/events?type=tick&type=activity HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")
    for second in range(600):
        await reader.readuntil(b"event: activity")
        if second % 10 == 0:
            began = time.perf_counter()
            assert (await call("GET", "/"))[0] == 200
            took.append((time.perf_counter() - began) * 1_000)
        if second % 60 == 0:
            assert (await call("GET", "/forecast"))[0] == 200


async def viewers():
    for count in (0, VIEWERS) * 2:
        with Node() as node:
            took = []
            watching = [asyncio.create_task(viewer(number, took)) for number in range(count)]
            fired = await bench("-n", HEALTHY_FIRES, "--delay", 12, "--spread", HEALTHY_SECONDS, "--wait", 30)
            with open(f"/proc/{node.process.pid}/stat") as stat:
                cpu = sum(map(int, stat.read().split()[13:15])) / os.sysconf("SC_CLK_TCK")
            pages = f"; {len(took)} pages, p50 {sorted(took)[len(took) // 2]:.0f} ms" if took else ""
            print(f"viewers: {count:3} {fired}; CPU of the node {cpu:.1f} s{pages}", flush=True)
            for task in watching:
                assert not task.done(), task.exception()
                task.cancel()


CASES = {"hostile": hostile, "tenants": tenants, "slow": slow_connections, "flood": flood, "viewers": viewers}


def main():
    cases = sys.argv[1:] or list(CASES)
    if any(case not in CASES for case in cases):
        raise SystemExit(__doc__)
    if "XCRON_NEIGHBOURS_INSIDE" not in os.environ:
        os.environ["XCRON_NEIGHBOURS_INSIDE"] = "1"
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, os.path.abspath(__file__), *cases])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.NamedTemporaryFile("w") as servers:
        servers.write("nameserver 127.0.0.1\n")
        servers.flush()
        subprocess.run(["mount", "--bind", servers.name, os.path.realpath("/etc/resolv.conf")], check=True)
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        for case in cases:
            asyncio.run(CASES[case]())


if __name__ == "__main__":
    main()
