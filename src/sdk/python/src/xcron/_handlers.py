"""Calls a handler of any kind, and tells its success from its failure."""

import asyncio
import inspect
import json
from collections.abc import Awaitable, Callable
from concurrent import futures
from dataclasses import dataclass
from typing import TypeAlias

from ._errors import XcronError

Loop: TypeAlias = asyncio.AbstractEventLoop | None


@dataclass(frozen=True)
class Response:
    """What to answer. The body is JSON."""

    status: int
    body: bytes


class ErrorResponse(XcronError):
    """A handler has returned its failure instead of raising it."""


class BusyError(XcronError):
    """Another transaction holds what the run needs. Nothing has failed, and xcron should try again."""


def respond(status: int, detail: str) -> Response:
    return Response(status, json.dumps({"detail": detail}).encode())


def resolve(result: object, loop: Loop = None, is_cancelled: Callable[[], bool] | None = None) -> object:
    """Waits for the result of an `async` handler, on the server's event loop if there is one. Raises for an error."""
    if inspect.isawaitable(result):
        result = _wait(result, loop, is_cancelled)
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
        # The run counts as ended only once the handler's own cleanup has.
        return await task

    if loop is None:
        return asyncio.run(supervise())
    future = asyncio.run_coroutine_threadsafe(supervise(), loop)
    while not futures.wait([future], timeout=1).done:
        if loop.is_closed():
            raise RuntimeError("the event loop was closed")
    return future.result()
