"""The runs of a batch are handled concurrently, wherever single requests would have been."""

import asyncio
import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import flask
import pytest
from support import PATIENCE, SECRET, batch_of

import xcron
import xcron.flask


def failed(response: xcron.Response) -> list[str]:
    return json.loads(response.body)["failed"]


def handle_async(receiver: xcron.Receiver, handler: Callable[..., object], *request: Any) -> list[str]:
    return failed(asyncio.run(asyncio.wait_for(receiver.handle_async(handler, *request), PATIENCE)))


def test_async_handlers_run_together() -> None:
    barrier = asyncio.Barrier(8)

    async def handler(_: xcron.Run) -> None:
        await barrier.wait()

    assert handle_async(xcron.Receiver(SECRET), handler, *batch_of("abcdefgh")) == []


def test_blocking_handlers_run_together_beside_an_event_loop() -> None:
    barrier = threading.Barrier(8, timeout=PATIENCE)

    assert handle_async(xcron.Receiver(SECRET), lambda _: barrier.wait(), *batch_of("abcdefgh")) == []


def test_helpers_join_the_thread_of_the_request() -> None:
    barrier = threading.Barrier(8, timeout=PATIENCE)

    assert failed(xcron.Receiver(SECRET).handle(lambda _: barrier.wait(), *batch_of("abcdefgh"), any_thread=True)) == []


@pytest.mark.parametrize(("options", "any_thread"), [({}, False), ({"batch_concurrency": 0}, True)])
def test_a_batch_can_stay_on_the_thread_of_its_request(options: dict[str, int], any_thread: bool) -> None:
    before, threads = set(threading.enumerate()), set()
    receiver = xcron.Receiver(SECRET, **options)

    receiver.handle(lambda _: threads.update(threading.enumerate()), *batch_of("abc"), any_thread=any_thread)

    assert [thread for thread in threads - before if thread.name.startswith("xcron-")] == []


@pytest.mark.parametrize(
    ("options", "expected"), [({"max_threads": 3}, 3), ({"batch_concurrency": 2}, 4), ({"batch_concurrency": 0}, 2)]
)
def test_two_batches_keep_to_their_limit(options: dict[str, int], expected: int) -> None:
    receiver, running, counts = xcron.Receiver(SECRET, **options), set(), []

    async def handler(run: xcron.Run) -> None:
        running.add(run.id)
        counts.append(len(running))
        for _ in range(50):
            await asyncio.sleep(0)
        running.remove(run.id)

    async def main() -> None:
        await asyncio.gather(*(receiver.handle_async(handler, *batch_of(ids)) for ids in ("abcde", "fghij")))

    asyncio.run(main())
    assert (len(counts), max(counts)) == (10, expected)


def test_a_long_batch_lets_other_requests_use_the_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("xcron._batch.TURN_SECS", -1)
    receiver, order, both_queued = xcron.Receiver(SECRET, max_threads=1), [], threading.Event()

    def handler(run: xcron.Run) -> None:
        both_queued.wait(PATIENCE)
        order.append(run.id)

    async def main() -> None:
        requests = asyncio.gather(*(receiver.handle_async(handler, *batch_of(ids)) for ids in ("abc", "x")))
        await asyncio.sleep(0)
        both_queued.set()
        await requests

    asyncio.run(main())
    assert (sorted(order), order[-1]) == (list("abcx"), "c")


def test_an_async_run_that_hangs_does_not_hold_up_its_batch() -> None:
    async def handler(run: xcron.Run) -> None:
        if run.id == "a":
            await asyncio.Event().wait()

    assert handle_async(xcron.Receiver(SECRET), handler, *batch_of("abc", timeout="2")) == ["a"]


def test_a_handler_that_awaits_something_cancelled_fails_alone(caplog: pytest.LogCaptureFixture) -> None:
    async def handler(run: xcron.Run) -> None:
        if run.id == "b":
            raise asyncio.CancelledError

    assert handle_async(xcron.Receiver(SECRET), handler, *batch_of("abc")) == ["b"]
    assert "run b of task b failed" in caplog.text


def test_an_empty_batch_ends() -> None:
    assert handle_async(xcron.Receiver(SECRET), asyncio.sleep, *batch_of("")) == []


def test_a_store_that_may_block_stays_off_the_event_loop() -> None:
    threads = []

    class Store(xcron.MemoryStore):
        def finish(self, run: xcron.Run, succeeded: bool) -> None:
            threads.append(threading.current_thread())

    async def handler(_: xcron.Run) -> None:
        pass

    handle_async(xcron.Receiver(SECRET, store=Store()), handler, *batch_of("a"))
    assert [thread is threading.current_thread() for thread in threads] == [False]


def post_to_flask(app: flask.Flask, handler: Callable[..., object], is_threaded: bool) -> list[str]:
    app.post("/")(xcron.flask.callback(xcron.Receiver(SECRET))(handler))
    headers, body = batch_of("abc")
    response = app.test_client().post("/", headers=headers, data=body, multithread=is_threaded)
    return response.json["failed"]


def test_flask_keeps_a_batch_on_the_thread_that_its_middleware_has_prepared() -> None:
    app, state = flask.Flask("shop"), threading.local()
    app.before_request(lambda: setattr(state, "tenant", "acme"))
    before, threads = set(threading.enumerate()), set()

    def handler(_: xcron.Run) -> None:
        threads.update(threading.enumerate())
        assert state.tenant == "acme"

    assert post_to_flask(app, handler, is_threaded=True) == []
    assert [thread for thread in threads - before if thread.name.startswith("xcron-")] == []


def test_django(tmp_path: Path) -> None:
    """Django's settings are global, so its cases have a process of their own."""
    cases = Path(__file__).with_name("django_batch_cases.py")
    environment = os.environ | {"DATABASE": str(tmp_path / "db")}

    subprocess.run([sys.executable, cases], env=environment, check=True)
