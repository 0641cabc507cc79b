"""Threads with one blocking client share requests, and each call still ends as it would alone."""

import json
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest
from support import PATIENCE, Node, eventually

import xcron
from xcron._http import Request, Response
from xcron._pool import Pool

TASK = {"schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9000/"}}
CREATED = [{"id": name, "revision": 1} for name in "abc"]


class Interrupt(BaseException):
    """What a signal handler raises."""


class Traffic:
    """A client with as many requests in flight as it sends at once. Further creates are queued until `release`."""

    def __init__(self, client: xcron.Client, threads: ThreadPoolExecutor) -> None:
        self.client, self.threads = client, threads
        # The ids in each request that is not held back.
        self.sent: list[list[str]] = []
        self.after_batch: Callable[[], None] = lambda: None
        self.held: list[Request] = []
        self.released = threading.Event()

    def intercept(self, request: Request, send: Callable[[], Response]) -> Response:
        if b"held" in request.content:
            self.held.append(request)
            assert self.released.wait(PATIENCE)
            return send()

        body = json.loads(request.content)
        self.sent.append([item["id"] for item in body] if isinstance(body, list) else [body["id"]])
        response = send()
        if isinstance(body, list):
            self.after_batch()
        return response

    def hold_requests(self) -> None:
        for count in range(1, 5):
            self.threads.submit(self.client.create_task, id=f"held-{count}", **TASK)
            eventually(lambda count=count: len(self.held) == count)

    def queue(self, name: str, task: dict[str, Any] = TASK) -> Future[Any]:
        call = self.threads.submit(self.client.create_task, id=name, **task)
        sharing = self.client._sharing.get()
        eventually(lambda: any(json.loads(caller.item)["id"] == name for caller in sharing._waiting))
        return call

    def release(self, calls: list[Future[Any]]) -> list[object]:
        """Returns each call's result, or the class of its exception."""
        self.released.set()
        return [type(call.exception()) if call.exception(PATIENCE) else call.result() for call in calls]


@pytest.fixture
def traffic(node: Node, namespace: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Traffic]:
    with xcron.Client(node.url, namespace=namespace, timeout=PATIENCE) as client, ThreadPoolExecutor(10) as threads:
        traffic, real = Traffic(client, threads), Pool.send
        monkeypatch.setattr(Pool, "send", lambda pool, request: traffic.intercept(request, lambda: real(pool, request)))
        monkeypatch.setattr("xcron._sharing.GATHER_SECONDS", 2 * PATIENCE)

        traffic.hold_requests()
        yield traffic
        traffic.released.set()


def raising(error: BaseException) -> Callable[[], None]:
    def fail() -> None:
        raise error

    return fail


def test_the_first_two_creates_travel_alone_and_none_waits_for_company(traffic: Traffic) -> None:
    assert [request.target.startswith("/v1/tasks:batch") for request in traffic.held] == [False, False, True, True]


def test_queued_creates_share_a_request_and_each_has_its_own_result(traffic: Traffic) -> None:
    calls = [traffic.queue(name) for name in "abc"]

    assert (traffic.release(calls), traffic.sent) == (CREATED, [["a", "b", "c"]])


def test_a_wrong_create_fails_alone(traffic: Traffic) -> None:
    calls = [traffic.queue("wrong", {}), traffic.queue("a")]

    assert traffic.release(calls) == [xcron.RejectedError, CREATED[0]]


def test_after_a_lost_response_each_create_continues_alone_and_keeps_its_certainty(traffic: Traffic) -> None:
    traffic.after_batch = raising(ConnectionResetError())
    calls = [traffic.queue("a"), traffic.queue("wrong", {})]

    assert traffic.release(calls) == [CREATED[0], xcron.UnknownOutcomeError]


def test_the_others_continue_in_doubt_if_the_sending_thread_is_interrupted(traffic: Traffic) -> None:
    traffic.after_batch = raising(Interrupt())
    calls = [traffic.queue("a"), traffic.queue("b"), traffic.queue("wrong", {})]

    assert traffic.release(calls) == [Interrupt, CREATED[1], xcron.UnknownOutcomeError]


def test_a_full_batch_leaves_while_others_are_in_flight(traffic: Traffic, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("xcron._sharing.ITEMS_MAX", 2)
    traffic.queue("a")

    assert (traffic.client.create_task(id="b", **TASK), traffic.sent) == (CREATED[1], [["a", "b"]])


def test_a_create_does_not_wait_for_batches_that_hang(traffic: Traffic, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("xcron._sharing.GATHER_SECONDS", 0)

    assert traffic.threads.submit(traffic.client.create_task, id="a", **TASK).result(PATIENCE / 2) == CREATED[0]


def test_sharing_can_be_turned_off(traffic: Traffic) -> None:
    traffic.after_batch = raising(Interrupt())

    assert traffic.client.with_shared_requests(False).create_task(id="a", **TASK) == CREATED[0]
