"""Real nodes, a recording server, and signed requests."""

import base64
import hmac
import inspect
import json
import os
import socket
import subprocess
import time
from contextlib import ExitStack, contextmanager

import httpx
from launcher import Process

SECRET = "whsec_" + base64.b64encode(b"a secret for the tests").decode()
TEST_ID = "7e577e577e577e57" + "0" * 16
# Only a test that fails waits this long.
PATIENCE = 60


def eventually(condition, patience=PATIENCE):
    deadline = time.monotonic() + patience
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.02)
    return result


@contextmanager
def reserved_address():
    """A port that refuses connections, and that the system gives to nobody else. A node can still listen on it."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{holder.getsockname()[1]}"


class Node:
    def __init__(self, folder, address, *options):
        folder.mkdir()
        self.url, self.log = f"http://{address}", folder / "log"
        self.command = [program(), "serve", "--data", folder / "data", "--listen", address, "--groups", "4", *options]
        self.start()

    def start(self):
        self.process = Process([*self.command, "--until-stdin-ends"], self.log, stdin=subprocess.PIPE)

    def kill(self):
        self.process.close()

    def responds(self, path):
        self.process.require_running()
        try:
            return httpx.get(self.url + path, trust_env=False, verify=False).is_success
        except httpx.TransportError:
            return False

    def wait_until_ready(self):
        self.process.wait_until(lambda: self.responds("/readyz"), PATIENCE)


def program():
    return os.environ.get("XCRON_BIN", "xcron")


@contextmanager
def cluster(folder, size):
    secret = folder / "secret"
    secret.touch(0o600)
    secret.write_text(os.urandom(32).hex())
    with ExitStack() as stack:
        peers = [stack.enter_context(reserved_address()) for _ in range(size)]
        nodes = []
        for number, peer in enumerate(peers):
            options = ["--peer-listen", peer, "--secret-file", secret, "--join", ",".join(peers)] if size > 1 else []
            nodes.append(Node(folder / f"node-{number}", stack.enter_context(reserved_address()), *options))
            stack.callback(nodes[-1].kill)
        if size > 1:
            eventually(lambda: all(node.responds("/healthz") for node in nodes))
            init = [program(), "cluster", "init", "--api", nodes[0].url]
            eventually(
                lambda: subprocess.run(init, capture_output=True).returncode == 0 or nodes[0].responds("/readyz")
            )
        for node in nodes:
            node.wait_until_ready()
        yield nodes


class Recorder:
    """A WSGI application that keeps the environment of each request. It responds 500 under /fail."""

    def __init__(self):
        self.requests = []

    def __call__(self, environ, start_response):
        environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        self.requests.append(environ)
        start_response("500 Failed" if environ["PATH_INFO"].startswith("/fail") else "200 OK", [])
        return [b"{}"]


def signed(body=b"{}", *, id="run1", generation=1, task="task", secret=SECRET, age=0, extra=None):
    """The headers and body of a callback."""
    timestamp = str(int(time.time()) - age)
    key = base64.b64decode(secret.removeprefix("whsec_"))
    digest = hmac.digest(key, f"{id}.{timestamp}.".encode() + body, "sha256")
    headers = {
        "Webhook-Id": id,
        "Webhook-Timestamp": timestamp,
        "Webhook-Signature": "v1," + base64.b64encode(digest).decode(),
        "Xcron-Namespace": "default",
        "Xcron-Task-Id": task,
        "Xcron-Due": "2027-01-01T00:00:00.000Z",
        "Xcron-Attempt": "1",
        "Xcron-Generation": str(generation),
    }
    return headers | (extra or {}), body


def batch_of(ids, timeout=None, age=0):
    """The headers and body of a batch, with one task for each run."""
    run = {"due": "2027-01-01T00:00:00Z", "attempt": 1, "generation": 1, "body": None}
    body = json.dumps([run | {"id": id, "task": id} for id in ids]).encode()
    return signed(body, age=age, extra={"xcron-batch": str(len(ids)), "xcron-timeout": timeout or ""})


def problem(status, code, retry="never", certainty="not_done", headers=None, detail=""):
    document = {"status": status, "code": code, "detail": detail, "retry": retry, "certainty": certainty}
    return httpx.Response(status, json=document, headers=headers)


class Blocking:
    """An `AsyncClient` behind the interface of `Client`, so that one test covers both."""

    def __init__(self, runner, client):
        self.runner, self.client = runner, client

    def __getattr__(self, name):
        async def collect(items):
            return [item async for item in items]

        def method(*args, **kwargs):
            result = getattr(self.client, name)(*args, **kwargs)
            return self.runner.run(collect(result) if inspect.isasyncgen(result) else result)

        return method

    def close(self):
        self.aclose()
