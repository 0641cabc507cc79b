"""HTTP/1.1 requests and responses, without I/O. The parser is llhttp, from the package httptools."""

from dataclasses import dataclass
from functools import lru_cache
from typing import Protocol

import httptools
import httpx

from ._errors import ResponseTooLargeError

# The most that a response's headers and framing may add to the limit of its body.
OVERHEAD_BYTES_MAX = 1 << 20


class ConnectError(OSError):
    """A request got no connection, so none of its bytes were written."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The parts of a node's URL."""

    is_tls: bool
    host: str
    port: int
    host_header: str
    # The path below which a proxy serves the API, or an empty string.
    prefix: str


@lru_cache
def parse_endpoint(text: str) -> Endpoint:
    url = httpx.URL(text)
    is_tls = url.scheme == "https"
    port = url.port or (443 if is_tls else 80)
    return Endpoint(is_tls, url.raw_host.decode(), port, url.netloc.decode(), url.raw_path.decode().rstrip("/"))


@dataclass(slots=True)
class Request:
    """One attempt of a call. Its method, target and headers are valid as they are, and header names are lower-case."""

    method: str
    endpoint: str
    target: str
    headers: dict[str, str]
    content: bytes | None
    timeout: float
    # The limit in seconds for connecting, and also for the wait for a free connection.
    connect_timeout: float
    max_response_bytes: int

    def encode(self) -> bytes:
        endpoint = parse_endpoint(self.endpoint)
        headers = {"host": endpoint.host_header, **self.headers}
        if self.content or self.method in ("POST", "PUT", "PATCH"):
            headers["content-length"] = str(len(self.content or b""))

        lines = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
        return f"{self.method} {endpoint.prefix}{self.target} HTTP/1.1\r\n{lines}\r\n".encode() + (self.content or b"")


class Response:
    """A response, whose body grows up to the request's limit. Header names are lower-case."""

    def __init__(self, request: Request) -> None:
        self.status = 0
        self.headers: dict[bytes, bytes] = {}
        self.body = bytearray()
        self._request = request

    def header(self, name: bytes) -> str:
        return self.headers.get(name, b"").decode("latin-1")

    def append(self, chunk: bytes) -> None:
        if len(self.body) + len(chunk) > self._request.max_response_bytes:
            raise ResponseTooLargeError(f"the response exceeds {self._request.max_response_bytes} bytes")
        self.body += chunk


class ResponseReader:
    """Builds the responses of one connection from its bytes. httptools calls the `on_` methods."""

    def __init__(self) -> None:
        self._parser = httptools.HttpResponseParser(self)
        # Whether the latest response has ended, and the connection can carry a further request.
        self.is_reusable = False

    def expect(self, request: Request) -> None:
        """Prepares for the response to `request`."""
        self._response = Response(request)
        self._is_head = request.method == "HEAD"
        self._is_complete = False
        self._overhead_bytes = 0
        self.is_reusable = False

    def feed(self, data: bytes) -> Response | None:
        """Returns the response once it is complete. Empty `data` means that the server has closed the connection."""
        if not data:
            if self._response.status < 200 or self._response.headers.keys() & {b"content-length", b"transfer-encoding"}:
                raise ConnectionError("the connection was closed before the response had ended")
            return self._response

        self._overhead_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if isinstance(error.__context__, ResponseTooLargeError):
                raise error.__context__ from None
            if not self._is_complete:
                raise ConnectionError(f"the response is not valid HTTP: {error}") from error
            self.is_reusable = False

        if self._overhead_bytes > OVERHEAD_BYTES_MAX:
            raise ResponseTooLargeError(f"the response's headers exceed {OVERHEAD_BYTES_MAX} bytes")
        return self._response if self._is_complete else None

    def on_message_begin(self) -> None:
        if self._is_complete:
            raise ConnectionError("a response without a request")

    def on_header(self, name: bytes, value: bytes) -> None:
        self._response.headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        self._response.status = self._parser.get_status_code()
        # The parser would wait for the body that a response to HEAD announces but lacks.
        self._is_complete = self._is_head and self._response.status >= 200

    def on_body(self, chunk: bytes) -> None:
        self._overhead_bytes -= len(chunk)
        self._response.append(chunk)

    def on_message_complete(self) -> None:
        if self._response.status < 200:
            # The real response follows an informational one.
            self._response.headers.clear()
            return
        self._is_complete = True
        self.is_reusable = self._parser.should_keep_alive()


class Transport(Protocol):
    """Sends a request once, and returns the whole response. Threads may share a transport."""

    def send(self, request: Request) -> Response: ...

    def close(self) -> None: ...


class AsyncTransport(Protocol):
    """Like `Transport`. The caller enforces the request's `timeout`, by cancelling `send`."""

    async def send(self, request: Request) -> Response: ...

    async def aclose(self) -> None: ...
