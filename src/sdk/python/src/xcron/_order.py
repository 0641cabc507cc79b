"""Keeps the writes to each task in the order in which they start: a write is sent after the earlier ones have ended.

Concurrent requests can otherwise overtake each other, so that a delete finds nothing and the task is then created.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

from ._exchange import Call, Effect, encode

# A future that is done once certain writes have ended, or None if there is nothing to wait for.
Earlier = asyncio.Future[Any] | None
# The event loop, namespace and task id. The loop is included because a future cannot be awaited on another loop.
_Key = tuple[asyncio.AbstractEventLoop, str, str]


@dataclass(slots=True)
class _LastWrite:
    """The last write that was started for a task."""

    # Done once this write and all earlier writes to the task have ended.
    ended: asyncio.Future[Any]
    # The writes that this write had to wait for.
    earlier: Earlier = None
    fingerprint: bytes | None = None


class WriteOrder:
    def __init__(self, namespace: str | None) -> None:
        self._namespace = namespace
        # An entry is removed when the task has no write in progress.
        self._last_writes: dict[_Key, _LastWrite] = {}

    async def run[T](self, call: Call[T], send: Callable[[Call[T], Earlier], Awaitable[T]]) -> T:
        """Calls `send` immediately, with the earlier writes that it must wait for before it sends anything.

        Leaving the wait to `send` lets the call's own timeout end it.
        """
        if not (ids := _written_ids(call)):
            return await send(call, None)
        loop = asyncio.get_running_loop()
        namespace = str(call.params.get("namespace", self._namespace) or "default")
        keys = [(loop, namespace, task_id) for task_id in ids]
        last, own = self._last_write_of(keys), _LastWrite(loop.create_future(), fingerprint=_fingerprint(call))
        if last:
            is_repeat = own.fingerprint is not None and own.fingerprint == last.fingerprint
            own.earlier = last.earlier if is_repeat else last.ended
        for key in keys:
            self._last_writes[key] = own
        try:
            return await send(call, own.earlier)
        finally:
            if last and not last.ended.done():
                # This write ended before the earlier one: it gave up waiting, or was an identical request that did not
                # have to wait. Later writes must still wait for the earlier one.
                last.ended.add_done_callback(lambda _: self._release(keys, own))
            else:
                self._release(keys, own)

    def _last_write_of(self, keys: list[_Key]) -> _LastWrite | None:
        """Returns the last write to these tasks. If there are several, the result stands for all of them."""
        found = [last for key in keys if (last := self._last_writes.get(key))]
        if len(found) > 1:
            return _LastWrite(asyncio.gather(*{last.ended for last in found}))
        return found[0] if found else None

    def _release(self, keys: list[_Key], write: _LastWrite) -> None:
        write.ended.set_result(None)
        for key in keys:
            if self._last_writes.get(key) is write:
                del self._last_writes[key]


def _written_ids(call: Call[Any]) -> list[str]:
    """Returns the ids of the tasks that a call changes, as far as its request names them."""
    if call.effect is Effect.READ:
        return []
    if call.path.startswith("/v1/tasks/"):
        return [unquote(call.path.split("/")[3])]
    if call.path == "/v1/tasks":
        items = [call.body]
    elif call.path == "/v1/tasks:batch" and isinstance(call.body, list):
        items = call.body
    else:
        return []
    ids = (item.get("delete") or item.get("id") for item in items if isinstance(item, Mapping))
    return [task_id for task_id in ids if isinstance(task_id, str)]


def _fingerprint(call: Call[Any]) -> bytes | None:
    """Encodes the whole request of `touch_task`, `run_task` or `put_task(restart=True)`. None for other writes.

    Applications repeat these writes in bursts, faster than one round trip each. Consecutive writes with the same
    fingerprint are sent concurrently, because their order makes no difference to the task.
    """
    is_action = call.method == "POST" and call.path.endswith(("/touch", "/run"))
    if is_action or call.params.get("restart"):
        return encode([call.path, call.params, call.headers, call.body])
    return None
