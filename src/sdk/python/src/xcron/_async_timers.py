"""Timers for SQLAlchemy's asyncio."""

import inspect
from collections.abc import Awaitable, Callable, Coroutine
from datetime import timedelta
from functools import wraps
from typing import Any, Concatenate, Self

from ._bridge import drive, wait, within
from ._client import AsyncClient, Client
from ._connection import is_async
from ._guards import forbid_commit
from ._timers import Timer, Timers
from ._transactions import Adapter, Database


def _driven[**P, T](
    blocking: Callable[Concatenate[Timers, P], T],
) -> Callable[Concatenate[AsyncTimers, P], Coroutine[Any, Any, T]]:
    async def method(self: AsyncTimers, /, *args: P.args, **kwargs: P.kwargs) -> T:
        if args and is_async(args[0]) and hasattr(args[0], "get_bind"):
            # Acquire the session's connection before starting a thread, so that the pool also limits the threads.
            await args[0].connection()  # type: ignore[attr-defined]
        return await drive(lambda: blocking(self._timers, *args, **kwargs))

    wraps(blocking)(method)
    return method


def _require_async(tx: Any) -> Any:
    if not is_async(tx):
        raise TypeError(f"AsyncTimers needs SQLAlchemy's AsyncSession or AsyncConnection, not {type(tx).__name__}")
    return tx


class AsyncTimers:
    """Like `Timers`, for an `AsyncSession` or `AsyncConnection` of SQLAlchemy. Use it on one event loop.

    An asyncio driver without SQLAlchemy is not supported.
    """

    def __init__(
        self,
        client: AsyncClient | Client,
        database: Database,
        *,
        url: str | Callable[[], str],
        sign_with: str | None = None,
        timeout: float = 0.5,
        reconcile_every: timedelta = timedelta(seconds=30),
        table: str = "xcron_timers",
        concurrency: int | None = None,
        process_concurrency: int | None = None,
        handler_timeout: timedelta = timedelta(minutes=1),
    ) -> None:
        """`database` is the `begin` of an `async_sessionmaker` or an `AsyncEngine`.

        A handler that exceeds `handler_timeout` is cancelled and rolled back, and its timer is retried.
        """
        seconds = handler_timeout.total_seconds()
        self._timers = Timers(
            client._blocking() if isinstance(client, AsyncClient) else client,
            Adapter(database, _require_async, lambda work: wait(within(seconds, work)), forbid_commit),
            url=url,
            sign_with=sign_with,
            timeout=timeout,
            reconcile_every=reconcile_every,
            table=table,
            concurrency=concurrency,
            process_concurrency=process_concurrency,
        )

    def handler[H: Callable[[Any, Timer], Awaitable[object]]](self, name: str) -> Callable[[H], H]:
        """Registers `async handler(tx, timer)`, which must write through `tx`, and neither commit nor roll back."""

        def register(handler: H) -> H:
            is_coroutine = inspect.iscoroutinefunction(handler)
            if not is_coroutine:
                raise TypeError(f"the handler {name!r} must be `async`, or its statements would never be awaited")
            return self._timers.handler(name)(handler)

        return register

    create_table = _driven(Timers.create_table)
    schedule = _driven(Timers.schedule)
    cancel = _driven(Timers.cancel)
    receive = _driven(Timers.receive)
    reconcile = _driven(Timers.reconcile)
    _fire = _driven(Timers._fire)

    def close(self) -> None:
        """Stops the background thread. Calling this is optional: no timer is lost if the process just exits."""
        self._timers.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
