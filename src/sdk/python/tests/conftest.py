import asyncio
import os
import uuid

import httpx
import pytest
from support import Blocking, Recorder, cluster

import xcron
from xcron._httpx import AsyncHttpxTransport
from xcron.testing import serve

# The developer's settings for a real cluster must not reach a test.
for name in list(os.environ):
    if name.startswith("XCRON_") and name != "XCRON_BIN":
        del os.environ[name]


@pytest.fixture(params=["blocking", "asyncio"])
def connect(request):
    """Makes clients of either kind."""
    clients = []
    with asyncio.Runner() as runner:

        def connect(*args, **kwargs):
            if request.param == "blocking":
                clients.append(xcron.Client(*args, **kwargs))
            else:
                clients.append(Blocking(runner, xcron.AsyncClient(*args, **kwargs)))
            return clients[-1]

        yield connect
        for client in clients:
            client.close()


@pytest.fixture
def pool_on_httpx(monkeypatch):
    """Makes an asyncio client with default options send through httpx, where a test can intercept its requests."""
    monkeypatch.setattr(
        "xcron._drivers.AsyncPool", lambda tls: AsyncHttpxTransport(httpx.AsyncHTTPTransport(verify=tls))
    )


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    with cluster(tmp_path_factory.mktemp("node"), 1) as (node,):
        yield node


@pytest.fixture
def namespace():
    return uuid.uuid4().hex


@pytest.fixture(scope="session")
def sink():
    """The URL of a server that accepts callbacks."""
    with serve(Recorder()) as url:
        yield url
