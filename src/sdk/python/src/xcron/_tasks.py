"""Runs `async` handlers in asyncio tasks of their own, so that a cancelled request does not cancel its handler."""

import asyncio
import threading
from collections.abc import Coroutine
from typing import Any

# The event loop keeps only weak references to its tasks.
_running: set[asyncio.Task[Any]] = set()


class LoopSlots(threading.local):
    """A semaphore for each event loop, because a receiver can outlive a loop or serve several."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._loop: asyncio.AbstractEventLoop | None = None

    def get(self) -> asyncio.Semaphore:
        if self._loop is not (loop := asyncio.get_running_loop()):
            self._loop = loop
            self._slots = asyncio.Semaphore(self._count)
        return self._slots


def start_task[T](work: Coroutine[Any, Any, T], slots: asyncio.Semaphore) -> asyncio.Task[T]:
    """Runs `work` in a task, and then releases the slot that the caller has acquired.

    The task starts at once, so that work which never waits costs no iteration of the event loop.
    """
    task = asyncio.Task(work, loop=asyncio.get_running_loop(), eager_start=True)
    if task.done():
        slots.release()
        return task

    _running.add(task)
    task.add_done_callback(_running.discard)
    task.add_done_callback(lambda _: slots.release())
    return task
