"""Turns handlers into Flask views. Put these decorators below the route's decorator."""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial, wraps
from typing import Any

from flask import Flask, Response, current_app, request

from . import _handlers
from ._guards import forbid_commit
from ._job import Job
from ._receiver import BODY_BYTES_MAX, Handler, JobHandler, Receiver
from ._run import Run
from ._transactions import Adapter, Database

__all__ = ["callback", "database", "long_job"]

type View = Callable[..., Response]


def callback(receiver: Receiver, *, test_calls: bool = False) -> Callable[[Handler], View]:
    """Turns a handler that takes a `Run` into a view, which responds when the handler has finished.

    Test calls (requests that a user sends through xcron to try out the receiver) reach the handler only with
    `test_calls`.
    """

    def decorate(handler: Handler) -> View:
        @wraps(handler)
        def work(run: Run) -> object:
            return _as_response(_handlers.resolve(handler(run)))

        return _view(handler, partial(receiver.handle, work, test_calls=test_calls))

    return decorate


def long_job(receiver: Receiver, *, test_calls: bool = False) -> Callable[[JobHandler], View]:
    """Turns a handler that takes a `Job` into a view.

    The handler keeps running after the response, in its own application context.
    """
    receiver._require_origins()

    def decorate(handler: JobHandler) -> View:
        def start(headers: Mapping[str, str], body: bytes) -> _handlers.Response:
            # The job needs its own context, because the request's context and database session end with the response.
            context = current_app.app_context()

            def work(job: Job) -> object:
                with context:
                    return _as_response(_handlers.resolve(handler(job), None, lambda: job.cancelled))

            return receiver.start_job(work, headers, body, test_calls=test_calls)

        return _view(handler, start)

    return decorate


def database(app: Flask, db: Any, *, bind_key: str | None = None) -> Database:
    """Returns the `Database` through which `Timers` and `SqlStore` use Flask-SQLAlchemy.

    Pass `db.session` as their `tx`; handlers may use it too. `bind_key` selects the database that has both your data
    and xcron's tables.
    """

    @contextmanager
    def begin() -> Iterator[Any]:
        # Each application context has its own session, and rolls it back when the context ends.
        # Within the transaction's block, SQLAlchemy refuses to begin another one after a handler's rollback.
        with app.app_context(), db.session().get_transaction() or db.session.begin():
            yield db.session

    def connection(tx: Any) -> Any:
        if bind_key is None or not hasattr(tx, "get_bind"):
            return tx
        return tx.connection(bind_arguments={"bind": db.engines[bind_key]})

    return Adapter(begin, connection, guard=forbid_commit)


def _as_response(result: object) -> object:
    """Converts Flask's tuple results, such as `(body, 500)`, so that an error status counts as a failure."""
    match result:
        case tuple((str() | bytes() | dict() | list() | Response(), int() | str() as status, *_)):
            code = re.match(r"[45][0-9][0-9]\b", str(status))
            return Response(status=int(code[0])) if code else None
        case tuple((Response() as response, _)):
            return response
    return result


def _view(handler: object, handle: Callable[[Mapping[str, str], bytes], _handlers.Response]) -> View:
    def view(**_: object) -> Response:
        # Limit the read, because the sender is not authenticated yet. The receiver rejects an oversized body.
        request.max_content_length = BODY_BYTES_MAX + 1
        response = handle(dict(request.headers), request.get_data())
        return Response(response.body, response.status, dict(response.headers), mimetype="application/json")

    # Flask derives the endpoint's name from the view's name.
    view.__name__ = getattr(handler, "__name__", view.__name__)
    view.__doc__ = handler.__doc__
    return view
