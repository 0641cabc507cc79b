"""The fixture on the test clock."""

import os
import shutil
from datetime import UTC, datetime, timedelta
from importlib import resources
from pathlib import Path

import pytest
from support import program

import xcron
from xcron.testing import DevNode


@pytest.mark.xcron(clock=datetime(2030, 6, 1, tzinfo=UTC))
def test_the_clock_moves_only_when_told(xcron_node):
    assert xcron_node.advance(timedelta(days=1)) == []
    assert xcron_node.now == datetime(2030, 6, 2, tzinfo=UTC)


def test_advance_returns_the_retries(xcron_node, sink):
    xcron_node.client.put_task("a", schedule={"after": "1h"}, callback={"url": f"{sink}/fail"}, retry="quick")
    attempts = xcron_node.advance("1d")
    assert [(attempt["attempt"], attempt["status"]) for attempt in attempts] == [(1, 500), (2, 500), (3, 500)]


def test_a_refused_advance_is_an_error(xcron_node):
    with pytest.raises(xcron.RejectedError):
        xcron_node.advance("soon")


def test_the_node_is_found_on_the_path_and_ignores_the_environment(tmp_path, monkeypatch, sink):
    (tmp_path / "xcron").symlink_to(shutil.which(program()))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.delenv("XCRON_BIN", raising=False)
    monkeypatch.setenv("XCRON_NAMESPACE", "production")
    monkeypatch.setenv("XCRON_REQUIRE_TOKEN", "true")
    with DevNode() as node:
        node.client.put_task("a", schedule={"manual": True}, callback={"url": sink})
        assert node.client.get_task("a")["namespace"] == "default"


def test_a_missing_binary_names_the_variable(tmp_path):
    with pytest.raises(FileNotFoundError, match="XCRON_BIN"):
        DevNode(program=tmp_path / "missing")


def test_a_node_that_does_not_start_says_why():
    with pytest.raises(xcron.XcronError, match="yesterday"):
        DevNode("yesterday")


def test_a_stream_that_breaks_off_is_an_error(xcron_node):
    def broken(_, start_response):
        start_response("200 OK", [])
        return [b'{"event":"attempt"}\n']

    xcron_node.url = xcron_node.serve(broken)
    with pytest.raises(xcron.NoResponseError):
        xcron_node.advance("1s")


def test_the_package_is_typed():
    assert Path(str(resources.files("xcron") / "py.typed")).is_file()


@pytest.mark.xcron(clock=datetime(2030, 6, 1, tzinfo=UTC))
def test_missed_periods_are_run_or_resolved(xcron_node, sink):
    client, period = xcron_node.client, {"unit": "day", "first": "2030-05-29", "catch_up": 1}
    client.put_task("a", schedule={"cron": "0 1 * * *"}, period=period, callback={"url": sink})
    xcron_node.advance("2h")
    client.run_period("a", period="2030-05-29")
    client.resolve_period("a", "2030-05-30", note="by hand")
    xcron_node.advance("1s")
    assert [one["state"] for one in client.list_periods("a", page_size=2)] == ["succeeded", "resolved", "succeeded"]
