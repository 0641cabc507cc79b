"""The order in which waiting callbacks get the slots of a process. The conformance suite checks the limits."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from support import PATIENCE, eventually

from xcron._admission import Slots
from xcron._handlers import BusyError

LIMIT = 4


class Process(ExitStack):
    """Two releases and a price are running, which leaves one slot."""

    def __init__(self) -> None:
        super().__init__()
        self.slots = Slots()
        self.started: list[str] = []
        self.pool = self.enter_context(ThreadPoolExecutor(LIMIT))
        for handler in "release", "release", "price":
            self.enter_context(self.slots.take(handler, LIMIT))

    def queue(self, handler: str, name: str) -> None:
        def call() -> None:
            with self.slots.take(handler, LIMIT):
                self.started.append(name)

        before = len(self.slots._waiting)
        self.pool.submit(call)
        eventually(lambda: len(self.slots._waiting) > before)


@pytest.fixture
def process(monkeypatch: pytest.MonkeyPatch) -> Iterator[Process]:
    monkeypatch.setattr("xcron._admission.WAIT_SECS_MAX", PATIENCE)
    with Process() as process:
        yield process


def test_a_slot_goes_to_the_handler_with_fewer_calls_and_then_to_the_oldest(process: Process) -> None:
    with process.slots.take("release", LIMIT):
        process.queue("release", "older")
        process.queue("release", "newer")
        process.queue("price", "price")

    process.pool.shutdown()
    assert process.started == ["price", "older", "newer"]


def test_no_more_callbacks_wait_than_the_limit(process: Process) -> None:
    with process.slots.take("release", LIMIT):
        for _ in range(LIMIT):
            process.queue("release", "waiting")
        with pytest.raises(BusyError):
            process.enter_context(process.slots.take("release", LIMIT))

    process.pool.shutdown()
    assert len(process.started) == LIMIT
