"""Waits for blocking and `async` handlers, and turns a returned error response into an exception."""

import asyncio
import inspect
import json
from collections.abc import Awaitable, Callable, Mapping
from concurrent import futures
from dataclasses import dataclass, field
from typing import cast

from ._errors import XcronError

type Loop = asyncio.AbstractEventLoop | None


@dataclass(frozen=True)
class Response:
    """The HTTP response to send to xcron. The body is JSON."""

    status: int
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict, compare=False)
    """Send these too. They tell xcron how many timers the application can take."""


class ErrorResponse(XcronError):
    """A handler has returned its failure instead of raising it."""


class BusyError(XcronError):
    """The process has no free slot for a timer. xcron sends the run again, without counting an attempt."""


class KeyLockedError(XcronError):
    """Another transaction holds a timer's key. The receiver responds 409, so that xcron retries."""


def respond(status: int, detail: str, headers: Mapping[str, str] | None = None) -> Response:
    return Response(status, json.dumps({"detail": detail}).encode(), headers or {})


DONE = respond(200, "done")
# The result of `Timers.receive` if no row has the callback's token. The header makes xcron keep this text with the run.
NO_TIMER = respond(
    200,
    "nothing to do: the timer was cancelled, replaced or rolled back, or has run already",
    {"xcron-capture": "true"},
)


def resolve(result: object, loop: Loop = None, is_cancelled: Callable[[], bool] | None = None) -> object:
    """Returns a handler's result, awaiting it if necessary, on `loop` if one is given.

    Raises if the handler returned an exception or a response with an error status.
    """
    if inspect.isawaitable(result):
        result = _wait(result, loop, is_cancelled)
    return _checked(result)


async def resolve_on_loop(result: object) -> object:
    """Like `resolve`, for the coroutine of an `async` handler, in the running task."""
    try:
        return _checked(await cast("Awaitable[object]", result))
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task and task.cancelling():
            raise
        # The handler has awaited something that was cancelled, which is a failure like any other.
        raise futures.CancelledError from error


def _checked(result: object) -> object:
    if isinstance(result, Exception):
        raise result
    status = result.status if isinstance(result, Response) else getattr(result, "status_code", None)
    if isinstance(status, int) and status >= 400:
        raise ErrorResponse(f"the handler returned the status {status}")
    return result


def _wait(awaitable: Awaitable[object], loop: Loop, is_cancelled: Callable[[], bool] | None) -> object:
    async def supervise() -> object:
        task = asyncio.ensure_future(awaitable)
        while is_cancelled and not (await asyncio.wait([task], timeout=0.1))[0]:
            if is_cancelled():
                task.cancel()
                break
        # Await even a cancelled task, so that the run ends only after the handler's cleanup.
        return await task

    if loop is None:
        return asyncio.run(supervise())
    future = asyncio.run_coroutine_threadsafe(supervise(), loop)
    while not futures.wait([future], timeout=1).done:
        if loop.is_closed():
            raise RuntimeError("the event loop was closed")
    return future.result()
