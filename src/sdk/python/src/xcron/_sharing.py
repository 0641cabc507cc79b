"""Lets concurrent creates and deletes share requests. Nothing waits for a batch to fill."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import unquote
from weakref import WeakValueDictionary

from . import _calls
from ._errors import RejectedError, UnknownOutcomeError
from ._exchange import Call, Effect, encode

# Further calls gather while this many requests are in flight. A full batch leaves anyway.
IN_FLIGHT = 4
ITEMS_MAX = 100
# A larger item travels alone, so a batch stays below the node's 4 MiB.
ITEM_BYTES_MAX = 32 << 10

# Each future gets the item's result, or `None` if it was not applied.
Waiting = list[tuple[Any, asyncio.Future[Any]]]


class Sharing:
    def __init__(self, send: Callable[[Call[Any]], Awaitable[Any]]) -> None:
        self._send = send
        self._waiting: Waiting = []
        self._in_flight: set[asyncio.Task[None]] = set()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def send(self, call: Call[Any]) -> Any:
        if not isinstance(task_id := _written_id(call), str):
            return await self._send(call)
        # The lock is fair. Without it, a write could overtake an earlier one in another batch.
        async with self._locks.setdefault(task_id, asyncio.Lock()):
            return await (self._share if call.as_item else self._send)(call)

    async def _share(self, call: Call[Any]) -> Any:
        # Here, a value that is not JSON fails only its own call.
        if len(item := encode(call.as_item)) > ITEM_BYTES_MAX:
            return await self._send(call)
        loop = asyncio.get_running_loop()
        future = loop.create_future()
        self._waiting.append((json.loads(item), future))
        if len(self._waiting) == ITEMS_MAX:
            self._flush()
        elif len(self._waiting) == 1:
            loop.call_soon(self._flush)
        if (result := await future) is None:
            # Alone, it gets the retries and the exact error of a single call.
            return await self._send(call)
        fields = ("deleted", "fired") if call.method == "DELETE" else ("id", "revision", "notes")
        return {name: result[name] for name in fields if name in result}

    def _flush(self, ended: asyncio.Task[None] | None = None) -> None:
        self._in_flight -= {ended}
        self._waiting = [(item, future) for item, future in self._waiting if not future.cancelled()]
        if self._waiting and (len(self._in_flight) < IN_FLIGHT or len(self._waiting) == ITEMS_MAX):
            task = asyncio.create_task(self._send_all(self._waiting))
            self._waiting = []
            self._in_flight.add(task)
            task.add_done_callback(self._flush)

    async def _send_all(self, calls: Waiting) -> None:
        outcomes: list[Any] = []
        try:
            outcomes = [_outcome(result) for result in await self._send(_calls.batch(item for item, _ in calls))]
        except Exception as error:
            # One item may be the cause of a refusal.
            is_refused = isinstance(error, RejectedError) and error.problem["retry"] == "never"
            outcomes = [None if is_refused else error] * len(calls)
        finally:
            outcomes += [UnknownOutcomeError("it has no result", None)] * (len(calls) - len(outcomes))
            for (_, future), outcome in zip(calls, outcomes, strict=False):
                if not future.done():
                    (future.set_exception if isinstance(outcome, Exception) else future.set_result)(outcome)


def _written_id(call: Call[Any]) -> object:
    if call.effect is Effect.READ:
        return None
    if call.path == "/v1/tasks" and isinstance(call.body, dict):
        return call.body.get("id")
    return unquote(call.path.split("/")[3]) if call.path.startswith("/v1/tasks/") else None


def _outcome(result: Any) -> object:
    if not (problem := result.get("problem")):
        return result
    if problem["certainty"] != "not_done":
        return UnknownOutcomeError(problem["detail"], None)
    # Sent again, this delete could hit a task that a later call has created.
    return RejectedError(problem) if problem["code"] == "task_not_found" else None
