"""Lets the blocking code of timers and the SQL store use an asyncio connection, so that it needs no async copy.

`drive` runs the blocking code in a thread. That code passes each awaitable to `wait`, and the task that called `drive`
awaits it. The connection therefore never leaves its task, and the event loop never blocks.
"""

import asyncio
import contextvars
import inspect
import math
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from typing import Any, cast

from ._deadlines import current_deadline

APP_LOOP: contextvars.ContextVar[asyncio.AbstractEventLoop | None] = contextvars.ContextVar("xcron", default=None)
"""The application's event loop, in a worker thread that was started from that loop."""

_thread = threading.local()


def loop_context() -> contextvars.Context:
    """Copies the current context for a worker thread, with `APP_LOOP` set to the running event loop."""
    context = contextvars.copy_context()
    context.run(APP_LOOP.set, asyncio.get_running_loop())
    return context


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that blocks instead of suspending, so that threads can use logic that is written for asyncio."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("the coroutine has suspended")


def is_driven() -> bool:
    return hasattr(_thread, "submit")


def wait(value: Any) -> Any:
    """Blocks for the result of an awaitable, and returns any other value unchanged.

    Waiting works only in a thread that `drive` started.
    """
    if not inspect.isawaitable(value):
        return value
    result: Future[object] = Future()
    deadline = current_deadline()
    if deadline is None or deadline.seconds == math.inf:
        _thread.submit((value, result))
        return result.result()

    _thread.submit((within(deadline.seconds, value), result))
    try:
        return result.result()
    except TimeoutError:
        deadline.expire()
        raise


async def within(seconds: float, work: Awaitable[object]) -> object:
    async with asyncio.timeout(seconds):
        return await work


async def drive[T](work: Callable[[], T]) -> T:
    """Runs `work` in a new thread, and awaits whatever that thread passes to `wait`.

    A thread pool would be unsafe: calls that wait for a row lock could fill it and starve the lock's holder.
    """
    loop = asyncio.get_running_loop()
    requests: asyncio.Queue[tuple[Awaitable[object], Future[object]] | None] = asyncio.Queue()
    outcome: Future[T] = Future()

    def run() -> None:
        _thread.submit = lambda request: loop.call_soon_threadsafe(requests.put_nowait, request)
        try:
            outcome.set_result(work())
        except BaseException as error:
            outcome.set_exception(error)
        _thread.submit(None)

    threading.Thread(target=loop_context().run, args=[run], name="xcron-bridge", daemon=True).start()
    cancelled = None
    while True:
        try:
            request = await requests.get()
        except asyncio.CancelledError as error:
            # Defer the cancellation: the thread cannot be interrupted, and needs this task to end its transaction.
            cancelled = error
            continue
        if request is None:
            break
        awaitable, result = request
        try:
            result.set_result(await awaitable)
        except BaseException as error:
            result.set_exception(error)
    if cancelled:
        raise cancelled
    return outcome.result()
