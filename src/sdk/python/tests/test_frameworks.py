"""The adapters in real servers, called by a real node."""

import asyncio
from types import SimpleNamespace

import fastapi
import flask
import httpx
import pytest
from support import PATIENCE, eventually

import xcron
import xcron.fastapi
import xcron.flask
from xcron.testing import serve


@pytest.fixture(params=["fastapi", "flask"])
def shop(request, node, namespace):
    app = fastapi.FastAPI() if request.param == "fastapi" else flask.Flask("shop")
    adapter = getattr(xcron, request.param)
    with xcron.Client(node.url, namespace=namespace) as client, serve(app) as url:
        receiver = xcron.Receiver(client.get_secrets("shop"), origins=node.url)

        def add(decorator, handler, tasks=("a",), retry="none", **callback):
            """Routes to the handler, and creates tasks that are due."""
            app.post("/hook")(getattr(adapter, decorator)(receiver)(handler))
            if decorator == "long_job":
                callback["completion"] = {"timeout": "1h", "rerun": True}
            callback = {"url": f"{url}/hook", "sign_with": "shop", **callback}
            client.batch({"id": id, "schedule": {"after": "1ms"}, "callback": callback, "retry": retry} for id in tasks)

        def ended(task="a"):
            return eventually(lambda: list(client.task_history(task)))[0]

        yield SimpleNamespace(app=app, client=client, receiver=receiver, url=url, add=add, ended=ended, adapter=adapter)
        assert receiver.close(PATIENCE)


QUICKLY = {"max_attempts": 2, "initial_delay": "100ms"}


def test_a_signed_body_arrives_intact(shop):
    runs = []
    shop.add("callback", runs.append, body_text="größe=1&a= b", content_type="application/x-www-form-urlencoded")
    assert shop.ended()["fire_id"] == runs[0].id
    assert runs[0].body.decode() == "größe=1&a= b"


@pytest.mark.parametrize("options", [{}, {"test_calls": True}], ids=["default", "opted in"])
@pytest.mark.parametrize("kind", [{}, {"batch": {}}, {"completion": {"timeout": "1h"}}], ids=["plain", "batch", "job"])
def test_a_test_call_reaches_only_a_handler_that_has_opted_in(shop, kind, options):
    seen = []

    async def handler(run):
        seen.append(run.is_test)

    decorator = shop.adapter.long_job if "completion" in kind else shop.adapter.callback
    shop.app.post("/hook")(decorator(shop.receiver, **options)(handler))
    callback = {"url": f"{shop.url}/hook", "sign_with": "shop", "body": {}, **kind}
    assert shop.client.request("POST", "/v1/callbacks:test", json={"callback": callback})["delivered"]
    assert seen == ([True] if options else [])


def test_an_oversized_body_is_refused(shop):
    shop.add("callback", id, tasks="a")
    assert httpx.post(f"{shop.url}/hook", content=bytes((4 << 20) + 1), trust_env=False).status_code == 413


def test_a_job_reports_its_progress_and_output(shop):
    def handler(job):
        job.progress(0.5, "half")
        eventually(lambda: [run["message"] for run in shop.client.get_task("a").get("running", [])] == ["half"])
        return "all"

    shop.add("long_job", handler, capture="always")
    run = shop.ended()
    assert (run["reason"], run["log"][-1]["report"]["output"]) == ("job_succeeded", "all")


@pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "async"])
def test_a_log_line_shows_while_the_job_runs(shop: SimpleNamespace, is_async: bool) -> None:
    def is_shown() -> bool:
        return [job["output"] for job in shop.client.get_live_output("a")] == ["账本\n"]

    def blocking(job: xcron.Job) -> str:
        job.log("账本")
        eventually(is_shown)
        return "all"

    async def awaiting(job: xcron.Job) -> str:
        job.log("账本")
        await asyncio.to_thread(eventually, is_shown)
        return "all"

    shop.add("long_job", awaiting if is_async else blocking, capture="always")
    assert shop.ended()["log"][-1]["report"]["output"] == "账本\nall"


def test_a_failed_job_is_rerun(shop):
    def handler(job):
        assert job.attempt > 1

    shop.add("long_job", handler, retry=QUICKLY)
    run = shop.ended()
    assert (run["reason"], run["attempts"]) == ("job_succeeded", 2)


def test_cancel_run_cancels_an_async_job(shop):
    cancelled = []

    async def handler(job):
        try:
            with job.heartbeat():
                await asyncio.to_thread(eventually, lambda: shop.client.get_task("a").get("running"))
                await asyncio.to_thread(shop.client.cancel_run, "a")
                job.progress(0.1)
                await asyncio.sleep(PATIENCE)
        finally:
            cancelled.append(job.cancelled)

    shop.add("long_job", handler)
    assert eventually(lambda: cancelled) == [True]


@pytest.mark.parametrize("shop", ["flask"], indirect=True)
def test_a_flask_job_has_an_application_context(shop):
    shop.add("long_job", lambda _: flask.current_app.name, capture="always")
    assert shop.ended()["log"][-1]["report"]["output"] == "shop"


@pytest.mark.parametrize("adapter", [xcron.fastapi, xcron.flask])
def test_a_job_without_origins_fails_at_startup(adapter):
    with pytest.raises(ValueError, match="origins"):
        adapter.long_job(xcron.Receiver(xcron.UNSIGNED))
