"""The limit that a process applies to its own timer handlers when one of them hangs."""

import sys

import pytest

import xcron
from xcron._timer_tasks import TimerTasks


@pytest.mark.parametrize(("managed", "expected"), [(10, 10), (None, sys.maxsize)])
def test_a_flow_that_apply_manages_replaces_the_option(node, namespace, managed, expected):
    with xcron.Client(node.url, namespace=namespace) as client:
        tasks = TimerTasks(client, lambda: "http://127.0.0.1:9/timers", "shop")
        client.request(
            "PUT", f"/v1/flows/{tasks.flow}", json={"concurrency": managed, "rate": "100/s"}, params={"owner": "ops"}
        )
        assert (tasks.limit_flow(2), client.get_flow(tasks.flow)["concurrency"]) == (expected, managed)
