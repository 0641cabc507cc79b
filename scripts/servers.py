#!/usr/bin/env python3
"""Sends bursts to real web servers on their defaults, beside a second client. Part of scripts/full.sh.

Each server gets two bursts of 1,000 runs: as a new target, and as a known one. A retry would wait ten minutes, so a minute without
a delivery fails the check. The times are only printed.
"""

import argparse
import asyncio
import http.client
import json
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from threading import Event
from typing import Any

from benchmarks.node import CERTIFICATES, Server, one_shot, serving

RUNS = 1_000
PATIENCE_SECS = 60
FILES = {
    "app.py": """
def application(environ, start_response):
    environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
    start_response("200 OK", [("Content-Length", "2")])
    return [b"ok"]
""",
    "app.js": "require('http').createServer((q, r) => q.resume().on('end', () => r.end('ok'))).listen(PORT, '127.0.0.1');",
    "nginx.conf": """
daemon off; pid nginx.pid; events {}
http {
    access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    server { listen 127.0.0.1:PORT; return 200 ok; }
}
""",
}
SERVERS = {
    "gunicorn": "gunicorn --bind 127.0.0.1:PORT app",
    "gunicorn-tls": "gunicorn --bind 127.0.0.1:PORT --certfile node.pem --keyfile node.key app",
    "uwsgi": "uwsgi --plugin python3 --http-socket 127.0.0.1:PORT --wsgi-file app.py --die-on-term",
    "nginx": "nginx -p . -e stderr -c nginx.conf",
    "node": "node app.js",
}
TLS = ssl.create_default_context(cafile=CERTIFICATES / "ca.pem")


def visit(url: str) -> float:
    """The seconds that one request on a new connection takes."""
    began, (scheme, _, host, _) = time.monotonic(), url.split("/")
    secure = scheme == "https:"
    with closing(http.client.HTTPSConnection(host, timeout=30, context=TLS) if secure else http.client.HTTPConnection(host, timeout=30)) as client:
        client.request("GET", "/")
        client.getresponse().read()
    return time.monotonic() - began


def longest_wait(url: str, done: Event) -> float:
    longest = 0.0
    while not done.wait(0.01):
        longest = max(longest, visit(url))
    return longest


def spawn(stack: ExitStack, command: list[str], folder: Path | None = None) -> None:
    process = stack.enter_context(subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(process.terminate)


def start(stack: ExitStack, name: str) -> str:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = str(probe.getsockname()[1])
    shutil.copytree(CERTIFICATES, folder, dirs_exist_ok=True)
    for file, text in FILES.items():
        (folder / file).write_text(text.replace("PORT", port))
    spawn(stack, SERVERS[name].replace("PORT", port).split(), folder)
    url = f"{'https' if name.endswith('tls') else 'http'}://127.0.0.1:{port}/"
    for _ in range(PATIENCE_SECS * 10):
        with suppress(OSError):
            visit(url)
            return url
        time.sleep(0.1)
    raise SystemExit(f"{name} did not start")


def get(server: Server, path: str) -> Any:
    with urllib.request.urlopen(server.api + path) as response:
        return json.load(response)


def burst(server: Server, url: str, name: str) -> bool:
    query, due, done = f"?namespace={name}", time.time() + 4, Event()
    tasks = [one_shot(f"t{n}", due, url, retry={"initial_delay": "10m"}) for n in range(RUNS)]
    attempts = server.metric("attempts_total")
    asyncio.run(server.node.send("POST", iter([(f"/v1/tasks:batch{query}", tasks)])))
    with ThreadPoolExecutor() as pool:
        other = pool.submit(longest_wait, url, done)
        try:
            delivered, progress_at = 0, due
            while delivered < RUNS and time.time() < progress_at + PATIENCE_SECS:
                time.sleep(0.1)
                if (count := get(server, f"/v1/stats{query}")["total"]["delivered"]) > delivered:
                    delivered, progress_at = count, time.time()
        finally:
            done.set()
    took, attempts = time.time() - due, server.metric("attempts_total") - attempts
    limits = [flow.get("learned", {}).get("connect_limit") for flow in get(server, f"/v1/flows{query}&activity=true")["flows"]]
    print(f"{name}: {delivered} delivered in {attempts:.0f} attempts and {took:.1f} s; other client: {other.result() * 1e3:.0f} ms; limit:", *limits)
    return bool(delivered == RUNS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--busy", type=int, default=0, help="so many processes keep the machine busy")
    arguments, results = parser.parse_args(), []
    with ExitStack() as stack:
        server = stack.enter_context(serving(arguments.program, "--fire-ca-file", str(CERTIFICATES / "ca.pem")))
        for _ in range(arguments.busy):
            spawn(stack, [sys.executable, "-c", "import time\nwhile time.process_time() < 900: pass"])
        for name, command in SERVERS.items():
            if shutil.which(command.split()[0]):
                url = start(stack, name)
                results += [burst(server, url, f"{name}-{state}") for state in ("new", "known")]
            else:
                print(f"NOT RUN: {command.split()[0]} is not installed")
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
