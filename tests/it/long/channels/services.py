"""Local stand-ins for the chat services and PagerDuty, a proxy, and real SMTP servers.

The services check requests as their documentation says: format, signature, size and rate.
Prints the ports as one line of JSON, and ends with its input. `GET /received` lists the accepted messages.
With a folder of certificates as its argument, it also starts the SMTP servers, which need aiosmtpd.
"""

import asyncio
import base64
import email
import email.policy
import hmac
import json
import select
import socket
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

KEY = "hush-the-key"
SECRET = "hush-the-secret"
ROUTING_KEY = "hush-the-routing-key-of-32-chars"

Reply = tuple[int, str]
received: list[dict[str, Any]] = []
accepted: dict[str, int] = {}
open_alerts: set[str] = set()


def is_too_fast(service: str, burst: int) -> bool:
    """Each service accepts one burst of messages. Time does not renew it, so that a slow sender reaches the limit too."""
    accepted[service] = accepted.get(service, 0) + 1
    return accepted[service] > burst


def signature(key: str, message: str) -> str:
    return base64.b64encode(hmac.digest(key.encode(), message.encode(), "sha256")).decode()


def errcode(code: int, message: str) -> Reply:
    return 200, json.dumps({"errcode": code, "errmsg": message})


def slack(key: str, _query: dict[str, str], body: dict[str, Any], _size: int) -> Reply | str:
    if key != KEY:
        return 404, "no_service"
    if not 0 < len(body.get("text", "")) <= 4000:
        return 400, "invalid_payload"
    if is_too_fast("slack", 1):
        return 429, "rate_limited"
    return str(body["text"])


def dingtalk(_key: str, query: dict[str, str], body: dict[str, Any], size: int) -> Reply | str:
    timestamp = query.get("timestamp", "0")
    if query.get("access_token") != KEY:
        return errcode(400101, "access_token does not exist")
    if abs(int(timestamp) / 1000 - time.time()) > 3600:
        return errcode(310000, "invalid timestamp")
    if query.get("sign") != signature(SECRET, f"{timestamp}\n{SECRET}"):
        return errcode(310000, "sign not match")
    if size > 20000:
        return errcode(460101, "message too long, exceed 20000 bytes")
    if is_too_fast("dingtalk", 20):
        return errcode(410100, "send too fast")
    return str(body[body["msgtype"]]["content"])


def feishu(key: str, _query: dict[str, str], body: dict[str, Any], size: int) -> Reply | str:
    timestamp = body.get("timestamp", "0")
    if key != KEY:
        return 200, '{"code":19001,"msg":"param invalid: incoming webhook access token invalid"}'
    if size > 20000 or not isinstance(timestamp, str):
        return 400, '{"code":9499,"msg":"Bad Request"}'
    if abs(int(timestamp) - time.time()) > 3600 or body.get("sign") != signature(f"{timestamp}\n{SECRET}", ""):
        return 200, '{"code":19021,"msg":"sign match fail or timestamp is not within one hour from current time"}'
    if is_too_fast("feishu", 5):
        return 200, '{"code":11232,"msg":"frequency limited"}'
    return str(body["content"][body["msg_type"]])


def wecom(_key: str, query: dict[str, str], body: dict[str, Any], _size: int) -> Reply | str:
    text = str(body[body["msgtype"]]["content"])
    if query.get("key") != KEY:
        return errcode(93000, f"invalid webhook url {query.get('key')}")
    if len(text.encode()) > 2048:
        return errcode(40058, "text.content exceed max length 2048")
    if is_too_fast("wecom", 20):
        return errcode(45009, "api freq out of limit")
    return text


def teams(key: str, _query: dict[str, str], body: dict[str, Any], size: int) -> Reply | str:
    if key != KEY:
        return 401, '{"error":{"code":"AuthorizationFailed"}}'
    if size > 28000:
        return 413, "too large"
    attachment = body["attachments"][0]
    if body["type"] != "message" or attachment["contentType"] != "application/vnd.microsoft.card.adaptive":
        return 400, "no card"
    return "\n".join(run["text"] for block in attachment["content"]["body"] for run in block["inlines"])


def discord(key: str, query: dict[str, str], body: dict[str, Any], _size: int) -> Reply | str:
    if key != KEY:
        return 404, '{"message":"Unknown Webhook","code":10015}'
    if not 0 < len(body["content"]) <= 2000:
        return 400, '{"message":"Invalid Form Body","code":50035}'
    if query.get("wait") != "true":
        return 204, ""
    return str(body["content"].removeprefix("```\n"))


def pagerduty(_key: str, _query: dict[str, str], body: dict[str, Any], size: int) -> Reply | str:
    """The text of an accepted event is what it has done to its alert."""
    alert, action, payload = body.get("dedup_key", ""), body.get("event_action"), body.get("payload", {})
    is_complete = 0 < len(payload.get("summary", "")) <= 1024 and payload.get("source")
    has_severity = payload.get("severity") in ("critical", "error", "warning", "info")
    is_trigger = action == "trigger" and is_complete and has_severity
    if body.get("routing_key") != ROUTING_KEY:
        return 400, f"Invalid routing key {body.get('routing_key')}"
    if size > 512000 or not 0 < len(alert) <= 255 or not (is_trigger or action == "resolve"):
        return 400, '{"status":"invalid event"}'

    was_open = alert in open_alerts
    if is_trigger:
        open_alerts.add(alert)
        return "repeated" if was_open else "opened"
    open_alerts.discard(alert)
    return "resolved" if was_open else "dropped"


SERVICES = {
    "slack": (slack, (200, "ok")),
    "dingtalk": (dingtalk, errcode(0, "ok")),
    "feishu": (feishu, (200, '{"code":0,"data":{},"msg":"success"}')),
    "wecom": (wecom, errcode(0, "ok")),
    "teams": (teams, (202, "")),
    "discord": (discord, (200, '{"id":"1"}')),
    "pagerduty": (pagerduty, (202, '{"status":"success"}')),
}


class Handler(BaseHTTPRequestHandler):
    def reply(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))
        if status == 429:
            self.send_header("Retry-After", "30")
        if status == 307:
            self.send_header("Location", f"/slack/{KEY}")
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self) -> None:
        self.reply(200, json.dumps(received))

    def do_POST(self) -> None:
        url, raw = urlsplit(self.path), self.rfile.read(int(self.headers["Content-Length"]))
        name, _, key = url.path[1:].partition("/")
        if name == "moved":
            return self.reply(307, "")
        if self.headers.get_content_type() != "application/json":
            return self.reply(400, "invalid_payload")
        service, success = SERVICES[name]
        result = service(key, dict(parse_qsl(url.query)), json.loads(raw), len(raw))
        if isinstance(result, str):
            received.append({"service": name, "text": result, "body": json.loads(raw)})
            if url.query == "silent=first" and len(received) == 1:
                self.rfile.read()
                return None
            return self.reply(*success)
        return self.reply(*result)

    def do_CONNECT(self) -> None:
        """A proxy for mail, whose response arrives in one piece with the server's greeting."""
        host, port = self.path.rsplit(":", 1)
        received.append({"service": "proxy"})
        with socket.create_connection((host, int(port))) as server:
            self.connection.sendall(b"HTTP/1.1 200 Connection established\r\n\r\n" + server.recv(4096))
            while True:
                for source in select.select([self.connection, server], [], [])[0]:
                    if not (data := source.recv(65536)):
                        return
                    (server if source is self.connection else self.connection).sendall(data)

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Mailbox:
    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str | bytes:
        if address.startswith("gone"):
            return "550 No such user"
        if address.startswith("full"):
            return "452 邮箱已满".encode("gbk")
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        mail: Any = email.message_from_bytes(envelope.content, policy=email.policy.default)
        received.append(
            {
                "service": "email",
                "to": envelope.rcpt_tos,
                "headers": {name.lower(): str(value) for name, value in mail.items()},
                "text": mail.get_content(),
                "encrypted": server.transport.get_extra_info("ssl_object") is not None,
                "logged_in": bool(session.authenticated),
            }
        )
        return "250 Queued as 1"


def start_smtp(certificates: str) -> dict[str, int]:
    from aiosmtpd.smtp import SMTP, AuthResult  # type: ignore[import-not-found]

    def log_in(_server: Any, _session: Any, _envelope: Any, _mechanism: str, given: Any) -> Any:
        return AuthResult(success=(given.login, given.password) == (b"xcron", SECRET.encode()), handled=False)

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(f"{certificates}/node.pem", f"{certificates}/node.key")
    loop = asyncio.new_event_loop()

    def serve(implicit: ssl.SSLContext | None, **options: Any) -> int:
        def session() -> Any:
            return SMTP(Mailbox(), hostname="mail.test", authenticator=log_in, loop=loop, **options)

        server = loop.run_until_complete(loop.create_server(session, "127.0.0.1", 0, ssl=implicit))
        return int(server.sockets[0].getsockname()[1])

    ports = {
        "plain": serve(None),
        "starttls": serve(None, tls_context=tls),
        "implicit": serve(tls, auth_require_tls=False, auth_exclude_mechanism=["PLAIN"]),
    }
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return ports


def main() -> None:
    http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=http.serve_forever, daemon=True).start()
    smtp = start_smtp(sys.argv[1]) if len(sys.argv) > 1 else {}
    print(json.dumps({"http": http.server_port, **smtp}), flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
