"""Turns handlers into FastAPI or Starlette endpoints. Put these decorators below the route's decorator."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial

from starlette.requests import Request
from starlette.responses import Response

from . import _handlers
from ._receiver import BODY_BYTES_MAX, GRACE_SECS, Handler, JobHandler, Receiver

__all__ = ["callback", "lifespan", "long_job"]

type Endpoint = Callable[[Request], Awaitable[Response]]


def callback(receiver: Receiver, *, test_calls: bool = False) -> Callable[[Handler], Endpoint]:
    """Turns a handler that takes a `Run` into an endpoint, which responds when the handler has finished.

    Test calls (requests that a user sends through xcron to try out the receiver) reach the handler only with
    `test_calls`.
    """
    return lambda handler: _endpoint(partial(receiver.handle_async, test_calls=test_calls), handler)


def long_job(receiver: Receiver, *, test_calls: bool = False) -> Callable[[JobHandler], Endpoint]:
    """Turns a handler that takes a `Job` into an endpoint. The handler keeps running after the response."""
    receiver._require_origins()
    return lambda handler: _endpoint(partial(receiver.start_job_async, test_calls=test_calls), handler)


def lifespan(receiver: Receiver, grace: float = GRACE_SECS) -> Callable[[object], AbstractAsyncContextManager[None]]:
    """Returns a value for `FastAPI(lifespan=...)` that closes the receiver at shutdown.

    This is needed because uvicorn exits without running Python's exit handlers.
    """

    @asynccontextmanager
    async def run(_: object) -> AsyncIterator[None]:
        try:
            yield
        finally:
            await asyncio.to_thread(receiver.close, grace)

    return run


def _endpoint[H: Callable[..., object]](
    handle: Callable[[H, Mapping[str, str], bytes], Awaitable[_handlers.Response]], handler: H
) -> Endpoint:
    async def endpoint(request: Request) -> Response:
        body = bytearray()
        async for chunk in request.stream():
            body += chunk
            # Limit the read, because the sender is not authenticated yet. The receiver rejects an oversized body.
            if len(body) > BODY_BYTES_MAX:
                break
        response = await handle(handler, request.headers, bytes(body))
        if response is _handlers.DONE:
            # An ASGI server sends a body in a second write, which costs about as much as verifying the request.
            return Response()
        return Response(response.body, response.status, response.headers or None, media_type="application/json")

    # Not `functools.wraps`, with which FastAPI would take the handler's parameter for a request body.
    endpoint.__name__ = getattr(handler, "__name__", endpoint.__name__)
    endpoint.__doc__ = handler.__doc__
    return endpoint
