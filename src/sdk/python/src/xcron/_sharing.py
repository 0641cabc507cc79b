"""Combines concurrent calls into shared batch requests, because a separate request costs far more CPU than an item.

By default, only the first attempt of a create is shared. If that fails, the call continues alone, with its own retries
and errors. The explicit mode also shares deletes. Only its batch's idempotency key makes such a delete safe to repeat,
so that mode retries the batch as a whole.

`Sharing` has these rules, as coroutines. Its two subclasses only queue the calls, and wait in their own way.
"""

import asyncio
import math
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import Any

from . import _calls
from ._drivers import FAILURES, attempt_async, send, send_async
from ._errors import (
    NoResponseError,
    NotSentError,
    RejectedError,
    UnexpectedResponseError,
    UnknownOutcomeError,
    XcronError,
)
from ._exchange import Call, Encoded, Exchange, FailedAttempt, Settings, classify, encode
from ._http import AsyncTransport, Transport

# Automatic batching starts above this many concurrent creates. Up to then, a batch would hold only one of them.
ALONE_MAX = 2
# Once this many batches are in flight, further calls are queued until their batch is full or GATHER_SECONDS have
# passed. In asyncio, the callers of one batch can all join the next. Threads wake too late for that, so with one batch
# in flight, half of them would always be waiting.
IN_FLIGHT, THREADS_IN_FLIGHT = 1, 2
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


# What a batch gives to one of its calls: the item's result, `Alone`, an error to raise, or `None` for no result.
type Outcome = dict[str, Any] | Alone | Exception | None


class Sharing(ABC):
    def __init__(self, settings: Settings, is_explicit: bool) -> None:
        self._settings, self._is_explicit = settings, is_explicit
        # The shareable calls in progress. Unlike a counter, a set needs no lock between threads.
        self._shareable_calls: set[int] = set()
        self._has_batch_succeeded = False
        self._blocked_until = -math.inf

    @abstractmethod
    async def _enqueue(self, item: bytes) -> Outcome:
        """Adds an item to the next batch, which is sent with `_send_batch`."""

    @abstractmethod
    async def _send_with_retries[T](self, call: Call[T], failed: FailedAttempt | None = None) -> T: ...

    @abstractmethod
    async def _attempt[T](self, exchange: Exchange[T]) -> T: ...

    async def send(self, call: Call[Any]) -> Any:
        """Sends a call as an item of a batch, or as a separate request."""
        if not call.as_item or (call.method == "DELETE" and not self._is_explicit):
            return await self._send_with_retries(call)

        is_shared = self._is_explicit or self._is_worth_sharing()
        self._shareable_calls.add(id(call))
        try:
            return await (self._share(call) if is_shared else self._send_with_retries(call))
        finally:
            self._shareable_calls.discard(id(call))

    def _is_worth_sharing(self) -> bool:
        return len(self._shareable_calls) >= ALONE_MAX and time.monotonic() >= self._blocked_until

    async def _share(self, call: Call[Any]) -> Any:
        # Encode before queueing, so that a value that cannot be serialized fails only this call, not the batch.
        item, is_delete = encode(call.as_item), call.method == "DELETE"
        result = await self._enqueue(item) if len(item) <= ITEM_BYTES_MAX else Alone()
        if isinstance(result, Exception):
            raise result
        if not isinstance(result, Alone):
            if result and not result.get("problem"):
                fields = ("deleted", "fired") if is_delete else ("id", "revision", "finished", "notes")
                return {name: result[name] for name in fields if name in result}
            result = self._after_problem(result and result["problem"], is_delete)
        # Reuse the encoded body, because the caller may have mutated its arguments meanwhile.
        call = call if is_delete else replace(call, body=Encoded(item))
        return await self._send_with_retries(call, result.failed)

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

    async def _send_batch(self, items: Collection[bytes]) -> list[Outcome]:
        """Returns one outcome for each item."""
        batch = replace(_calls.batch([]), body=Encoded(b"[%b]" % b",".join(items)))
        try:
            results = await (self._send_whole if self._is_explicit else self._send_once)(batch)
        except XcronError as error:
            return [error] * len(items)

        if isinstance(results, Alone):
            return [results] * len(items)
        if not isinstance(results, list) or len(results) != len(items):
            return [None] * len(items)
        return results

    async def _send_whole(self, batch: Call[list[Any]]) -> list[Any] | Alone:
        try:
            return await self._send_with_retries(batch)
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
            results = await self._attempt(exchange)
        except FAILURES as cause:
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


class AsyncSharing(Sharing):
    """Sends each batch in an asyncio task of its own, so that a cancelled caller does not affect the others."""

    def __init__(self, transport: AsyncTransport, settings: Settings, is_explicit: bool) -> None:
        super().__init__(settings, is_explicit)
        self._transport = transport
        # The items of the next batch, by their callers' futures.
        self._waiting: dict[asyncio.Future[Outcome], bytes] = {}
        self._in_flight: set[asyncio.Task[None]] = set()

    async def _send_with_retries[T](self, call: Call[T], failed: FailedAttempt | None = None) -> T:
        return await send_async(self._transport, self._settings, call, failed=failed)

    async def _attempt[T](self, exchange: Exchange[T]) -> T:
        return await attempt_async(self._transport, exchange, self._settings.timeout)

    async def _enqueue(self, item: bytes) -> Outcome:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[Outcome] = loop.create_future()
        batch = self._waiting
        batch[future] = item
        if len(batch) == ITEMS_MAX:
            self._flush(batch)
        elif len(batch) == 1:
            loop.call_later(0 if len(self._in_flight) < IN_FLIGHT else GATHER_SECONDS, self._flush, batch)
        try:
            return await future
        finally:
            self._waiting.pop(future, None)

    def _flush(self, batch: dict[asyncio.Future[Outcome], bytes]) -> None:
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

    async def _send_all(self, calls: dict[asyncio.Future[Outcome], bytes]) -> None:
        outcomes: list[Outcome] = [None] * len(calls)
        try:
            outcomes = await self._send_batch(calls.values())
        except Exception as error:
            outcomes = [error] * len(calls)
        finally:
            for future, outcome in zip(calls, outcomes, strict=True):
                if not future.done():
                    future.set_result(outcome)


@dataclass(eq=False, slots=True)
class _Caller:
    """A thread whose item is in a batch. It sleeps by acquiring `wake`, which is cheaper than an `Event`."""

    item: bytes
    wake: threading.Lock = field(default_factory=threading.Lock)
    outcome: Outcome = Alone()


class ThreadSharing(Sharing):
    """The first thread in each batch sends it, so the client needs no thread of its own. No coroutine here suspends."""

    def __init__(self, transport: Transport, settings: Settings, is_explicit: bool) -> None:
        super().__init__(settings, is_explicit)
        self._transport = transport
        self._lock = threading.Lock()
        # The callers of the next batch.
        self._waiting: list[_Caller] = []
        # The first caller of each batch in flight.
        self._in_flight: set[_Caller] = set()

    async def _send_with_retries[T](self, call: Call[T], failed: FailedAttempt | None = None) -> T:
        return send(self._transport, self._settings, call, failed=failed)

    async def _attempt[T](self, exchange: Exchange[T]) -> T:
        return exchange.result(self._transport.send(exchange.request()))

    async def _enqueue(self, item: bytes) -> Outcome:
        caller = _Caller(item)
        caller.wake.acquire()
        batch: list[_Caller] = []
        try:
            with self._lock:
                batch = self._waiting
                batch.append(caller)
                if len(batch) == ITEMS_MAX:
                    self._waiting = []
                if len(batch) == ITEMS_MAX or len(self._in_flight) < THREADS_IN_FLIGHT:
                    self._wake_sender(batch)

            if caller is batch[0]:
                await self._send_all(batch)
            else:
                caller.wake.acquire()
            return caller.outcome
        finally:
            # This also runs after an exception from a signal handler, which must not leave the other threads waiting.
            self._leave(batch, caller)

    def _wake_sender(self, batch: list[_Caller]) -> None:
        """Wakes the thread that sends the batch. Until it runs, further callers can join. Requires the lock."""
        if batch[0] not in self._in_flight:
            self._in_flight.add(batch[0])
            batch[0].wake.release()

    async def _send_all(self, batch: list[_Caller]) -> None:
        batch[0].wake.acquire(timeout=GATHER_SECONDS)
        with self._lock:
            self._in_flight.add(batch[0])
            if batch is self._waiting:
                self._waiting = []

        # If this thread is interrupted from here on, the others must know that their items may have been applied.
        for caller in batch:
            caller.outcome = None
        outcomes = await self._send_batch([caller.item for caller in batch])
        for caller, outcome in zip(batch, outcomes, strict=True):
            caller.outcome = outcome

    def _leave(self, batch: list[_Caller], caller: _Caller) -> None:
        if batch and caller is batch[0]:
            self._end(batch)
            return
        with self._lock:
            if batch is self._waiting and caller in batch:
                batch.remove(caller)

    def _end(self, batch: list[_Caller]) -> None:
        with self._lock:
            self._in_flight.discard(batch[0])
            if batch is self._waiting:
                self._waiting = []
            elif self._waiting and len(self._in_flight) < THREADS_IN_FLIGHT:
                self._wake_sender(self._waiting)

        for caller in batch[1:]:
            caller.wake.release()
