"""One call, from its first attempt to its result: encoding, retries and failover. It does no I/O."""

import enum
import json
import os
import random
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, timedelta
from functools import lru_cache
from typing import Any

import httpx

from ._errors import (
    NoResponseError,
    NotSentError,
    RejectedError,
    ResponseTooLargeError,
    UnexpectedResponseError,
    UnknownOutcomeError,
    XcronError,
)
from ._generated.routes import UNSCOPED
from ._http import ConnectError, Request, Response

# The initial and maximum delay between retries, in seconds. A leader election takes about a second.
BACKOFF = (0.2, 2.0)
# The longest Retry-After that the client waits for. With a longer one, the caller gets the error.
RETRY_AFTER_MAX = 30.0
CONNECT_TIMEOUT = 3.0
_UNSCOPED = re.compile("|".join(UNSCOPED))
_HEADER_VALUE = re.compile(r"[!-~]([ -~]*[!-~])?")
# These are raised before the first byte of a request is written.
_NOT_SENT = (ConnectError, httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.ProxyError)


class Effect(enum.Enum):
    """The kind of effect that a request has, which decides whether to retry after a node may have received it."""

    READ = enum.auto()
    # Safe to repeat: the request sets a value, or the node recognizes the duplicate by its idempotency key.
    IDEMPOTENT = enum.auto()
    UNREPEATABLE = enum.auto()


# Not frozen, because that would make each call several times as slow to construct.
@dataclass(slots=True)
class Call[T]:
    """A request without its endpoint, whose result is a `T`."""

    method: str
    path: str
    effect: Effect
    body: object = None
    params: Mapping[str, object] = field(default_factory=dict)
    headers: Mapping[str, str | None] = field(default_factory=dict)
    idempotency_key: str | None = None
    # If set, the call returns only this field of the response.
    pick: str | None = None
    # Whether a response that is not JSON is returned as bytes.
    allow_bytes: bool = False
    failover: bool = True
    # A hook that adjusts a successful result in place. Called only if an earlier, failed attempt of this call may have
    # been applied too.
    after_doubt: Callable[[T], None] | None = None
    # The equivalent item of a batch request, or None if the call cannot be batched.
    as_item: object = None


@dataclass
class Settings:
    """The endpoints, credentials and limits that all calls of a client share."""

    endpoints: list[str]
    token: str | None = field(default=None, repr=False)
    namespace: str | None = None
    timeout: float = 10.0
    retries: int = 4
    max_response_bytes: int = 128 << 20
    # The index of the endpoint that requests try first. Changes only when that endpoint fails.
    current: int = 0


@dataclass(frozen=True)
class FailedAttempt:
    """The failure of a batch request that carried several calls, and the index of the endpoint that it went to."""

    error: XcronError
    endpoint: int


class Encoded(bytes):
    """A request body that is already serialized as JSON, and is sent unchanged."""


class StillWaitingError(NotSentError):
    """An attempt timed out behind an earlier write to the same task, which is no fault of a node."""

    retry_after = 0.0


def parse_endpoints(endpoints: str | Sequence[str]) -> list[str]:
    """Accepts a list of URLs, or one string with commas between them."""
    urls = [url.strip().rstrip("/") for url in (endpoints.split(",") if isinstance(endpoints, str) else endpoints)]
    for url in urls:
        try:
            is_valid = bool(re.fullmatch(r"https?://[^\s@?#]+", url) and httpx.URL(url).host)
        except httpx.InvalidURL:
            is_valid = False
        if not is_valid:
            # Leave the URL out of the message, because it may contain a password.
            raise ValueError("a node's URL must look like http://HOST:PORT, without a user name, query or fragment")
    if not urls:
        raise ValueError("the list of nodes is empty")
    return urls


def header_value(what: str, value: str) -> str:
    if not _HEADER_VALUE.fullmatch(value):
        raise ValueError(f"{what} is empty, or has a character that a header cannot hold")
    return value


def to_json(value: object) -> object:
    """Converts the values that `json` does not know."""
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, timedelta):
        # Rounded up, because a task must never be early.
        milliseconds = -(-value // timedelta(milliseconds=1))
        return f"{milliseconds}ms" if milliseconds % 1000 else f"{milliseconds // 1000}s"
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, Sequence) and not isinstance(value, bytes | bytearray | memoryview):
        return list(value)
    raise TypeError(f"{type(value).__name__} cannot be sent as JSON")


_ENCODER = json.JSONEncoder(default=to_json, separators=(",", ":"), ensure_ascii=False, allow_nan=False)


def encode(value: object) -> bytes:
    return bytes(value) if isinstance(value, Encoded) else _ENCODER.encode(value).encode()


def _query(params: Mapping[str, Any]) -> str:
    given = {name: value for name, value in params.items() if value is not None}
    return str(httpx.QueryParams(json.loads(encode(given)))) if given else ""


@lru_cache
def _namespace_query(namespace: str | None) -> str:
    return _query({"namespace": namespace})


def _target(call: Call[Any], namespace: str | None) -> str:
    if namespace is not None and _UNSCOPED.fullmatch(f"{call.method} {call.path}"):
        namespace = None
    query = _query({"namespace": namespace, **call.params}) if call.params else _namespace_query(namespace)
    return f"{call.path}?{query}" if query else call.path


def _headers(call: Call[Any], token: str | None) -> dict[str, str]:
    headers = {"user-agent": "xcron-python"}
    if call.body is not None:
        headers["content-type"] = "application/json"
    if token:
        headers["authorization"] = f"Bearer {token}"
    if call.effect is not Effect.READ:
        headers["idempotency-key"] = os.urandom(16).hex()

    for name, value in call.headers.items():
        if value is None:
            headers.pop(name.lower(), None)
        else:
            headers[name.lower()] = header_value(name, value)
    if call.idempotency_key is not None:
        headers["idempotency-key"] = header_value("idempotency-key", call.idempotency_key)
    return headers


def backoff(retries: int, longest: float = BACKOFF[1]) -> float:
    """Returns the exponential retry delay in seconds, with jitter so that clients do not all retry together."""
    return min(BACKOFF[0] * 2.0 ** min(retries, 16), longest) * random.uniform(0.5, 1)


def rejection(status: int, body: bytes, seconds: str) -> XcronError:
    """The error for a response whose status is not a success. `seconds` is its Retry-After header."""
    # Nodes send Retry-After in seconds, never as a date.
    retry_after = float(seconds) if re.fullmatch(r"[0-9]+", seconds) else None
    try:
        problem = json.loads(body)
    except ValueError:
        problem = None
    if isinstance(problem, dict) and problem.keys() >= {"code", "status", "detail", "certainty", "retry"}:
        return RejectedError(problem, retry_after)  # type: ignore[arg-type]
    return UnexpectedResponseError(status, body, retry_after)


def classify(error: XcronError) -> tuple[bool, bool, bool]:
    """Returns three flags: the request may have been applied, a retry may succeed, another node is worth trying."""
    match error:
        case NotSentError():
            return False, True, not isinstance(error, StillWaitingError)
        case ResponseTooLargeError():
            return True, False, False
        case RejectedError(problem=problem):
            return problem["certainty"] != "not_done", problem["retry"] != "never", error.status in (503, 504)
        case UnexpectedResponseError(status=status) if status < 500:
            return status == 408, status in (408, 429), False
        case _:
            # With no response, or a 5xx from a proxy, the node may still have applied the request.
            return True, True, True


class Exchange[T]:
    """The state of one call across its attempts.

    The I/O code sends `request()`, and returns `result()` of the response. After an error, `retry()` returns the
    delay before the next attempt, or raises.
    """

    def __init__(self, settings: Settings, call: Call[T]) -> None:
        self._settings, self._call = settings, call
        # The index of the endpoint that gets the next attempt.
        self.endpoint = settings.current
        self._untried = len(settings.endpoints) - 1
        self._retries = 0
        self._in_doubt = False

        self._target = _target(call, settings.namespace)
        # Encode the body once, because an idempotency key deduplicates only identical requests.
        self._content = None if call.body is None else encode(call.body)
        self._headers = _headers(call, settings.token)

    def request(self) -> Request:
        settings = self._settings
        return Request(
            self._call.method,
            settings.endpoints[self.endpoint],
            self._target,
            self._headers,
            self._content,
            settings.timeout,
            # Connecting must time out before the attempt does, or a write that never left would count as unknown.
            min(CONNECT_TIMEOUT, settings.timeout / 3),
            settings.max_response_bytes,
        )

    def result(self, response: Response) -> T:
        call, body = self._call, bytes(response.body)
        if not 200 <= response.status < 300:
            raise rejection(response.status, body, response.header(b"retry-after"))
        result: Any
        if call.allow_bytes and response.header(b"content-type").partition(";")[0] != "application/json":
            result = body
        else:
            try:
                result = json.loads(body)
                if not (call.allow_bytes or isinstance(result, dict)):
                    raise TypeError("not an object")
                result = result[call.pick] if call.pick else result
            except (ValueError, LookupError, TypeError) as error:
                raise UnexpectedResponseError(response.status, body) from error
        if self._in_doubt and call.after_doubt:
            call.after_doubt(result)
        return result  # type: ignore[no-any-return]

    def as_error(self, cause: Exception) -> XcronError:
        if isinstance(cause, XcronError):
            return cause
        kind = NotSentError if isinstance(cause, _NOT_SENT) else NoResponseError
        error = kind(f"{self._settings.endpoints[self.endpoint]}: {str(cause) or type(cause).__name__}")
        error.__cause__ = cause
        return error

    def retry_after_batch(self, failed: FailedAttempt) -> float:
        """Like `retry`, for a first attempt that was an item of a batch."""
        self.endpoint = failed.endpoint
        return self.retry(failed.error)

    def retry(self, cause: Exception) -> float:
        """Returns the seconds to wait before the next attempt, or raises the call's error."""
        settings, call = self._settings, self._call
        error = self.as_error(cause)
        may_be_applied, may_succeed_later, is_node_fault = classify(error)
        # Once an attempt may have been applied, the outcome stays unknown, even if a later attempt is rejected.
        self._in_doubt |= may_be_applied and call.effect is not Effect.READ

        moves_on = is_node_fault and call.failover
        if moves_on:
            failed, self.endpoint = self.endpoint, (self.endpoint + 1) % len(settings.endpoints)
            # Advance the shared endpoint index only if it still points at the failed node, so that concurrent failures
            # on that node advance it only once.
            if settings.current == failed:
                settings.current = self.endpoint

        if may_succeed_later and not (may_be_applied and call.effect is Effect.UNREPEATABLE):
            if moves_on and self._untried:
                self._untried -= 1
                return 0
            asked: float | None = getattr(error, "retry_after", None)
            if self._retries < settings.retries and (asked or 0) <= RETRY_AFTER_MAX:
                self._retries += 1
                return backoff(self._retries - 1) if asked is None else asked
        if self._in_doubt:
            raise UnknownOutcomeError(str(error), self._headers.get("idempotency-key")) from error
        raise error
