"""The order load of the drill, and the receiver that counts its callbacks.

Every order has a timer that releases its stock. Every third order is paid in time, which deletes the timer.
"""

import base64
import hmac
import http.client
import json
import ssl
import threading
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from email.message import Message
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

from machines import PORT, require

ORDER_INTERVAL_SECS = 0.2
PAYMENT_SECS = 6
TIMEOUT_SECS = 20
API_KEY = "key-of-the-shop"


@dataclass
class Order:
    id: str
    task: dict[str, object]
    will_pay: bool
    # When xcron acknowledged the timer and its delete, by `time.time()`.
    placed_at: float | None = None
    paid_at: float | None = None
    # The `webhook-id` of every callback that the receiver has accepted.
    callbacks: list[str] = field(default_factory=list)


class Shop:
    """The operator's steps assign `hosts`, `token`, `secret`, `url` and `headers` while `trade` runs in its own thread."""

    def __init__(self, authority: str) -> None:
        self.tls = ssl.create_default_context(cadata=authority)
        self.hosts: list[str] = []
        self.token = self.secret = self.url = ""
        self.headers: dict[str, str] = {}
        self.orders: dict[str, Order] = {}
        self.report_urls: dict[str, str] = {}
        self.refused_callbacks = 0
        self.requests = 0
        self.closed = threading.Event()

    def listen(self, host: str, cleanup: ExitStack) -> None:
        """Starts a receiver, to which the timers of all further orders go."""
        shop = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                self.send_response_only(shop.receive(self.headers, body))
                self.send_header("content-length", "0")
                self.end_headers()

        class Server(ThreadingHTTPServer):
            # After an undo or a restore, the overdue timers arrive together.
            request_queue_size = 512

        server = cleanup.enter_context(Server((host, 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cleanup.callback(server.shutdown)
        self.url = f"http://{host}:{server.server_port}/"

    def receive(self, headers: Message, body: bytes) -> HTTPStatus:
        task, run = str(headers["xcron-task-id"]), str(headers["webhook-id"])
        if report_url := headers["xcron-report-url"]:
            self.report_urls[task] = report_url
            return HTTPStatus.ACCEPTED
        key = base64.b64decode(self.secret.removeprefix("whsec_"))
        digest = hmac.digest(
            key, f"{run}.{headers['webhook-timestamp']}.".encode() + body, "sha256"
        )
        is_signed = (
            f"v1,{base64.b64encode(digest).decode()}"
            in headers.get("webhook-signature", "").split()
        )
        if not is_signed or headers["x-api-key"] != (
            API_KEY if json.loads(body)["has_key"] else None
        ):
            self.refused_callbacks += 1
            return HTTPStatus.UNAUTHORIZED
        self.orders[task].callbacks.append(run)
        return HTTPStatus.OK

    def send(
        self, method: str, url: str, body: object, headers: dict[str, str]
    ) -> int | None:
        """Returns the status, or None if the request must be repeated."""
        parts = urlsplit(url)
        connection = http.client.HTTPSConnection(
            parts.netloc, timeout=10, context=self.tls
        )
        try:
            target = parts._replace(scheme="", netloc="").geturl()
            connection.request(
                method, target, json.dumps(body) if body else None, headers
            )
            status = connection.getresponse().status
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()
        return None if status >= HTTPStatus.TOO_MANY_REQUESTS else status

    def call(self, method: str, path: str, body: object = None) -> int | None:
        hosts = self.hosts
        self.requests += 1
        headers = {
            "authorization": f"Bearer {self.token}",
            "content-type": "application/json",
        }
        return self.send(
            method,
            f"https://{hosts[self.requests % len(hosts)]}:{PORT}{path}",
            body,
            headers,
        )

    def trade(self) -> None:
        """Places and pays orders until the shop closes. An order or a payment without a response is repeated."""
        order = self.new_order()
        while True:
            self.place(order)
            if self.closed.wait(ORDER_INTERVAL_SECS):
                return
            if order.placed_at:
                order = self.new_order()
                for old in self.orders.values():
                    if (
                        old.will_pay
                        and old.placed_at
                        and old.placed_at + PAYMENT_SECS < time.time()
                    ):
                        self.pay(old)

    def new_order(self) -> Order:
        number, headers = len(self.orders), self.headers
        callback = {
            "url": self.url,
            "sign_with": "shop",
            "headers": headers,
            "body": {"has_key": bool(headers)},
        }
        order = Order(
            f"order-{number}",
            {"schedule": {"after": f"{TIMEOUT_SECS}s"}, "callback": callback},
            number % 3 == 0,
        )
        self.orders[order.id] = order
        return order

    def place(self, order: Order) -> None:
        if status := self.call("POST", "/v1/tasks", order.task | {"id": order.id}):
            # A conflict means that the bulk delete came between a lost response and this repetition.
            require(
                status in (HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.CONFLICT),
                f"{order.id}: status {status}",
            )
            order.placed_at = time.time()

    def pay(self, order: Order) -> None:
        if status := self.call("DELETE", f"/v1/tasks/{order.id}?if_unsent=true"):
            # If the timer has won or is missing, the order stays unpaid, and counts as lost unless it is released.
            require(
                status in (HTTPStatus.OK, HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND),
                f"{order.id}: status {status}",
            )
            order.will_pay = False
            order.paid_at = time.time() if status == HTTPStatus.OK else None

    def placed(self) -> list[Order]:
        return [order for order in list(self.orders.values()) if order.placed_at]
