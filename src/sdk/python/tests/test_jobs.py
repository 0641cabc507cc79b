"""Long jobs, against scripted nodes."""

import json
import logging
import os
import socket
import sys
import threading
from datetime import UTC, datetime

import httpx
import pytest
from support import PATIENCE, SECRET, TEST_ID, eventually, problem, signed

import xcron

INSTANCE = f"Instance: {socket.gethostname()} (pid {os.getpid()})"


class Nodes:
    """Records reports. They are accepted, unless `claim` or, once that has won, `respond` returns another response."""

    def __init__(self, respond=lambda url, report: None, claim=lambda: None, **options):
        self.respond, self.reports = respond, []
        self.claim, self.claimants, self.winners = claim, [], set()
        transport = httpx.MockTransport(self.receive)
        self.receiver = xcron.Receiver(SECRET, origins="http://a.test,http://b.test", transport=transport, **options)

    def receive(self, request):
        report = json.loads(request.content)
        assert "status" not in report or request.headers["xcron-job-heartbeat"] == "60"
        claimant = report.pop("claimant", None)
        if claimant not in self.winners and report["status"] == "running":
            self.claimants.append(claimant)
            if response := self.claim():
                return response
            self.winners.add(claimant)
            return httpx.Response(200, json={"cancel": False, "fence": 7})
        self.reports.append((request.url, report))
        return self.respond(request.url, report) or httpx.Response(200, json={"cancel": False})

    def start(self, handler, id="run1", token="first", url=None, **options):
        headers = {
            "xcron-report-url": url or f"http://unlisted.test/v1/reports/{id}.{token}",
            "xcron-report-origins": "http://unlisted.test",
            "xcron-job-heartbeat": "1",
        }
        return self.receiver.start_job(handler, *signed(id=id, extra=headers), **options).status

    def finals(self):
        return [(url, report) for url, report in self.reports if report["status"] != "running"]

    def outcome(self):
        eventually(self.finals)
        assert self.receiver.close(PATIENCE)
        return self.finals()[-1][1]


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """The response waits for the claim, however slow this machine is."""
    monkeypatch.setattr("xcron._receiver.CLAIM_WAIT_SECS_MAX", PATIENCE)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr("xcron._receiver.CLAIM_WAIT_SECS_MAX", 0)


def cancel(*_):
    return httpx.Response(200, json={"cancel": True})


@pytest.fixture
def gate():
    """Holds a job until it is set."""
    event = threading.Event()
    yield event
    event.set()


def test_the_handler_starts_with_the_fence_of_its_claim():
    nodes = Nodes()
    nodes.start(lambda job: str(job.fence))
    assert nodes.outcome()["output"] == "7"


def test_a_loser_starts_reports_and_remembers_nothing():
    nodes, jobs = Nodes(claim=cancel), []
    assert [nodes.start(jobs.append), nodes.start(jobs.append)] == [202, 202]
    assert nodes.receiver.close(PATIENCE)
    assert (jobs, nodes.reports, len(set(nodes.claimants))) == ([], [], 2)


@pytest.mark.usefixtures("impatient")
def test_a_claim_without_an_answer_is_repeated_after_the_response(gate):
    nodes, jobs = Nodes(claim=lambda: not gate.is_set() and httpx.Response(504)), []
    assert nodes.start(jobs.append) == 202
    eventually(lambda: len(nodes.claimants) > 2)
    assert not jobs
    gate.set()
    assert (nodes.outcome(), len(set(nodes.claimants))) == ({"status": "succeeded"}, 1)


@pytest.mark.usefixtures("impatient")
def test_a_job_that_is_still_claiming_does_not_stand_in_for_its_rerun(gate):
    nodes = Nodes(claim=lambda: gate.wait() and None)
    assert [nodes.start(id, token=token) for token in ("first", "second")] == [202, 409]


@pytest.mark.usefixtures("impatient")
def test_closing_fails_a_claim_that_may_have_won():
    nodes, jobs = Nodes(claim=lambda: httpx.Response(504)), []
    nodes.start(jobs.append)
    nodes.receiver.close(0)
    assert (nodes.outcome()["status"], jobs) == ("failed", [])


@pytest.mark.parametrize("refusal", [(403, "bad_report_url"), (400, "malformed")])
def test_a_refused_claim_fails_the_request(refusal):
    nodes, jobs = Nodes(claim=lambda: problem(*refusal)), []
    assert (nodes.start(jobs.append), jobs) == (500, [])
    assert all(nodes.claimants)


def test_a_running_job_claims_its_rerun():
    nodes = Nodes(lambda url, _: "second" in url.path and httpx.Response(200, json={"cancel": False, "fence": 8}))
    nodes.start(lambda job: eventually(lambda: job.fence == 8))
    nodes.start(id, token="second")
    assert (nodes.outcome(), len(nodes.claimants)) == ({"status": "succeeded"}, 1)


def test_a_cancel_for_a_replaced_url_does_not_stop_the_job():
    def handler(job):
        job.progress(0)
        eventually(lambda: len(nodes.reports) >= 2)
        job.raise_if_cancelled()

    nodes = Nodes(lambda url, _: "first" in url.path and nodes.start(id, token="second") and cancel())
    nodes.start(handler)
    assert nodes.outcome()["status"] == "succeeded"


def test_heartbeats_go_on_while_the_job_is_stopping():
    def handler(job):
        job.progress(0)
        eventually(lambda: len(nodes.reports) >= 3)
        job.raise_if_cancelled()

    nodes = Nodes(cancel)
    nodes.start(handler)
    assert nodes.outcome()["message"] == "cancelled"


def test_no_pause_between_reports_exceeds_five_seconds(monkeypatch):
    pauses = []
    nodes = Nodes(lambda *_: len(pauses) < 10 and httpx.Response(503, headers={"retry-after": "30"}))
    monkeypatch.setattr(nodes.receiver._give_up, "wait", pauses.append)
    nodes.start(id)
    nodes.outcome()
    assert max(pauses) <= 5


def test_a_test_call_is_neither_claimed_nor_reported():
    nodes = Nodes()
    assert nodes.start(lambda job: job.progress(1), id=TEST_ID, test_calls=True) == 200
    assert nodes.claimants == nodes.reports == []


def test_a_returned_string_is_the_output():
    nodes = Nodes()
    assert nodes.start(lambda job: "done") == 202
    assert nodes.outcome() == {"status": "succeeded", "output": "done"}


@pytest.mark.parametrize(("handler", "error"), [(lambda _: 1 / 0, "ZeroDivisionError"), (sys.exit, "SystemExit")])
def test_an_exception_is_reported(handler, error):
    nodes = Nodes()
    nodes.start(handler)
    outcome = nodes.outcome()
    assert (outcome["status"], outcome["message"].partition(":")[0]) == ("failed", error)


def test_texts_are_cut_to_the_limits_in_bytes():
    nodes = Nodes()
    nodes.start(lambda job: job.progress(message="长" * 1024) or "长" * 16384 + "\ud800end")
    outcome = nodes.outcome()
    assert len(outcome["message"].encode()) == 1023
    assert outcome["output"] == "[earlier output omitted]\n" + "长" * 5451 + "?end"


def test_heartbeats_go_on_while_the_handler_blocks():
    def handler(job):
        with job.heartbeat():
            eventually(lambda: len(nodes.reports) >= 3)

    nodes = Nodes()
    nodes.start(handler)
    assert nodes.outcome() == {"status": "succeeded"}


def test_a_failed_heartbeat_does_not_end_the_job():
    def handler(job):
        job.progress(0.5)
        eventually(lambda: len(nodes.reports) >= 3)

    nodes = Nodes(lambda _, report: report["status"] == "running" and httpx.Response(502))
    nodes.start(handler)
    assert nodes.outcome() == {"status": "succeeded", "progress": 0.5}


def test_a_cancel_stops_the_handler():
    def handler(job):
        with job.heartbeat():
            job.sleep(PATIENCE)

    nodes = Nodes(cancel)
    nodes.start(handler)
    assert nodes.outcome() == {"status": "failed", "message": "cancelled", "output": INSTANCE}


def test_the_final_report_is_repeated_until_it_is_accepted():
    failures = [httpx.Response(502), problem(503, "unavailable", "after"), problem(403, "bad_report_url")]
    failures.append(httpx.Response(200, json={}))
    nodes = Nodes(lambda *_: failures and failures.pop())
    nodes.start(id)
    nodes.outcome()
    assert len(nodes.finals()) == 5


def test_a_report_that_every_origin_refuses_is_given_up():
    nodes = Nodes(lambda *_: problem(403, "report_url_expired"))
    nodes.start(id)
    nodes.outcome()
    assert [url.host for url, _ in nodes.reports] == ["a.test", "b.test"]


def test_reports_go_only_to_listed_origins():
    nodes = Nodes()
    nodes.start(id)
    nodes.outcome()
    assert [url for url, _ in nodes.reports] == ["http://a.test/v1/reports/run1.first"]


def test_the_report_url_is_not_logged(caplog):
    caplog.set_level(logging.DEBUG)
    nodes = Nodes(lambda *_: problem(403, "bad_report_url"))
    nodes.start(id, token="credential")
    nodes.outcome()
    assert "run1" in caplog.text
    assert "credential" not in caplog.text


@pytest.mark.parametrize("path", ["/v1/tasks/a/run", "/v1/reports/run2.x", "/v1/reports/run1.x/../../tasks"])
def test_a_report_url_of_another_run_or_route_is_refused(path):
    assert Nodes().start(id, url=f"http://a.test{path}") == 400


def test_a_task_without_completion_is_told_so():
    assert b"callback.completion" in Nodes().receiver.start_job(id, *signed()).body


def test_a_repeat_redirects_the_running_job(gate):
    nodes = Nodes()
    assert [nodes.start(lambda _: gate.wait(), token=token) for token in ("first", "second")] == [202, 202]
    gate.set()
    nodes.outcome()
    assert [url.path for url, _ in nodes.finals()] == ["/v1/reports/run1.second"]


def test_forged_repeats_do_not_lose_the_result(gate):
    nodes = Nodes(lambda url, _: "forged" in url.path and problem(403, "bad_report_url"))
    for token in ["first", *(f"forged{n}" for n in range(10))]:
        nodes.start(lambda _: gate.wait(), token=token)
    gate.set()
    nodes.outcome()
    assert nodes.finals()[-1][0].path == "/v1/reports/run1.first"


@pytest.mark.parametrize(("handler", "status"), [(id, 200), (lambda _: 1 / 0, 202)], ids=["succeeded", "failed"])
def test_only_a_failed_job_runs_again(handler, status):
    nodes = Nodes()
    nodes.start(handler)
    eventually(nodes.finals)
    assert nodes.start(id, token="second") == status


def test_a_job_of_another_process_is_not_acknowledged(gate):
    store = xcron.MemoryStore()
    Nodes(store=store).start(lambda _: gate.wait())
    assert Nodes(store=store).start(id) == 409


def test_a_job_beyond_the_limit_runs_later(gate):
    nodes = Nodes(max_jobs=1)
    nodes.start(lambda _: gate.wait())
    assert nodes.start(id, id="run2") == 429
    gate.set()
    eventually(lambda: nodes.start(id, id="run2") == 202)


def test_closing_cancels_the_jobs_that_outlast_it():
    nodes = Nodes()
    nodes.start(lambda job: job.sleep(PATIENCE))
    assert not nodes.receiver.close(0)
    assert nodes.outcome()["message"] == "cancelled"


def test_a_closed_receiver_starts_no_job():
    nodes = Nodes()
    nodes.receiver.close()
    assert nodes.start(id) == 429


@pytest.fixture
def job():
    due = datetime(2027, 1, 1, tzinfo=UTC)
    return xcron.Job(id="a", namespace="default", task="a", due=due, attempt=1, generation=1, body=b"")


def test_a_job_can_be_constructed_for_a_unit_test(job):
    with job.heartbeat():
        job.progress(1)
    assert not job.cancelled


@pytest.mark.parametrize("fraction", [-0.1, 40, float("nan")])
def test_progress_is_a_fraction(job, fraction):
    with pytest.raises(ValueError, match="from 0 to 1"):
        job.progress(fraction)


def test_a_failure_has_its_cause_its_instance_and_a_bounded_trace() -> None:
    def clear(_: xcron.Job) -> None:
        raise RuntimeError("长" * 20_000) from OSError("the ledger is locked")

    nodes = Nodes()
    nodes.start(clear)
    outcome = nodes.outcome()
    assert outcome["message"].endswith("(caused by OSError: the ledger is locked)")
    assert "in clear" in outcome["output"]
    assert outcome["output"].endswith(INSTANCE)
    assert len(outcome["output"].encode()) <= 8192


def test_with_require_progress_a_job_that_hangs_goes_silent() -> None:
    def handler(job: xcron.Job) -> None:
        job.progress(0.5)
        eventually(lambda: any("progress" in report for _, report in nodes.reports))
        job.sleep(1.5)

    nodes = Nodes(require_progress=True)
    nodes.start(handler)
    nodes.outcome()
    assert [report["status"] for _, report in nodes.reports if "progress" in report] == ["running", "succeeded"]


def test_require_progress_spares_a_quiet_job_and_a_heartbeat_block() -> None:
    def handler(job: xcron.Job) -> None:
        eventually(lambda: len(nodes.reports) >= 2)
        job.progress(0.5)
        with job.heartbeat():
            eventually(lambda: len(nodes.reports) >= 6)

    nodes = Nodes(require_progress=True)
    nodes.start(handler)
    assert nodes.outcome()["status"] == "succeeded"
