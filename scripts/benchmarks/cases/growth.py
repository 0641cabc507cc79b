"""How the time of each feature grows with the size of a cluster's data."""

import functools
import json
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from benchmarks.trial import Figures, Trial, call, timed

# The usual number of recurring tasks. The other counts follow from it.
USUAL_SIZE = 2_000
TIMERS_PER_TASK = 10
TASKS_PER_NAMESPACE = 25
IDLE_SECS = 20
URL = "http://127.0.0.1:9"

COMMANDS = {
    "check": "check --details",
    "task list": "task list --label kind=report",
    "task revisions": "task revisions report-0",
    "audit": "audit",
    "runs": "runs",
    "stats": "stats",
    "forecast": "forecast",
    "export": "export",
    "bulk pause": "task pause --label kind=report --yes",
    "bulk resume": "task resume --label kind=report --yes",
}
PATHS = ["/v1/health", "/v1/flows", "/v1/namespaces", "/", "/schedules", "/timers", "/search?q=customer-7", "/flows", "/alerts", "/audit", "/forecast"]


def report(prefix: str, number: int) -> dict[str, Any]:
    # Half a day away, so that no run starts during the measurement.
    schedule = {"cron": f"0 {(datetime.now(UTC).hour + 12) % 24} * * *"}
    callback = {"url": f"{URL}/report", "body": {"customer": number}}
    return {"id": f"{prefix}-{number}", "labels": {"kind": "report"}, "schedule": schedule, "period": {"unit": "day"}, "callback": callback}


def put(trial: Trial, path: str, body: dict[str, Any]) -> None:
    call(trial.apis[0], path, json.dumps(body), method="PUT")


def add_alert_rules(trial: Trial, namespaces: int) -> None:
    for number in range(namespaces):
        put(trial, f"/v1/channels/chat?namespace=team-{number}", {"kind": "slack", "url": f"{URL}/chat"})
        put(trial, f"/v1/alerts/all?namespace=team-{number}", {"channels": ["chat"], "when": {"failed": {}}})


def pause_flows(trial: Trial, flows: int) -> None:
    until = (datetime.now(UTC) + timedelta(hours=2)).isoformat()
    for number in range(flows):
        call(trial.apis[0], f"/v1/flows/flow-{number}/pause", json.dumps({"until": until}))


def steps(trial: Trial, size: int) -> dict[str, Callable[[], object]]:
    """Returns the steps by name. The first ones store the data that the others read."""
    for prefix in ("report", "renamed"):
        (trial.folder / f"{prefix}.json").write_text(json.dumps({"tasks": [report(prefix, number) for number in range(size)]}))

    def command(line: str) -> Callable[[], object]:
        return functools.partial(trial.xcron, line)

    due = (datetime.now(UTC) + timedelta(hours=20)).strftime("%Y-%m-%dT%H:%M:00Z")
    return {
        "apply": command("apply -f report.json --owner shop --yes"),
        "plan of renames": command("plan -f renamed.json --owner shop --prune"),
        "timers": functools.partial(trial.fill, range(size * TIMERS_PER_TASK)),
        "alert rules": functools.partial(add_alert_rules, trial, size // TASKS_PER_NAMESPACE),
        "timed pauses": functools.partial(pause_flows, trial, size // TASKS_PER_NAMESPACE // 10),
        **{path: functools.partial(call, trial.apis[0], path) for path in PATHS},
        "forecast --at": command(f"forecast --at {due}"),
        **{name: command(line) for name, line in COMMANDS.items()},
    }


def measure(trial: Trial, size: int) -> Figures:
    trial.found(1)
    milliseconds = {name: timed(step) * 1e3 for name, step in steps(trial, size).items()}

    time.sleep(IDLE_SECS)
    before = trial.cpu_secs()
    time.sleep(IDLE_SECS)
    return milliseconds | {"CPU in an idle second": (trial.cpu_secs() - before) * 1e3 / IDLE_SECS}


def growth(trial: Trial) -> Figures:
    """Times the API, the command line and the dashboard at a usual size and at ten times that, in milliseconds."""
    usual = measure(trial, USUAL_SIZE)
    trial.kill()
    with Trial(trial.program, trial.arguments) as second:
        large = measure(second, 10 * USUAL_SIZE)

    figures: Figures = {}
    for name in usual:
        figures |= {name: usual[name], f"{name} x10": large[name], f"{name} ratio": large[name] / usual[name]}
    return figures


CASES = [growth]
