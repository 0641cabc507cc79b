"""A real node with a frozen clock, for tests. The pytest fixture `xcron_node` provides one."""

import inspect
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime, timedelta
from socketserver import ThreadingMixIn
from typing import Any, NotRequired, Self, TypedDict
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

import httpx

from ._async_timers import AsyncTimers
from ._client import Client
from ._drivers import tls_context
from ._errors import NoResponseError, XcronError
from ._exchange import encode, rejection
from ._timers import Timers

__all__ = ["ClockAttempt", "DevNode", "offline", "serve"]

DEFAULT_CLOCK = "2027-01-01T00:00:00Z"
_START_SECS = 60
_STOP_SECS = 10


class ClockAttempt(TypedDict):
    """An attempt that was made while the clock advanced."""

    event: str
    at: str
    namespace: str
    task: str
    fire_id: str
    due_at: str
    attempt: int
    status: NotRequired[int]
    """The response's HTTP status. Absent if there was no response."""


class DevNode:
    """Runs `xcron dev --clock` until it is closed. The binary is `program`, or XCRON_BIN, or `xcron` on the PATH.

    Without pytest, use it in a `with` block. Each node has its own secrets, so create the receiver in the test.
    """

    url: str
    client: Client

    def __init__(self, clock: str | datetime = DEFAULT_CLOCK, *, program: str | os.PathLike[str] | None = None) -> None:
        name = os.fspath(program or os.environ.get("XCRON_BIN") or "xcron")
        if not (path := shutil.which(name)):
            raise FileNotFoundError(f"{name} was not found: put xcron on the PATH, or set XCRON_BIN")
        start = clock if isinstance(clock, str) else clock.isoformat()
        self._program = path
        self._reserved: socket.socket | None = None
        with ExitStack() as stack:
            log = stack.enter_context(tempfile.TemporaryFile())
            command = [path, "dev", "--clock", start, "--port", "0", "--until-stdin-ends"]
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=_environment()
            )
            stack.callback(_stop, process)
            line = _first_line(process)
            if not (listening := re.match(r"xcron listens on (http://127\.0\.0\.1:\d+)", line)):
                _stop(process)
                log.seek(0)
                raise XcronError(f"{path} did not start: {line}{log.read().decode(errors='replace')[-4000:]}")
            self.url = listening[1]
            self._transport = httpx.HTTPTransport(verify=tls_context([self.url]))
            self.client = stack.enter_context(Client(self.url, token="", namespace="", transport=self._transport))
            self._stack = stack.pop_all()

    @property
    def now(self) -> datetime:
        """The node's time."""
        return datetime.fromisoformat(self.client.request("GET", "/v1/clock")["now"])

    def advance(
        self,
        by: str | timedelta | None = None,
        *,
        to: str | datetime | None = None,
        wait: str | timedelta | None = None,
    ) -> list[ClockAttempt]:
        """Advances the clock, sends every callback that falls due, and returns the attempts in order.

        The clock waits for each long job to report, for at most `wait` of real time. This call blocks: if the handlers
        need your event loop, use `asyncio.to_thread`.
        """
        if (by is None) == (to is None):
            raise TypeError("pass either `by` or `to`")
        fields = {name: value for name, value in {"by": by, "to": to, "wait": wait}.items() if value is not None}
        # No retry, which would advance the clock twice, and no timeout, since the request waits for the callbacks.
        request = httpx.Request("POST", f"{self.url}/v1/clock/advance", content=encode(fields))
        try:
            response = self._transport.handle_request(request)
            body = response.read()
        except httpx.RequestError as error:
            raise NoResponseError(f"the clock did not finish advancing: {error!r}") from error
        if not response.is_success:
            raise rejection(response.status_code, body, response.headers.get("retry-after", ""))
        events = [json.loads(line) for line in body.splitlines() if line]
        if not events or events[-1].get("event") != "done":
            raise NoResponseError(f"the clock did not finish advancing: {events[-1:]}")
        return [event for event in events if event.get("event") == "attempt"]

    def apply(self, file: str | os.PathLike[str], **variables: str) -> None:
        """Runs `xcron apply` on a file of tasks.

        Each `${NAME}` in the file comes from `variables`, or else from the environment.
        """
        command = [self._program, "apply", "--file", os.fspath(file), "--yes", "--api", self.url]
        result = subprocess.run(command, env=_environment() | variables, capture_output=True, timeout=_START_SECS)
        if result.returncode:
            raise XcronError(result.stderr.decode(errors="replace").strip())

    def serve(self, app: Callable[..., Any]) -> str:
        """Serves a WSGI or ASGI application until the node is closed, and returns its URL."""
        listener, self._reserved = self._reserved or _bind(), None
        return self._stack.enter_context(_serve_on(listener, app))

    def secret(self) -> str:
        """The signing secret for the URL that the next `serve` returns."""
        self._reserved = self._reserved or self._stack.enter_context(_bind())
        return " ".join(self.client.get_secrets(_url_of(self._reserved)))

    def close(self) -> None:
        """Stops the applications and the node, which removes its data."""
        self._stack.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@contextmanager
def offline(timers: Timers | AsyncTimers) -> Iterator[Callable[[str], Any]]:
    """Keeps timers in the database only, for a test without a node, or one that never commits.

    Yields `fire(key)`, which runs that timer's handler now, and returns whether there was a timer.
    For `AsyncTimers`, await its result.
    """
    blocking = timers._timers if isinstance(timers, AsyncTimers) else timers
    before, blocking._is_offline = blocking._is_offline, True
    try:
        yield timers._fire
    finally:
        blocking._is_offline = before


def _environment() -> dict[str, str]:
    """Returns the environment without the `XCRON_` variables, which may belong to a real cluster."""
    return {key: value for key, value in os.environ.items() if not key.startswith("XCRON_")}


def _first_line(process: subprocess.Popen[bytes]) -> str:
    """Returns the process's first line of output, or an empty string if it exits or hangs first."""
    lines: list[bytes] = []
    has_line = threading.Event()

    def read() -> None:
        assert process.stdout
        with process.stdout as output:
            lines.append(output.readline())
            has_line.set()
            # Discard the remaining output, so that the node never blocks on a full pipe.
            while output.read(1 << 16):
                pass

    threading.Thread(target=read, daemon=True).start()
    return lines[0].decode(errors="replace") if has_line.wait(_START_SECS) else ""


def _stop(process: subprocess.Popen[bytes]) -> None:
    assert process.stdin
    process.stdin.close()
    try:
        process.wait(_STOP_SECS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


@contextmanager
def serve(app: Callable[..., Any]) -> Iterator[str]:
    """Serves an application on a free loopback port, in a thread, and yields its URL. ASGI needs uvicorn."""
    with _serve_on(_bind(), app) as url:
        yield url


def _bind() -> socket.socket:
    # asyncio turns off Nagle's algorithm only if the socket names its protocol. It would cost 40 ms a callback.
    listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    listener.bind(("127.0.0.1", 0))
    return listener


def _url_of(listener: socket.socket) -> str:
    return f"http://127.0.0.1:{listener.getsockname()[1]}"


@contextmanager
def _serve_on(listener: socket.socket, app: Callable[..., Any]) -> Iterator[str]:
    is_asgi = inspect.iscoroutinefunction(app) or inspect.iscoroutinefunction(type(app).__call__)
    with listener, (_serve_asgi if is_asgi else _serve_wsgi)(listener, app):
        yield _url_of(listener)


class _WsgiServer(ThreadingMixIn, WSGIServer):
    daemon_threads = True
    # A large backlog, because runs that are due together all connect at once.
    request_queue_size = 1024


class _QuietHandler(WSGIRequestHandler):
    def log_message(self, format: str, *args: Any) -> None:
        pass


@contextmanager
def _serve_wsgi(listener: socket.socket, app: Callable[..., Any]) -> Iterator[None]:
    with _WsgiServer(listener.getsockname(), _QuietHandler, bind_and_activate=False) as server:
        server.socket.close()
        server.socket = listener
        server.server_name, server.server_port = listener.getsockname()
        server.setup_environ()
        server.set_app(app)
        server.server_activate()

        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def _serve_asgi(listener: socket.socket, app: Callable[..., Any]) -> Iterator[None]:
    import uvicorn

    server = uvicorn.Server(uvicorn.Config(app, log_config=None, timeout_graceful_shutdown=_STOP_SECS))
    thread = threading.Thread(target=server.run, args=([listener],), daemon=True)
    thread.start()
    try:
        deadline = time.monotonic() + _START_SECS
        while not server.started:
            if not thread.is_alive() or time.monotonic() > deadline:
                raise XcronError("the application did not start")
            time.sleep(0.01)
        yield
    finally:
        server.should_exit = True
        thread.join(2 * _STOP_SECS)
