"""`log` and live output, against scripted nodes."""

import json
import logging
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from support import PATIENCE, SECRET, eventually, problem, signed
from test_jobs import INSTANCE, Nodes, cancel

import xcron
from xcron.types import OutputUpdate

MARK = "[earlier output omitted]"


class OutputNodes(Nodes):
    """Also records updates of live output. They are accepted, unless `respond_to_update` returns a response."""

    def __init__(self, respond_to_update: Callable[[], object] = lambda: None) -> None:
        super().__init__()
        self.respond_to_update = respond_to_update
        self.updates: list[OutputUpdate] = []
        self.urls: list[httpx.URL] = []

    def receive(self, request: httpx.Request) -> httpx.Response:
        if not request.url.path.endswith("/output"):
            return super().receive(request)

        self.urls.append(request.url)
        self.updates.append(json.loads(request.content))
        response = self.respond_to_update()
        return response if isinstance(response, httpx.Response) else httpx.Response(200, json={"kept": True})

    def run(self, text: str, until: Callable[[], object]) -> None:
        """Runs a job that logs the text and waits for the condition, and checks that the job succeeds."""

        def handler(job: xcron.Job) -> None:
            job.log(text)
            eventually(until)

        self.start(handler)
        assert self.outcome()["status"] == "succeeded"


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("xcron._output.FIRST_PAUSE_SECS", 0)
    monkeypatch.setattr("xcron._output.PAUSE_SECS", 0.02)
    monkeypatch.setattr("xcron._output.RESEND_SECS", 0)


def final_output(handler: Callable[[xcron.Job], object]) -> str:
    nodes = OutputNodes()
    nodes.start(handler)
    return nodes.outcome()["output"]


def test_unchanged_output_is_sent_again() -> None:
    nodes = OutputNodes()
    nodes.run("one\ntwo\n", until=lambda: len(nodes.updates) >= 2)
    assert nodes.updates[:2] == [{"output": "one\ntwo\n", "lines": 2, "claimant": nodes.claimants[0]}] * 2


def test_unchanged_output_is_not_sent_at_each_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("xcron._output.RESEND_SECS", PATIENCE)
    nodes = OutputNodes()
    nodes.run("one", until=lambda: nodes.updates and nodes.reports)
    assert len(nodes.updates) == 1


def test_long_output_is_cut_between_lines_and_counted_in_full() -> None:
    nodes = OutputNodes()
    nodes.run("账本 secret\n" * 5000, until=lambda: nodes.updates)
    assert nodes.updates[0]["output"].splitlines() == [MARK, *["账本 secret"] * 1168]
    assert nodes.updates[0]["lines"] == 5000


def test_a_failed_update_moves_to_the_next_origin() -> None:
    nodes = OutputNodes(lambda: httpx.Response(502))
    nodes.run("one", until=lambda: len(nodes.urls) >= 2)
    assert [url.host for url in nodes.urls[:2]] == ["a.test", "b.test"]


def test_a_node_without_the_route_gets_the_output_in_the_final_report() -> None:
    nodes = OutputNodes(lambda: problem(404, "not_found"))
    nodes.run("one", until=lambda: nodes.updates and nodes.reports)
    assert len(nodes.updates) == 1
    assert [report["status"] for _, report in nodes.reports if "output" in report] == ["succeeded"]


def test_a_hanging_update_holds_up_no_report() -> None:
    released = threading.Event()
    nodes = OutputNodes(released.wait)
    nodes.run("one", until=lambda: nodes.updates and len(nodes.reports) >= 2)
    assert len(nodes.updates) == 1
    released.set()


def test_a_cancelled_job_still_sends_output() -> None:
    def handler(job: xcron.Job) -> None:
        eventually(lambda: job.cancelled)
        job.log("stopping")
        eventually(lambda: nodes.updates)

    nodes = OutputNodes()
    nodes.respond = cancel
    nodes.start(handler)
    assert nodes.outcome()["output"] == f"stopping\n{INSTANCE}"


def test_output_follows_a_rerun_to_its_report_url() -> None:
    def has_moved() -> bool:
        nodes.start(id, token="second")
        return any("second" in url.path for url in nodes.urls)

    nodes = OutputNodes()
    nodes.run("one", until=has_moved)


def test_a_full_log_leaves_room_for_the_stack_trace() -> None:
    def handler(job: xcron.Job) -> None:
        job.log("line\n" * 5000)
        raise OSError("the ledger is locked")

    output = final_output(handler)
    assert "line\nTraceback" in output
    assert output.endswith(INSTANCE)
    assert len(output.encode()) <= 16 << 10


def test_threads_lose_no_lines() -> None:
    def handler(job: xcron.Job) -> None:
        with ThreadPoolExecutor(4) as pool:
            pool.map(job.log, range(1000))

    assert sorted(map(int, final_output(handler).split())) == list(range(1000))


def test_a_logging_handler_can_forward_to_the_job(caplog: pytest.LogCaptureFixture) -> None:
    def handler(job: xcron.Job) -> None:
        class Forwarder(logging.Handler):
            def emit(self, record: logging.LogRecord) -> None:
                job.log(record.getMessage())

        forwarder = Forwarder()
        logging.root.addHandler(forwarder)
        logging.info("once")
        logging.root.removeHandler(forwarder)

    caplog.set_level(logging.INFO)
    assert final_output(handler) == "once\n"


def test_a_plain_callback_logs_with_its_ids(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    xcron.Receiver(SECRET).handle(lambda run: run.log("100%s"), *signed())

    (record,) = [record for record in caplog.records if record.name == "xcron.run"]
    assert record.getMessage() == "run run1 of task task: 100%s"
    assert (record.xcron_task, record.xcron_run) == ("task", "run1")
