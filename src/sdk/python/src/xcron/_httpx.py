"""Sends requests through the httpx transport that a user has passed, for a proxy, a mock or tracing.

An `httpx.Client` around it would log every URL, and the report URL of a long job contains a secret token.
"""

import time
from contextlib import aclosing, closing

import httpx

from ._http import Request, Response


def _to_httpx(request: Request) -> httpx.Request:
    timeout = httpx.Timeout(request.timeout, connect=request.connect_timeout, pool=request.connect_timeout)
    return httpx.Request(
        request.method,
        request.endpoint + request.target,
        headers=request.headers,
        content=request.content,
        extensions={"timeout": timeout.as_dict()},
    )


def _without_body(request: Request, received: httpx.Response) -> Response:
    response = Response(request)
    response.status = received.status_code
    response.headers = {name.lower(): value for name, value in received.headers.raw}
    return response


class HttpxTransport:
    def __init__(self, transport: httpx.BaseTransport) -> None:
        self._transport = transport

    def send(self, request: Request) -> Response:
        deadline = time.monotonic() + request.timeout
        with closing(self._transport.handle_request(_to_httpx(request))) as received:
            response = _without_body(request, received)
            for chunk in received.iter_bytes():
                response.append(chunk)
                # Enforce the overall deadline here, because httpx's timeout applies to each read separately.
                if time.monotonic() > deadline:
                    raise TimeoutError
        return response

    def close(self) -> None:
        self._transport.close()


class AsyncHttpxTransport:
    def __init__(self, transport: httpx.AsyncBaseTransport) -> None:
        self._transport = transport

    async def send(self, request: Request) -> Response:
        async with aclosing(await self._transport.handle_async_request(_to_httpx(request))) as received:
            response = _without_body(request, received)
            async for chunk in received.aiter_bytes():
                response.append(chunk)
        return response

    async def aclose(self) -> None:
        await self._transport.aclose()
