"""The asyncio client's connections."""

import asyncio
from contextlib import closing, suppress

import pytest
from support import PATIENCE, reserved_address

import xcron


def test_concurrent_requests_reuse_a_hundred_connections():
    connections = []

    async def serve(reader, writer):
        connections.append(writer)
        with closing(writer), suppress(asyncio.IncompleteReadError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")

    async def main():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            async with xcron.AsyncClient(url, timeout=PATIENCE) as client:
                await asyncio.gather(*(client.get_task("a") for _ in range(150)))

    with pytest.MonkeyPatch.context() as patch:
        # On a busy machine, a timeout would open a further connection.
        patch.setattr("xcron._exchange.CONNECT_TIMEOUT", PATIENCE)
        asyncio.run(main())
    assert len(connections) == 100


def test_a_failed_request_frees_its_connection():
    async def main(address):
        async with xcron.AsyncClient(f"http://{address}", retries=0) as client:
            for _ in range(101):
                with pytest.raises(xcron.NotSentError) as caught:
                    await client.get_task("a")
                assert "busy" not in str(caught.value)

    with reserved_address() as address:
        asyncio.run(main(address))
