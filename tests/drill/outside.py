"""The servers outside xcron at which a mishap is judged: a receiver, a Slack-like chat, a watchdog and DNS."""

import json
import random
import socket
import socketserver
import ssl
import struct
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass(frozen=True)
class Reply:
    status: int
    body: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    delay_secs: float = 0


DONE = Reply(200, '{"ok":true}')


class Listener(ThreadingHTTPServer):
    # A sale sends hundreds of requests at once.
    request_queue_size = 512


# These are below the kernel's ephemeral ports, so no connection takes one while its server is down.
UNASSIGNED_PORTS = random.sample(range(30_000, 32_768), 2_000)


def unassigned_port() -> int:
    while True:
        port = UNASSIGNED_PORTS.pop()
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


class Server:
    """Responds to every request with `reply`, and can be taken down and brought back on one port."""

    def __init__(self, reply: Reply, cleanup: ExitStack) -> None:
        self.reply = reply
        # Returns another reply for some requests, by their body.
        self.exception: Callable[[str], Reply | None] = lambda _: None
        self.address = "127.0.0.1"
        self.name: str | None = None
        self.port = unassigned_port()
        self.tls: ssl.SSLContext | None = None
        self.listener: Listener | None = None
        self.start()
        cleanup.callback(self.stop)

    @property
    def origin(self) -> str:
        return f"{'https' if self.tls else 'http'}://{self.name or self.address}:{self.port}"

    def record(self, reply: Reply, headers: Message, body: str) -> None:
        raise NotImplementedError

    def start(self) -> None:
        server = self

        class Handler(BaseHTTPRequestHandler):
            def respond(self) -> None:
                body = self.rfile.read(
                    int(self.headers.get("content-length", 0))
                ).decode()
                reply = server.exception(body) or server.reply
                server.record(reply, self.headers, body)
                time.sleep(reply.delay_secs)

                # xcron has closed the connection if the reply is too slow.
                with suppress(OSError):
                    self.send_response(reply.status)
                    for name, value in {
                        "content-length": str(len(reply.body)),
                        **reply.headers,
                    }.items():
                        self.send_header(name, value)
                    self.end_headers()
                    self.wfile.write(reply.body.encode())

            do_GET = do_POST = respond

            def log_message(self, *_: object) -> None:
                pass

        self.listener = Listener((self.address, self.port), Handler)
        self.port = self.listener.server_port
        if self.tls:
            self.listener.socket = self.tls.wrap_socket(
                self.listener.socket, server_side=True
            )
        threading.Thread(target=self.listener.serve_forever, daemon=True).start()

    def stop(self) -> None:
        if self.listener:
            self.listener.shutdown()
            self.listener.server_close()
            self.listener = None


class Receiver(Server):
    def __init__(self, cleanup: ExitStack) -> None:
        # For the body of each piece of work that is done, the ids of the runs that have done it.
        self.done: dict[str, set[str]] = defaultdict(set)
        self.last_request: tuple[Message, str] = (Message(), "")
        super().__init__(DONE, cleanup)

    def record(self, reply: Reply, headers: Message, body: str) -> None:
        self.last_request = (headers, body)
        if reply.body == DONE.body and reply.status == DONE.status:
            self.done[body].add(headers["webhook-id"])

    def repair(self) -> None:
        self.reply = DONE
        if not self.listener:
            self.start()


class Chat(Server):
    WORKING = Reply(200, "ok")

    def __init__(self, cleanup: ExitStack) -> None:
        self.messages: list[str] = []
        super().__init__(self.WORKING, cleanup)

    def record(self, reply: Reply, headers: Message, body: str) -> None:
        if reply == self.WORKING:
            self.messages.append(json.loads(body)["text"])


class Watchdog(Server):
    def __init__(self, cleanup: ExitStack) -> None:
        self.last_call: float | None = None
        super().__init__(Reply(200), cleanup)

    def record(self, reply: Reply, headers: Message, body: str) -> None:
        self.last_call = time.monotonic()

    def is_silent(self) -> bool:
        """Whether the calls have begun, and two in a row are missing."""
        return self.last_call is not None and time.monotonic() > self.last_call + 130


class NameServer:
    """Resolves every name to `address`, or to nothing. Needs root, for port 53."""

    def __init__(self, host: str, cleanup: ExitStack) -> None:
        self.address: str | None = "127.0.0.1"
        respond = self.respond

        class Handler(socketserver.DatagramRequestHandler):
            def handle(self) -> None:
                self.wfile.write(respond(self.rfile.read()))

        server = cleanup.enter_context(socketserver.UDPServer((host, 53), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cleanup.callback(server.shutdown)

    def respond(self, query: bytes) -> bytes:
        """See RFC 1035, section 4.1. An answer is valid for a second."""
        found, no_such_name, type_a = 0x8180, 0x8183, b"\0\1\0\1"
        question = query[12 : query.index(0, 12) + 5]
        answer = b""
        if self.address and question.endswith(type_a):
            answer = (
                b"\xc0\x0c"
                + type_a
                + struct.pack("!IH", 1, 4)
                + socket.inet_aton(self.address)
            )
        header = struct.pack(
            "!5H", found if self.address else no_such_name, 1, bool(answer), 0, 0
        )
        return query[:2] + header + question + answer
