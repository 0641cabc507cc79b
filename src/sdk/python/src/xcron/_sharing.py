"""Combines concurrent calls into shared batch requests, because a separate request costs far more CPU than an item.

By default, only the first attempt of a create is shared. If that fails, the call continues alone, with its own retries
and errors. The explicit mode also shares deletes. Only its batch's idempotency key makes such a delete safe to repeat,
so that mode retries the batch as a whole.
"""

import asyncio
import math
import time
from dataclasses import dataclass, replace
from typing import Any

import httpx

from . import _calls
from ._drivers import attempt_async, send_async
from ._errors import NoResponseError, NotSentError, RejectedError, UnexpectedResponseError, UnknownOutcomeError
from ._exchange import Call, Encoded, Exchange, FailedAttempt, Settings, classify, encode

# Automatic batching starts above this many concurrent creates. Up to then, separate requests have lower latency.
ALONE_MAX = 8
# Once this many batches are in flight, further calls are queued until their batch is full or GATHER_SECONDS have
# passed.
IN_FLIGHT = 2
GATHER_SECONDS = 0.01
ITEMS_MAX = 100
# The largest item to batch. A larger one gets its own request, so that a batch stays below a node's request size limit
# of 4 MiB.
ITEM_BYTES_MAX = 32 << 10
# How long automatic batching stays off after a proxy has blocked a batch request.
BLOCKED_SECONDS = 60


@dataclass(frozen=True)
class Alone:
    """Tells a call to continue with its own request. `failed` counts as its first attempt."""

    failed: FailedAttempt | None = None


# The calls queued for a batch: maps each call's future to its JSON item. The future gets the result or `Alone`.
Waiting = dict[asyncio.Future[Any], bytes]


class Sharing:
    def __init__(self, transport: httpx.AsyncBaseTransport, settings: Settings, *, is_explicit: bool) -> None:
        self._transport, self._settings, self._is_explicit = transport, settings, is_explicit
        self._waiting: Waiting = {}
        self._in_flight: set[asyncio.Task[None]] = set()
        self._shareable_calls = 0
        self._has_batch_succeeded = False
        self._blocked_until = -math.inf

    async def send(self, call: Call[Any]) -> Any:
        """Sends a call as an item of a batch, or as a separate request."""
        is_shareable = bool(call.as_item) and (self._is_explicit or call.method != "DELETE")
        is_shared = is_shareable and (self._is_explicit or self._is_worth_sharing())
        self._shareable_calls += is_shareable
        try:
            return await (self._share(call) if is_shared else send_async(self._transport, self._settings, call))
        finally:
            self._shareable_calls -= is_shareable

    def _is_worth_sharing(self) -> bool:
        return self._shareable_calls >= ALONE_MAX and time.monotonic() >= self._blocked_until

    async def _share(self, call: Call[Any]) -> Any:
        # Encode before queueing, so that a value that cannot be serialized fails only this call, not the batch.
        item, is_delete = encode(call.as_item), call.method == "DELETE"
        result = await self._enqueue(item) if len(item) <= ITEM_BYTES_MAX else Alone()
        if not isinstance(result, Alone):
            if result and not result.get("problem"):
                fields = ("deleted", "fired") if is_delete else ("id", "revision", "finished", "notes")
                return {name: result[name] for name in fields if name in result}
            result = self._after_problem(result and result["problem"], is_delete)
        # Reuse the encoded body, because the caller may have mutated its arguments meanwhile.
        call = call if is_delete else replace(call, body=Encoded(item))
        return await send_async(self._transport, self._settings, call, failed=result.failed)

    def _after_problem(self, problem: Any, is_delete: bool) -> Alone:
        if problem and problem["certainty"] == "not_done":
            # Do not resend a delete that found nothing: it could remove a task that a later call has created.
            if is_delete and problem["code"] == "task_not_found":
                raise RejectedError(problem)
            # Resend the item as a separate request to get its exact error, because batch results lack Retry-After.
            return Alone()
        error = RejectedError(problem) if problem else NoResponseError("the batch has no result for this call")
        if is_delete:
            raise UnknownOutcomeError(str(error), None) from error
        return Alone(FailedAttempt(error, self._settings.current))

    async def _enqueue(self, item: bytes) -> Any:
        loop = asyncio.get_running_loop()
        future, batch = loop.create_future(), self._waiting
        batch[future] = item
        if len(batch) == ITEMS_MAX:
            self._flush(batch)
        elif len(batch) == 1:
            loop.call_later(0 if len(self._in_flight) < IN_FLIGHT else GATHER_SECONDS, self._flush, batch)
        try:
            return await future
        finally:
            self._waiting.pop(future, None)

    def _flush(self, batch: Waiting) -> None:
        """Sends the batch, unless it has already been sent."""
        if batch is not self._waiting:
            return
        self._waiting = {}
        if calls := {future: item for future, item in batch.items() if not future.cancelled()}:
            task = asyncio.create_task(self._send_all(calls))
            self._in_flight.add(task)
            task.add_done_callback(self._on_batch_end)

    def _on_batch_end(self, task: asyncio.Task[None]) -> None:
        self._in_flight.remove(task)
        if len(self._in_flight) < IN_FLIGHT:
            self._flush(self._waiting)

    async def _send_all(self, calls: Waiting) -> None:
        outcomes: list[Any] = []
        try:
            batch = replace(_calls.batch([]), body=Encoded(b"[%b]" % b",".join(calls.values())))
            results = await (self._send_with_retries if self._is_explicit else self._send_once)(batch)
            outcomes = [results] * len(calls) if isinstance(results, Alone) else list(results)
        except Exception as error:
            outcomes = [error] * len(calls)
        finally:
            outcomes += [None] * (len(calls) - len(outcomes))
            for future, outcome in zip(calls, outcomes, strict=False):
                if not future.done():
                    (future.set_exception if isinstance(outcome, Exception) else future.set_result)(outcome)

    async def _send_with_retries(self, batch: Call[list[Any]]) -> list[Any] | Alone:
        try:
            return await send_async(self._transport, self._settings, batch)
        except (RejectedError, UnexpectedResponseError) as error:
            _, may_succeed_later, _ = classify(error)
            if may_succeed_later or error.status < 300:
                raise
            # Fall back to separate requests: one item may have caused the rejection, or a proxy may block the batch
            # route.
            return Alone()

    async def _send_once(self, batch: Call[list[Any]]) -> list[Any] | Alone:
        exchange = Exchange(self._settings, batch)
        try:
            results = await attempt_async(self._transport, exchange, self._settings.timeout)
        except Exception as cause:
            error = exchange.as_error(cause)
        else:
            self._has_batch_succeeded = True
            return results
        may_be_applied, may_succeed_later, _ = classify(error)
        may_be_proxy = not isinstance(error, RejectedError | NotSentError)
        # Some proxies block a route by closing the connection. But if a batch has succeeded before, a closed
        # connection more likely means an outage.
        if may_be_proxy and not (may_succeed_later and self._has_batch_succeeded):
            self._blocked_until = time.monotonic() + BLOCKED_SECONDS
        if may_succeed_later:
            return Alone(FailedAttempt(error, exchange.endpoint))
        # The batch cannot be retried, but its calls may still succeed as separate requests.
        if may_be_applied or (isinstance(error, UnexpectedResponseError) and error.status < 300):
            return Alone(FailedAttempt(NoResponseError(str(error)), exchange.endpoint))
        return Alone()
