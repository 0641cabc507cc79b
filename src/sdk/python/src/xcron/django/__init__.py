"""Turns handlers into Django views, and gives timers and the SQL store Django's connections."""

import inspect
import threading
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import wraps
from typing import Any

from asgiref.sync import async_to_sync
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.http import HttpRequest, HttpResponse
from django.views.decorators.csrf import csrf_exempt

from .._deadlines import current_deadline
from .._errors import DatabaseSetupError
from .._handlers import Response, resolve
from .._job import Job
from .._receiver import BODY_BYTES_MAX, Handler, JobHandler, Receiver
from .._run import Run
from .._sockets import DriverSocket
from .._transactions import Adapter, Database

__all__ = ["callback", "database", "long_job"]

type View = Callable[..., HttpResponse]


def callback(receiver: Receiver, *, test_calls: bool = False) -> Callable[[Handler], View]:
    """Turns a handler that takes a `Run` into a Django view.

    With `ATOMIC_REQUESTS`, each run gets its own transaction, which must commit before the run counts as done.
    """

    def decorate(handler: Handler) -> View:
        # `async_to_sync` runs an `async` handler's ORM calls on this thread, which has the transaction.
        call: Handler = async_to_sync(handler) if inspect.iscoroutinefunction(handler) else handler

        @wraps(handler)
        def work(run: Run) -> object:
            with _own_connections(), ExitStack() as stack:
                for connection in connections.all():
                    # Skip the transaction for `Timers.receive` (marked by `xcron_deduplicates`), which begins its own.
                    if connection.settings_dict["ATOMIC_REQUESTS"] and not hasattr(handler, "xcron_deduplicates"):
                        stack.enter_context(_atomic(connection.alias))
                return resolve(call(run))

        return _view(handler, lambda headers, body: receiver.handle(work, headers, body, test_calls=test_calls))

    return decorate


def long_job(receiver: Receiver, *, test_calls: bool = False) -> Callable[[JobHandler], View]:
    """Turns a handler that takes a `Job` into a Django view.

    The handler keeps running after the response, and must begin its own transactions.
    """
    receiver._require_origins()

    def decorate(handler: JobHandler) -> View:
        def work(job: Job) -> object:
            with _own_connections():
                return resolve(handler(job), None, lambda: job.cancelled)

        return _view(handler, lambda headers, body: receiver.start_job(work, headers, body, test_calls=test_calls))

    return decorate


def database(using: str = DEFAULT_DB_ALIAS, *, same_as: Collection[str] = ()) -> Database:
    """Returns the `Database` through which `Timers` and `SqlStore` use Django's connections.

    Pass `django.db.connections[using]` as their `tx`, inside `transaction.atomic(using)`. A connection with another
    name, host, port or options is refused, unless its alias is in `same_as`.
    """

    def checked(tx: Any) -> Any:
        alias = getattr(tx, "alias", using)
        if alias == using or alias in same_as:
            return tx
        theirs, ours = tx.settings_dict, connections[using].settings_dict
        is_elsewhere = any(theirs[setting] != ours[setting] for setting in ("HOST", "PORT", "OPTIONS"))
        if is_elsewhere or str(theirs["NAME"]) != str(ours["NAME"]):
            raise DatabaseSetupError(
                f"xcron's rows belong in the database {using!r}, but this connection is for {alias!r}. Pass "
                f"connections[{using!r}]; or, if both are one database, use database({using!r}, same_as=[{alias!r}])"
            )
        return tx

    @contextmanager
    def begin() -> Iterator[Any]:
        deadline = current_deadline()
        is_outermost = not connections[using].in_atomic_block
        with _own_connections(), transaction.atomic(using):
            if deadline and is_outermost:
                # The handler's own hooks run after this one, and may take longer than a commit.
                transaction.on_commit(deadline.lift, using)
            yield connections[using]

    def find_socket() -> Callable[[], DriverSocket]:
        wrapper = connections[using]
        persistent = DriverSocket(wrapper.connection)
        return lambda: persistent if wrapper.connection is persistent.driver else DriverSocket(wrapper.connection)

    return Adapter(begin, checked, _complete, find_socket=find_socket)


def _complete(handler: Awaitable[object]) -> object:
    """Awaits an `async` handler so that its ORM calls run on this thread, which has the transaction."""

    async def run() -> object:
        return await handler

    return async_to_sync(run)()


@contextmanager
def _atomic(using: str) -> Iterator[None]:
    with transaction.atomic(using):
        yield
        # This query fails if the handler swallowed a database error. Otherwise the block would roll back silently.
        with connections[using].cursor() as cursor:
            cursor.execute("SELECT 1")


@contextmanager
def _own_connections() -> Iterator[None]:
    """Closes an SDK thread's database connections after the block, because Django does so only for requests."""
    try:
        yield
    finally:
        if threading.current_thread().name.startswith("xcron-"):
            connections.close_all()


def _view(handler: object, handle: Callable[[Mapping[str, str], bytes], Response]) -> View:
    def view(request: HttpRequest, /, **_: object) -> HttpResponse:
        # Read the stream directly, because the size limit of `request.body` would reject a large batch.
        response = handle(dict(request.headers), request.read(BODY_BYTES_MAX + 1))
        return HttpResponse(
            response.body, status=response.status, content_type="application/json", headers=dict(response.headers)
        )

    view.__name__ = getattr(handler, "__name__", view.__name__)
    # Exempt the view from Django's login middleware: the signature authenticates the request.
    vars(view)["login_required"] = False
    for alias in connections:
        view = transaction.non_atomic_requests(alias)(view)
    return csrf_exempt(view)
