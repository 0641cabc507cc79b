"""Each typed call against a real node, with both clients."""

import inspect
from datetime import UTC, date, datetime, timedelta

import flask
import httpx
import pytest
from support import eventually, reserved_address

import xcron
from xcron.testing import serve

FUTURE = datetime(2099, 1, 1, 8, tzinfo=UTC)


@pytest.fixture
def client(connect, node, namespace, request):
    """With a team's token of the weakest scope that the test needs. Without a scope it is an operator."""
    token = None
    if scope := getattr(request, "param", "write"):
        wanted = {"name": namespace, "scope": scope, "namespace": namespace}
        token = httpx.post(f"{node.url}/v1/tokens", json=wanted, trust_env=False).json()["token"]
    return connect(node.url, namespace=namespace, token=token)


def needs(scope):
    return pytest.mark.parametrize("client", [scope], indirect=True)


@pytest.fixture
def later(sink):
    return {"schedule": {"at": FUTURE}, "callback": {"url": sink}}


def refusal(call, *args, **kwargs):
    with pytest.raises(xcron.RejectedError) as caught:
        call(*args, **kwargs)
    return caught.value


def test_both_clients_have_the_same_methods():
    def methods(kind):
        names = {name for name in vars(kind) if not name.startswith("_")} - {"close", "aclose", "with_shared_requests"}
        return {name: (getattr(kind, name).__name__, inspect.signature(getattr(kind, name))) for name in names}

    assert methods(xcron.Client) == methods(xcron.AsyncClient)
    assert all(name == own for name, (own, _) in methods(xcron.Client).items())


def test_a_task_is_created_in_the_namespace(client, later, namespace):
    task = client.get_task(client.create_task(**later)["id"])
    assert (task["namespace"], task["next_due_at"]) == (namespace, "2099-01-01T08:00:00.000Z")


def test_a_time_with_microseconds_is_never_early(client, sink):
    at = FUTURE + timedelta(microseconds=1500)
    client.put_task("a", schedule={"at": at}, callback={"url": sink})
    assert client.get_task("a")["next_due_at"] == "2099-01-01T08:00:00.002Z"


def test_a_naive_time_is_local_to_the_schedule(client, sink):
    client.put_task("a", schedule={"at": datetime(2099, 1, 1, 8), "timezone": "Asia/Shanghai"}, callback={"url": sink})
    assert client.get_task("a")["next_due_at"] == "2099-01-01T00:00:00.000Z"


def test_a_timedelta_is_a_duration(client, sink):
    callback = {"url": sink, "timeout": timedelta(seconds=1.5)}
    client.put_task("a", schedule={"every": timedelta(days=1, hours=2)}, callback=callback)
    task = client.get_task("a")
    assert (task["schedule"]["every"], task["callback"]["timeout"]) == ("1d2h", "1500ms")


def test_none_in_a_patch_restores_the_default(client, later):
    client.put_task("a", name="old", labels={"team": "x"}, **later)
    client.patch_task("a", name=None)
    task = client.get_task("a", stale=True)
    assert (task.get("name"), task["labels"]) == (None, {"team": "x"})


def test_writes_can_be_conditional(client, later):
    client.put_task("a", if_absent=True, **later)
    assert refusal(client.put_task, "a", if_absent=True, name="b", **later).code == "exists"
    assert refusal(client.patch_task, "a", if_match=7, name="b").code == "outdated"
    assert refusal(client.delete_task, "a", if_match=7).code == "outdated"
    assert client.put_task("a", if_match=1, name="b", **later)["revision"] == 2


def test_a_deleted_id_can_be_revived(client, later):
    client.put_task("a", **later)
    assert client.delete_task("a")["deleted"]
    assert refusal(client.put_task, "a", **later).code == "deleted"
    assert client.put_task("a", revive=True, **later)["id"] == "a"


def test_a_restart_is_bounded_by_max_wait(client, sink):
    task = {"schedule": {"after": "1h"}, "callback": {"url": sink}}
    assert client.put_task("a", restart=True, max_wait=timedelta(hours=2), **task)["revision"] == 1


def test_a_task_is_paused_and_resumed(client, later):
    client.put_task("a", **later)
    client.pause_task("a", note="why")
    assert client.get_task("a")["paused"]["note"] == "why"
    client.resume_task("a")
    assert client.get_task("a")["paused"] is None


def test_touch_moves_the_next_run(client, later):
    client.put_task("a", **later)
    client.touch_task("a", at=FUTURE + timedelta(days=1))
    assert client.get_task("a")["next_due_at"] == "2099-01-02T08:00:00.000Z"


def test_a_skipped_run_is_listed(client, sink):
    client.put_task("a", schedule={"cron": "0 0 * * *", "start_at": FUTURE}, callback={"url": sink})
    # Again and again, because a new node does not list the runs of its first second.
    runs = eventually(lambda: client.skip_next("a") and list(client.list_runs(task="a", verdict="skipped")))
    assert runs[0]["reason"] == "asked"


def test_a_manual_run_enters_the_history(client, later):
    client.put_task("a", **later)
    started = client.run_task("a", identify=True)["run"]
    assert eventually(lambda: list(client.task_history("a")))[0]["fire_id"] == started["fire_id"]


def test_a_run_with_a_body_enters_the_history(client, later):
    client.put_task("a", **later)
    client.run_task("a", body={"merchant": 42}, note="ticket")
    run = eventually(lambda: list(client.task_history("a")))[0]
    assert (run["body"].replace(" ", ""), run["note"]) == ('{"merchant":42}', "ticket")


def test_a_backfill_queues_past_runs(client, sink):
    client.put_task("a", schedule={"cron": "0 0 1 1 *"}, callback={"url": sink})
    assert client.backfill("a", "2020-01-01T00:00:00Z", datetime(2022, 1, 1, tzinfo=UTC))["fires"] == 2


def test_cancel_run_needs_a_run(client, later):
    client.put_task("a", **later)
    assert refusal(client.cancel_run, "a").code == "not_running"


@pytest.fixture
def retrying(client, sink):
    """The definition of the recurring task `a`, which has a run that waits for its retry."""
    task = {"schedule": {"cron": "0 0 29 2 *"}, "callback": {"url": f"{sink}/fail"}}
    task["retry"] = {"initial_delay": "10m"}
    client.put_task("a", **task)
    client.touch_task("a", after="1ms")
    eventually(lambda: client.get_task("a")["health"] == "retrying")
    return task


def test_if_unsent_deletes_only_what_was_not_sent(client, retrying, later):
    assert refusal(client.delete_task, "a", if_unsent=True).code == "already_sent"
    assert client.delete_task(client.create_task(**later)["id"], if_unsent=True)["fired"] == "no"


@pytest.mark.parametrize("method", ["put_task", "patch_task"])
@pytest.mark.parametrize(("open_runs", "verdicts"), [("keep", []), ("cancel", ["cancelled"])])
def test_an_edit_keeps_or_cancels_open_runs(client, retrying, method, open_runs, verdicts):
    getattr(client, method)("a", open_runs=open_runs, **retrying | {"schedule": {"cron": "0 1 29 2 *"}})
    assert [run["verdict"] for run in client.task_history("a") if run["attempts"]] == verdicts


def test_an_open_failure_is_resolved(client, sink):
    client.put_task("a", schedule={"after": "1ms"}, callback={"url": f"{sink}/fail"}, retry="none")
    (failed,) = eventually(lambda: list(client.list_failed(open=True)))
    assert client.resolve(fires=[{"task": "a", "fire_id": failed["fire_id"]}], note="by hand")["resolved"] == 1
    eventually(lambda: not list(client.list_failed(open=True)))


def test_a_failed_run_is_redriven(client, sink):
    client.put_task("a", schedule={"after": "1ms"}, callback={"url": f"{sink}/fail"}, retry="none")
    (failed,) = eventually(lambda: list(client.list_failed()))
    assert client.redrive(fires=[{"task": "a", "fire_id": failed["fire_id"]}])["redriven"] == 1


def test_a_task_is_explained(client, later):
    client.put_task("a", **later)
    assert client.explain_task("a", due=FUTURE)["text"]


def test_previews_store_nothing(client, later):
    assert client.preview_task(id="a", **later)["next"][0]["at"] == "2099-01-01T08:00:00.000Z"
    assert len(client.preview_schedule(schedule={"cron": "@daily"}, count=3)["next"]) == 3
    assert refusal(client.get_task, "a").code == "task_not_found"


def test_previews_of_an_update_show_the_change_without_making_it(client, later):
    client.put_task("a", **later)
    for preview in client.preview_put("a", name="new", **later), client.preview_patch("a", name="new"):
        assert [change["field"] for change in preview["diff"]["changes"]] == ["name"]
    assert client.get_task("a")["revision"] == 1


def test_each_item_of_a_batch_has_a_result(client, later):
    results = client.batch(iter([{"id": "a", **later}, {"delete": "a"}, {"delete": "b"}]))
    assert [result["status"] for result in results] == [201, 200, 404]


def test_a_list_follows_its_pages_with_its_filter(client, later):
    client.batch({"id": f"t{n}", "labels": {"all": "y", "odd": str(n % 2)}, **later} for n in range(10))
    odd = ["t1", "t3", "t5", "t7", "t9"]
    eventually(lambda: sorted(task["id"] for task in client.list_tasks(label=["all=y", "odd=1"], page_size=2)) == odd)


@needs("operate")
def test_calendars(client):
    client.put_calendar("draft", dry_run=True)
    client.put_calendar("bank", holidays=(date(2099, 1, 1),), valid_until=date(2099, 12, 31))
    assert client.get_calendar("bank")["holidays"] == ["2099-01-01"]
    assert [calendar["name"] for calendar in client.list_calendars()] == ["bank"]
    assert client.delete_calendar("bank")["deleted"]


@needs("operate")
def test_flows_by_their_target(client, sink):
    client.put_flow(sink, rate="10/s")
    assert client.pause_flow(sink, note="why")["paused"]["note"] == "why"
    assert client.resume_flow(sink)["paused"] is None
    assert client.get_flow(sink)["rate"] == "10/s"
    eventually(lambda: sink in [flow["name"] for flow in client.list_flows(activity=True)])


@needs("operate")
def test_channels(client, sink):
    client.put_channel("ops", kind="webhook", url=sink)
    assert client.get_channel("ops")["kind"] == client.list_channels()[0]["kind"] == "webhook"
    assert client.test_channel("ops")["sent"]
    assert client.delete_channel("ops")["deleted"]


@needs("operate")
def test_alert_rules(client, sink):
    client.put_channel("ops", kind="webhook", url=sink)
    client.put_alert("all", channels=["ops"], digest=timedelta(minutes=5))
    assert client.get_alert("all")["digest"] == client.list_alerts()[0]["digest"] == "5m"
    assert client.delete_alert("all")["deleted"]


@needs(None)
def test_request_adds_the_namespace_only_where_a_route_takes_one(client, namespace):
    assert client.request("GET", "/v1/secrets/shop")["namespace"] == namespace
    assert client.request("GET", "/v1/limits")["page_size"]


@needs(None)
def test_request_returns_other_content_as_bytes(client):
    assert b"xcron_" in client.request("GET", "/metrics")


@pytest.mark.parametrize("id", ["a#b", "a?b", "a/run", "../tasks/a", ".", ".."])
def test_an_id_cannot_reach_another_task_or_route(client, later, id):
    client.put_task("a", **later)
    assert refusal(client.delete_task, id).code in ("malformed", "task_not_found")
    assert client.get_task("a")


def test_a_rejection_names_the_field(client, sink):
    error = refusal(client.create_task, schedule={"afer": "1h"}, callback={"url": sink})
    assert (error.status, error.code) == (400, "malformed")
    assert "afer" in str(error)


def test_a_node_that_is_down_is_passed_over(connect, node):
    with reserved_address() as down:
        assert connect([f"http://{down}", node.url]).get_secrets("shop")


def test_a_write_that_reaches_no_node_is_not_sent(connect, later):
    with reserved_address() as down, pytest.raises(xcron.NotSentError):
        connect(f"http://{down}", retries=0).create_task(**later)


def test_a_put_sets_and_removes_a_fixed_delay(client: xcron.Client, sink: str) -> None:
    # With `delivery`, the body looks like one that a client has read and written back.
    rest = {"callback": {"url": sink}, "delivery": "at_least_once"}
    client.put_task("a", schedule={"every": timedelta(hours=1), "fixed_delay": True}, **rest)
    assert client.get_task("a")["schedule"]["fixed_delay"]

    client.put_task("a", schedule={"every": "1h"}, **rest)
    assert "fixed_delay" not in client.get_task("a")["schedule"]


def test_sent_output_can_be_read(client: xcron.Client) -> None:
    tokens: list[str] = []
    app = flask.Flask("shop")

    @app.post("/")
    def accept() -> tuple[str, int]:
        tokens.append(flask.request.headers["xcron-report-url"].rpartition("/")[2])
        return "", 202

    with serve(app) as url:
        client.put_task("a", schedule={"after": "1ms"}, callback={"url": url, "completion": {"timeout": "1h"}})
        eventually(lambda: tokens and client.get_live_output("a"))

    assert client.send_job_output(tokens[0], output="one\n", lines=1)["kept"]
    assert [(job["output"], job["lines"]) for job in client.get_live_output("a")] == [("one\n", 1)]


def test_a_timer_that_is_written_back_keeps_its_due_time(client, sink):
    client.create_task(id="order", schedule={"after": "1h"}, callback={"url": sink})
    client.touch_task("order", after="5h")

    read = client.get_task("order")
    assert client.put_task("order", **{**read, "name": "edited"})["revision"] == 2
    assert client.get_task("order")["next_due_at"] == read["next_due_at"]


@needs("operate")
def test_a_patch_keeps_the_other_fields_of_a_resource(client, sink):
    client.put_flow("bank", rate="5/s")
    client.put_channel("chat", kind="webhook", url=sink)
    client.put_alert("all", channels=["chat"])

    assert client.patch_flow("bank", concurrency=2)["rate"] == "5/s"
    assert client.patch_channel("chat", sign_with="shop")["kind"] == "webhook"
    assert client.patch_alert("all", when={"lost": None})["when"] == {"failed": {"after": 1}}
