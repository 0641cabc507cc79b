"""Retries, failover and errors, against scripted responses."""

import pickle
import socket
from datetime import timedelta
from types import SimpleNamespace

import httpx
import pytest
from support import problem

import xcron
from xcron import _drivers

NODES = ["http://a.test", "http://b.test"]
LOST, REFUSED = httpx.ReadError("reset"), httpx.ConnectError("refused")


def ok(**fields):
    return httpx.Response(200, json=fields)


@pytest.fixture
def script(connect, monkeypatch):
    """A client whose attempts end as listed. It records its requests, and its pauses instead of making them."""

    def script(*outcomes, api=NODES, **options):
        seen, remaining = SimpleNamespace(requests=[], pauses=[]), list(outcomes)

        def respond(request):
            seen.requests.append(request)
            if isinstance(outcome := remaining.pop(0), Exception):
                raise outcome
            return outcome

        async def sleep(seconds):
            seen.pauses.append(seconds)

        monkeypatch.setattr(_drivers, "time", SimpleNamespace(sleep=seen.pauses.append, monotonic=lambda: 0))
        monkeypatch.setattr(_drivers, "asyncio", SimpleNamespace(sleep=sleep, timeout=_drivers.asyncio.timeout))
        return connect(api, transport=httpx.MockTransport(respond), **options), seen

    return script


def hosts(seen):
    return "".join(request.url.host[0] for request in seen.requests)


def keys(seen):
    return [request.headers["idempotency-key"] for request in seen.requests]


def test_a_write_keeps_its_key_across_retries(script):
    client, seen = script(LOST, problem(504, "unknown", "same_request", "unknown"), ok())
    client.run_task("a")
    assert (hosts(seen), len(set(keys(seen)))) == ("aba", 1)


def test_each_write_has_its_own_key(script):
    client, seen = script(ok(), ok(), ok())
    client.run_task("a")
    client.run_task("a")
    client.run_task("a", idempotency_key="mine")
    assert len(set(keys(seen))) == 3
    assert keys(seen)[2] == "mine"


def test_later_calls_start_at_the_node_that_worked(script):
    client, seen = script(REFUSED, ok(), ok())
    client.get_task("a")
    client.get_task("a")
    assert (hosts(seen), seen.pauses) == ("abb", [0])


def test_retries_are_bounded_and_back_off(script):
    client, seen = script(*[REFUSED] * 6)
    with pytest.raises(xcron.NotSentError):
        client.run_task("a")
    assert all(top / 2 <= pause <= top for pause, top in zip(seen.pauses, [0, 0.2, 0.4, 0.8, 1.6], strict=True))


def test_a_final_rejection_is_not_retried(script):
    client, _ = script(problem(409, "id_taken"))
    with pytest.raises(xcron.RejectedError, match="id_taken"):
        client.create_task()


def test_retry_after_is_obeyed_on_the_same_node(script):
    client, seen = script(problem(429, "too_many_requests", "after", headers={"retry-after": "7"}), ok())
    client.run_task("a")
    assert (hosts(seen), seen.pauses) == ("aa", [7])


def test_a_long_retry_after_is_left_to_the_caller(script):
    client, _ = script(problem(429, "quota_exceeded", "after", headers={"retry-after": "31"}))
    with pytest.raises(xcron.RejectedError) as caught:
        client.run_task("a")
    assert caught.value.retry_after == 31


@pytest.mark.parametrize("last", [REFUSED, problem(404, "task_not_found")], ids=["not sent", "rejected"])
def test_a_later_failure_does_not_hide_an_unknown_outcome(script, last):
    client, seen = script(LOST, last, retries=0)
    with pytest.raises(xcron.UnknownOutcomeError) as caught:
        client.run_task("a")
    assert caught.value.idempotency_key == keys(seen)[0]


def test_a_failed_item_of_a_repeated_batch_is_unknown(script):
    client, _ = script(LOST, ok(results=[{"problem": problem(503, "unavailable", "after").json()}]))
    assert client.batch([{"delete": "a"}])[0]["problem"]["certainty"] == "unknown"


UNREPEATABLE = {
    "redrive by filter": lambda client: client.redrive(since="2027-01-01T00:00:00Z"),
    "resolve by filter": lambda client: client.resolve(since="2027-01-01T00:00:00Z", note="by hand"),
    "test_channel": lambda client: client.test_channel("a"),
    "delete_channel": lambda client: client.delete_channel("a"),
    "delete_calendar": lambda client: client.delete_calendar("a"),
    "delete_alert": lambda client: client.delete_alert("a"),
    "request": lambda client: client.request("POST", "/v1/tokens", json={}),
}


@pytest.mark.parametrize("call", UNREPEATABLE.values(), ids=UNREPEATABLE)
def test_an_unrepeatable_write_is_sent_once(script, call):
    client, seen = script(LOST, ok())
    with pytest.raises(xcron.UnknownOutcomeError):
        call(client)
    assert hosts(seen) == "a"


def test_an_unrepeatable_write_is_retried_while_it_had_no_effect(script):
    client, _ = script(REFUSED, problem(503, "unavailable", "after"), ok(sent=True))
    assert client.test_channel("a") == {"sent": True}


def test_a_proxy_error_may_hide_a_write(script):
    client, _ = script(httpx.Response(502, text="Bad Gateway"))
    with pytest.raises(xcron.UnknownOutcomeError):
        client.test_channel("a")


def test_request_can_repeat_on_one_node(script):
    client, seen = script(LOST, ok())
    client.request("DELETE", "/v1/operations/1", idempotent=True, failover=False)
    assert hosts(seen) == "aa"


def test_a_read_is_never_unknown(script):
    client, _ = script(LOST, LOST, retries=0)
    with pytest.raises(xcron.NoResponseError):
        client.preview_schedule()


@pytest.mark.parametrize(("status", "text"), [(200, "<html>"), (200, "[]"), (404, "{}"), (307, "")])
def test_a_foreign_response_is_unexpected(script, status, text):
    client, _ = script(httpx.Response(status, text=text, headers={"location": NODES[1]}))
    with pytest.raises(xcron.UnexpectedResponseError):
        client.get_task("a")


def test_a_response_is_bounded(script):
    client, _ = script(ok(text="x" * 100), max_response_bytes=100)
    with pytest.raises(xcron.ResponseTooLargeError):
        client.get_task("a")


def test_a_silent_node_times_out(connect):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        client = connect(f"http://127.0.0.1:{silent.getsockname()[1]}", timeout=0.3, retries=0)
        # On a stalled machine, the shorter limit for connecting can come first.
        with pytest.raises((xcron.UnknownOutcomeError, xcron.NotSentError), match=r"(?i)time"):
            client.run_task("a")


def test_an_empty_page_does_not_end_a_list(script):
    client, _ = script(ok(tasks=[], next_page_token="1"), ok(tasks=["a"], next_page_token=None))
    assert list(client.list_tasks()) == ["a"]


def test_an_incomplete_list_says_so_at_its_end(script):
    client, seen = script(ok(tasks=[], next_page_token="1", incomplete=[{"group": 3}]), ok(tasks=["a"]))
    with pytest.raises(xcron.IncompleteListError):
        list(client.list_tasks())
    assert len(seen.requests) == 2


def test_a_duration_is_rounded_up(script):
    client, seen = script(ok())
    client.touch_task("a", after=timedelta(microseconds=1))
    assert seen.requests[0].content == b'{"after":"1ms"}'


def test_defaults_come_from_the_environment(script, monkeypatch):
    monkeypatch.setenv("XCRON_API", "http://c.test/, http://d.test/xcron")
    monkeypatch.setenv("XCRON_TOKEN", "xcron_1\n")
    monkeypatch.setenv("XCRON_NAMESPACE", "billing")
    client, seen = script(REFUSED, ok(), api=None)
    client.get_task("a")
    assert seen.requests[1].url == "http://d.test/xcron/v1/tasks/a?namespace=billing"
    assert seen.requests[1].headers["authorization"] == "Bearer xcron_1"


@pytest.mark.parametrize(
    "options",
    [{"api": []}, {"api": "a.test"}, {"api": "http://u:p@a.test"}, {"api": "http://a.test:x"}, {"token": "a\nb"}],
)
def test_invalid_settings_are_refused(script, options):
    with pytest.raises(ValueError, match=r"node|token"):
        script(**options)


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.get_task(""),
        lambda client: client.request("GET", ".b.test/"),
        lambda client: client.request("GET /", "/"),
        lambda client: client.request("GET", "/", headers={"a\r\nb": "c"}),
        lambda client: client.request("GET", "/", headers={"Content-Length": "1"}),
        lambda client: client.run_task("a", idempotency_key=""),
        lambda client: client.create_task(callback={"body": float("nan")}),
        lambda client: client.create_task(callback={"body": b"bytes"}),
    ],
)
def test_invalid_arguments_send_nothing(script, call):
    client, seen = script()
    with pytest.raises((ValueError, TypeError)):
        call(client)
    assert not seen.requests


def test_errors_survive_pickling():
    rejected = xcron.RejectedError(problem(409, "id_taken").json(), 1)
    for error in rejected, xcron.UnknownOutcomeError("lost", "key"), xcron.UnexpectedResponseError(502, b""):
        assert vars(pickle.loads(pickle.dumps(error))) == vars(error)
