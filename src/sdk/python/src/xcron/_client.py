"""The blocking client and the asyncio client, which differ only in how they wait."""

import copy
import inspect
import math
import os
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from dataclasses import replace
from functools import cached_property, partial
from typing import Any, Concatenate, Self, cast

import httpx

from . import _calls
from ._bridge import run_blocking
from ._calls import Pages
from ._drivers import async_transports, send, send_async, tls_context, transports
from ._exchange import Call, Settings, header_value, parse_endpoints
from ._http import AsyncTransport, Transport
from ._order import Earlier, WriteOrder
from ._process import PerProcess
from ._sharing import AsyncSharing, Sharing, ThreadSharing


def _describe(method: Callable[..., object], call: Callable[..., object]) -> None:
    """Copies the name, docstring and parameters of `call` to the method that wraps it, for `help()` and mocks."""
    own = inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)
    method.__name__ = method.__qualname__ = call.__name__
    method.__doc__ = call.__doc__
    vars(method)["__signature__"] = inspect.Signature([own, *inspect.signature(call).parameters.values()])


def _method[**P, T](call: Callable[P, Call[T]]) -> Callable[Concatenate[Client, P], T]:
    def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        made = call(*args, **kwargs)
        if self._sharing and made.as_item:
            return cast(T, run_blocking(self._sharing.get().send(made)))
        return send(self._transport, self._settings, made)

    _describe(method, call)
    return method


def _iterator[**P, T](call: Callable[P, Pages[T]]) -> Callable[Concatenate[Client, P], Iterator[T]]:
    def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        pages = call(*args, **kwargs)
        while pages.next:
            yield from pages.advance(send(self._transport, self._settings, pages.next))
        pages.raise_if_incomplete()

    _describe(method, call)
    return method


def _async_method[**P, T](call: Callable[P, Call[T]]) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    async def method(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        made = call(*args, **kwargs)
        return await (self._order.get().run(made, self._send) if self._is_ordered else self._send(made, None))

    _describe(method, call)
    return method


def _async_iterator[**P, T](call: Callable[P, Pages[T]]) -> Callable[Concatenate[AsyncClient, P], AsyncIterator[T]]:
    async def method(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        pages = call(*args, **kwargs)
        while pages.next:
            for item in pages.advance(await send_async(self._transport, self._settings, pages.next)):
                yield item
        pages.raise_if_incomplete()

    _describe(method, call)
    return method


class _BaseClient[Httpx, Wire]:
    """`Httpx` is the kind of transport that a user may pass, and `Wire` the kind through which requests are sent."""

    _new_transports: Callable[[Httpx | None, Callable[[], ssl.SSLContext]], PerProcess[Wire]]
    _new_sharing: Callable[[Wire, Settings, bool], Sharing]

    def __init__(
        self,
        api: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        namespace: str | None = None,
        timeout: float = Settings.timeout,
        retries: int = Settings.retries,
        max_response_bytes: int = Settings.max_response_bytes,
        ca_file: str | os.PathLike[str] | None = None,
        transport: Httpx | None = None,
    ) -> None:
        """`api` is the URL of one node or several. `timeout` is in seconds, for each attempt.

        - `retries` is the number of further attempts after every node has been tried once.
        - `ca_file` has additional certificates to trust. Python requires `keyUsage` in a CA.
        - `transport` is an httpx transport, for a proxy, a mock or tracing. The client closes it. Without one, the
          client uses its own, faster connections, which libraries that patch httpx do not see.

        The defaults come from XCRON_API, XCRON_TOKEN, XCRON_NAMESPACE and XCRON_CA_FILE.
        An empty `token` or `namespace` means none, whatever the environment says.
        """
        if not 0 < timeout < math.inf or retries < 0 or max_response_bytes < 1:
            raise ValueError("timeout and max_response_bytes must be positive and finite, and retries at least 0")
        if transport is not None and ca_file is not None:
            raise ValueError("a transport has its own TLS settings, so ca_file would be ignored")
        api = (os.environ.get("XCRON_API") or "http://127.0.0.1:8000") if api is None else api
        token = (os.environ.get("XCRON_TOKEN", "") if token is None else token).strip()
        namespace = os.environ.get("XCRON_NAMESPACE") if namespace is None else namespace
        self._settings = Settings(
            endpoints=parse_endpoints(api),
            token=header_value("the token", token) if token else None,
            namespace=namespace or None,
            timeout=timeout,
            retries=retries,
            max_response_bytes=max_response_bytes,
        )
        self._ca_file, self._has_own_transport = ca_file, transport is not None
        self._transports = self._new_transports(transport, partial(tls_context, self._settings.endpoints, ca_file))
        self._use(self._settings)

    @property
    def _transport(self) -> Wire:
        return self._transports.get()

    def _use(self, settings: Settings) -> None:
        """Adopts the settings, and the default sharing that they allow."""
        self._settings = settings
        # Batch automatically only with retries and at least the default timeout. A batch waits for its slowest item,
        # and after a failure each call needs a retry of its own.
        is_patient = settings.timeout >= Settings.timeout and settings.retries > 0
        # Never batch automatically on a custom transport, which may add per-caller credentials or expect certain
        # routes.
        self._sharing = self._share(is_explicit=False) if is_patient and not self._has_own_transport else None

    def _share(self, *, is_explicit: bool) -> PerProcess[Sharing]:
        transports, settings, new_sharing = self._transports, self._settings, self._new_sharing
        return PerProcess(lambda: new_sharing(transports.get(), settings, is_explicit))

    def _with(self, *, timeout: float, retries: int) -> Self:
        """Returns a copy with another timeout and retry count, which shares this client's connections."""
        client = copy.copy(self)
        client._use(replace(self._settings, timeout=timeout, retries=retries))
        return client

    def with_shared_requests(self, enabled: bool = True) -> Self:
        """Returns a client that combines deletes, and creates that have an id, into batch requests.

        By default, only such creates are batched, and only while more than two are in progress. With `enabled=False`,
        the new client never batches and its calls are independent, so concurrent writes to one task can apply in any
        order. Either way it shares this client's connections.
        """
        client = copy.copy(self)
        client._sharing = self._share(is_explicit=True) if enabled else None
        return client


class Client(_BaseClient[httpx.BaseTransport, Transport]):
    """A blocking client. Threads may share one, and it works after a fork. Their concurrent creates share requests.

    Arguments and results are the API's fields, as typed dictionaries from `xcron.types`. A request may hold a
    `datetime`, `date` or `timedelta`; results hold strings. A run's id is its `fire_id`.

    Lists are iterators that fetch pages as needed. If part of the cluster did not respond, they raise
    `IncompleteListError` after the last item. To create many tasks, use `batch`.

    `timeout` is checked between reads, so a response that trickles can exceed it.
    """

    _new_transports = staticmethod(transports)
    _new_sharing = ThreadSharing

    def close(self) -> None:
        """Closes the connections."""
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    request = _method(_calls.request)
    create_task = _method(_calls.create_task)
    put_task = _method(_calls.put_task)
    patch_task = _method(_calls.patch_task)
    get_task = _method(_calls.get_task)
    delete_task = _method(_calls.delete_task)
    pause_task = _method(_calls.pause_task)
    resume_task = _method(_calls.resume_task)
    run_task = _method(_calls.run_task)
    touch_task = _method(_calls.touch_task)
    skip_next = _method(_calls.skip_next)
    backfill = _method(_calls.backfill)
    cancel_run = _method(_calls.cancel_run)
    list_periods = _iterator(_calls.list_periods)
    run_period = _method(_calls.run_period)
    resolve_period = _method(_calls.resolve_period)
    task_history = _iterator(_calls.task_history)
    explain_task = _method(_calls.explain_task)
    get_live_output = _method(_calls.get_live_output)
    send_job_output = _method(_calls.send_job_output)
    preview_task = _method(_calls.preview_task)
    preview_put = _method(_calls.preview_put)
    preview_patch = _method(_calls.preview_patch)
    preview_schedule = _method(_calls.preview_schedule)
    list_tasks = _iterator(_calls.list_tasks)
    batch = _method(_calls.batch)
    list_runs = _iterator(_calls.list_runs)
    list_failed = _iterator(_calls.list_failed)
    redrive = _method(_calls.redrive)
    resolve = _method(_calls.resolve)
    get_secrets = _method(_calls.get_secrets)
    list_calendars = _method(_calls.list_calendars)
    get_calendar = _method(_calls.get_calendar)
    put_calendar = _method(_calls.put_calendar)
    delete_calendar = _method(_calls.delete_calendar)
    list_flows = _method(_calls.list_flows)
    get_flow = _method(_calls.get_flow)
    put_flow = _method(_calls.put_flow)
    patch_flow = _method(_calls.patch_flow)
    pause_flow = _method(_calls.pause_flow)
    resume_flow = _method(_calls.resume_flow)
    list_channels = _method(_calls.list_channels)
    get_channel = _method(_calls.get_channel)
    put_channel = _method(_calls.put_channel)
    patch_channel = _method(_calls.patch_channel)
    delete_channel = _method(_calls.delete_channel)
    test_channel = _method(_calls.test_channel)
    list_alerts = _method(_calls.list_alerts)
    get_alert = _method(_calls.get_alert)
    put_alert = _method(_calls.put_alert)
    patch_alert = _method(_calls.patch_alert)
    delete_alert = _method(_calls.delete_alert)


class AsyncClient(_BaseClient[httpx.AsyncBaseTransport, AsyncTransport]):
    """An asyncio client, with the methods of `Client`. Use it on one event loop.

    The writes to one task are sent in the order in which their coroutines start to run. `asyncio.create_task`
    only schedules a coroutine, so a write that you await on the next line starts before it. Start both writes as
    asyncio tasks, or await the first.

    Concurrent creates share requests. Cancelling a write leaves its outcome unknown, so pass your own
    `idempotency_key` if you may repeat it.
    """

    _new_transports = staticmethod(async_transports)
    _new_sharing = AsyncSharing
    _is_ordered = True

    @cached_property
    def _order(self) -> PerProcess[WriteOrder]:
        namespace = self._settings.namespace
        return PerProcess(lambda: WriteOrder(namespace))

    async def _send[T](self, call: Call[T], earlier: Earlier) -> T:
        # A write that must wait for an earlier write to its task is never batched, so that it delays no other call.
        if self._sharing and not earlier:
            return cast(T, await self._sharing.get().send(call))
        return await send_async(self._transport, self._settings, call, earlier=earlier)

    def _blocking(self) -> Client:
        """Returns a blocking client with the same settings, for threads that may run before the event loop starts."""
        if self._has_own_transport:
            raise TypeError("timers call xcron from threads, so pass a blocking Client with your transport")
        client = Client(self._settings.endpoints, ca_file=self._ca_file)
        client._use(self._settings)
        return client

    def with_shared_requests(self, enabled: bool = True) -> Self:
        client = super().with_shared_requests(enabled)
        client._order, client._is_ordered = self._order, enabled
        return client

    async def aclose(self) -> None:
        """Closes the connections."""
        await self._transport.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    request = _async_method(_calls.request)
    create_task = _async_method(_calls.create_task)
    put_task = _async_method(_calls.put_task)
    patch_task = _async_method(_calls.patch_task)
    get_task = _async_method(_calls.get_task)
    delete_task = _async_method(_calls.delete_task)
    pause_task = _async_method(_calls.pause_task)
    resume_task = _async_method(_calls.resume_task)
    run_task = _async_method(_calls.run_task)
    touch_task = _async_method(_calls.touch_task)
    skip_next = _async_method(_calls.skip_next)
    backfill = _async_method(_calls.backfill)
    cancel_run = _async_method(_calls.cancel_run)
    list_periods = _async_iterator(_calls.list_periods)
    run_period = _async_method(_calls.run_period)
    resolve_period = _async_method(_calls.resolve_period)
    task_history = _async_iterator(_calls.task_history)
    explain_task = _async_method(_calls.explain_task)
    get_live_output = _async_method(_calls.get_live_output)
    send_job_output = _async_method(_calls.send_job_output)
    preview_task = _async_method(_calls.preview_task)
    preview_put = _async_method(_calls.preview_put)
    preview_patch = _async_method(_calls.preview_patch)
    preview_schedule = _async_method(_calls.preview_schedule)
    list_tasks = _async_iterator(_calls.list_tasks)
    batch = _async_method(_calls.batch)
    list_runs = _async_iterator(_calls.list_runs)
    list_failed = _async_iterator(_calls.list_failed)
    redrive = _async_method(_calls.redrive)
    resolve = _async_method(_calls.resolve)
    get_secrets = _async_method(_calls.get_secrets)
    list_calendars = _async_method(_calls.list_calendars)
    get_calendar = _async_method(_calls.get_calendar)
    put_calendar = _async_method(_calls.put_calendar)
    delete_calendar = _async_method(_calls.delete_calendar)
    list_flows = _async_method(_calls.list_flows)
    get_flow = _async_method(_calls.get_flow)
    put_flow = _async_method(_calls.put_flow)
    patch_flow = _async_method(_calls.patch_flow)
    pause_flow = _async_method(_calls.pause_flow)
    resume_flow = _async_method(_calls.resume_flow)
    list_channels = _async_method(_calls.list_channels)
    get_channel = _async_method(_calls.get_channel)
    put_channel = _async_method(_calls.put_channel)
    patch_channel = _async_method(_calls.patch_channel)
    delete_channel = _async_method(_calls.delete_channel)
    test_channel = _async_method(_calls.test_channel)
    list_alerts = _async_method(_calls.list_alerts)
    get_alert = _async_method(_calls.get_alert)
    put_alert = _async_method(_calls.put_alert)
    patch_alert = _async_method(_calls.patch_alert)
    delete_alert = _async_method(_calls.delete_alert)
