"""The API's operations: each function describes a request, and both clients turn it into a method."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, Literal, NotRequired, Unpack
from urllib.parse import quote

import httpx

from . import types as t
from ._errors import IncompleteListError
from ._exchange import Call, Effect

READ, IDEMPOTENT, UNREPEATABLE = Effect.READ, Effect.IDEMPOTENT, Effect.UNREPEATABLE

# Makes a PUT remove a fixed delay that it omits. Fields such as `period` are not listed, so a PUT that omits
# them keeps them.
_KNOWN_FIELDS = {"xcron-known-fields": "schedule.fixed_delay"}
# A method or a header's name.
_TOKEN = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")


class TaskWritten(t.TaskRevision):
    """The result of creating or changing a task."""

    notes: NotRequired[list[str]]


@dataclass
class Pages[T]:
    """A position in a list. `next` is the request for the next page, or `None` after the last."""

    next: Call[dict[str, Any]] | None
    items: str
    missing: list[t.MissingGroup] = field(default_factory=list)

    def advance(self, page: dict[str, Any]) -> list[T]:
        assert self.next
        # Only a missing token ends the list. A short or empty page does not.
        token = page.get("next_page_token")
        self.next = replace(self.next, params={**self.next.params, "page_token": token}) if token else None
        self.missing += [group for group in page.get("incomplete", []) if group not in self.missing]
        return list(page[self.items])

    def raise_if_incomplete(self) -> None:
        if self.missing:
            raise IncompleteListError(self.missing)


def _path(kind: str, name: str, action: str = "") -> str:
    if not name:
        raise ValueError("an id or name must not be empty")
    # Escape "." and "..", which httpx or a proxy would otherwise resolve as relative path segments.
    segment = name.replace(".", "%2E") if name in (".", "..") else quote(name, safe=":")
    return f"/v1/{kind}/{segment}{action}"


def _if_match(revision: int | None) -> dict[str, str | None]:
    return {"if-match": None if revision is None else f'"{revision}"'}


def _action(task_id: str, action: str, key: str | None, body: object = None) -> Call[Any]:
    return Call("POST", _path("tasks", task_id, f"/{action}"), IDEMPOTENT, body, idempotency_key=key)


def request(
    method: str,
    path: str,
    *,
    json: object = None,
    params: Mapping[str, object] | None = None,
    headers: Mapping[str, str] | None = None,
    idempotency_key: str | None = None,
    idempotent: bool = False,
    failover: bool = True,
) -> Call[Any]:
    """Calls any route that does not stream. Returns the parsed JSON, or else the bytes of the response.

    A write that a node may have received is repeated only if you declare it `idempotent`.
    Pass `failover=False` for routes that concern a single node.
    """
    # Without a leading slash, the path would extend the host name, and the token could go to another host.
    if not path.startswith("/") or "?" in path or "#" in path or not path.isprintable():
        raise ValueError("the path must start with '/', and the query belongs in `params`")
    if not all(map(_TOKEN.fullmatch, [method, *(headers or {})])):
        raise ValueError("the method or a header's name has a character that HTTP does not allow there")
    if any(name.lower() in ("content-length", "transfer-encoding") for name in headers or {}):
        raise ValueError("the client sets the length of the body itself")

    # Escape spaces and other characters that a request line cannot hold.
    path = httpx.URL("http://node" + path).raw_path.decode()
    method = method.upper()
    effect = READ if method in ("GET", "HEAD") else IDEMPOTENT if idempotent else UNREPEATABLE
    return Call(
        method, path, effect, json, params or {}, headers or {}, idempotency_key, allow_bytes=True, failover=failover
    )


# Single tasks


def create_task(*, idempotency_key: str | None = None, **task: Unpack[t.NewTask]) -> Call[TaskWritten]:
    """Creates a task. It also succeeds if an identical task has this `id`.

    If that task has finished, it does not run again, and the result's `finished` says how it ended.
    """
    # Two kinds of create are never batched. One without an id needs its own idempotency key to be retried safely. One
    # with a period needs the response's notes, which batch results lack.
    is_item = task.get("id") and not task.get("period") and "delete" not in task
    item = task if is_item and idempotency_key is None else None
    return Call("POST", "/v1/tasks", IDEMPOTENT, task, idempotency_key=idempotency_key, as_item=item)


def put_task(
    task_id: str,
    /,
    *,
    if_match: int | None = None,
    if_absent: bool = False,
    revive: bool = False,
    restart: bool = False,
    max_wait: str | timedelta | None = None,
    open_runs: Literal["keep", "cancel"] | None = None,
    idempotency_key: str | None = None,
    **definition: Unpack[t.Definition],
) -> Call[TaskWritten]:
    """Creates a task, or replaces its whole definition.

    - Without `period`, the task keeps its `period` and `needs`; `period=None` removes both.
    - A definition with `delivery`, such as one that was read, likewise keeps `overdue_after`.
    - An edited task that was read, passed as `**task`, keeps its run unless its schedule has changed. It is refused
      as `outdated` if the task was edited since that read.
    - `if_match` is the revision that the stored task must have.
    - `revive` allows reusing the id of a deleted task.
    - `restart` counts `schedule.after` from now, up to `max_wait` from the first restart.
    - `open_runs` keeps or cancels all unfinished runs. The result's `notes` list the cancelled ones.
    """
    params = {"revive": revive or None, "restart": restart or None, "max_wait": max_wait, "open_runs": open_runs}
    headers = {**_KNOWN_FIELDS, **_if_match(if_match), "if-none-match": "*" if if_absent else None}
    return Call("PUT", _path("tasks", task_id), IDEMPOTENT, definition, params, headers, idempotency_key)


def patch_task(
    task_id: str,
    /,
    *,
    if_match: int | None = None,
    restart: bool = False,
    open_runs: Literal["keep", "cancel"] | None = None,
    idempotency_key: str | None = None,
    **patch: Unpack[t.DefinitionPatch],
) -> Call[TaskWritten]:
    """Changes the given fields, as a JSON Merge Patch: `None` restores a field's default.

    A timer that has been sent gets a new run only with `restart`, which also counts `schedule.after` from now.
    """
    params = {"restart": restart or None, "open_runs": open_runs}
    return Call("PATCH", _path("tasks", task_id), IDEMPOTENT, patch, params, _if_match(if_match), idempotency_key)


def get_task(task_id: str, /, *, stale: bool = False) -> Call[t.Task]:
    """Reads a task. With `stale`, any replica may respond, even without a leader."""
    return Call("GET", _path("tasks", task_id), READ, params={"consistency": "stale" if stale else None})


def delete_task(
    task_id: str, /, *, if_match: int | None = None, if_unsent: bool = False, idempotency_key: str | None = None
) -> Call[t.TaskDeleted]:
    """Deletes a task. No callback starts after this call returns. The result's `fired` says if one was sent.

    With `if_unsent`, a task whose callback may have been sent is kept, and the call fails with `already_sent`.
    """
    params = {"if_unsent": if_unsent or None}
    item = {"delete": task_id} if if_match is None and not if_unsent and idempotency_key is None else None
    path = _path("tasks", task_id)
    return Call("DELETE", path, IDEMPOTENT, None, params, _if_match(if_match), idempotency_key, as_item=item)


def pause_task(
    task_id: str, /, *, idempotency_key: str | None = None, **pause: Unpack[t.PauseRequest]
) -> Call[t.TaskRevision]:
    """Pauses a task."""
    return _action(task_id, "pause", idempotency_key, pause)


def resume_task(task_id: str, /, *, idempotency_key: str | None = None) -> Call[t.TaskRevision]:
    """Ends the pause of a task."""
    return _action(task_id, "resume", idempotency_key)


def run_task(
    task_id: str, /, *, idempotency_key: str | None = None, **run: Unpack[t.RunTaskRequest]
) -> Call[t.RunTaskResponse]:
    """Runs a task now, in addition to its schedule. With `identify`, the result's `run` identifies the new run.

    With `body`, this run and its retries send that JSON instead of the task's, and the history lists it with `note`.
    """
    return _action(task_id, "run", idempotency_key, run or None)


def touch_task(
    task_id: str, /, *, idempotency_key: str | None = None, **touch: Unpack[t.TouchRequest]
) -> Call[t.TaskRevision]:
    """Reschedules the next run."""
    return _action(task_id, "touch", idempotency_key, touch)


def skip_next(task_id: str, /, *, idempotency_key: str | None = None) -> Call[t.TaskRevision]:
    """Skips the next run."""
    return _action(task_id, "skip-next", idempotency_key)


def backfill(
    task_id: str,
    /,
    start: str | datetime,
    end: str | datetime,
    *,
    again: bool = False,
    idempotency_key: str | None = None,
) -> Call[t.BackfillResponse]:
    """Runs the undone due times from `start` until before `end`, or with `again` all of them.

    If the result has `next_from`, continue from there.
    """
    period = {"from": start, "to": end} | ({"again": True} if again else {})
    return _action(task_id, "backfill", idempotency_key, period)


def cancel_run(
    task_id: str, /, *, idempotency_key: str | None = None, **which: Unpack[t.CancelRunRequest]
) -> Call[t.TaskRevision]:
    """Cancels the runs that are running or waiting for a retry, or the one with `fire_id`."""
    return _action(task_id, "cancel-run", idempotency_key, which)


def task_history(task_id: str, /, *, page_size: int | None = None) -> Pages[t.Fire]:
    """Iterates over the finished runs of a task, newest first, with their attempts."""
    return Pages(Call("GET", _path("tasks", task_id, "/fires"), READ, params={"page_size": page_size}), "fires")


def get_live_output(task_id: str, /) -> Call[list[t.LiveOutput]]:
    """Lists the running jobs of a task, with their latest output. Requires the scope `write`."""
    return Call("GET", _path("tasks", task_id, "/output"), READ, pick="jobs")


def send_job_output(token: str, /, **update: Unpack[t.OutputUpdate]) -> Call[t.OutputReceipt]:
    """Replaces the output that is shown for a running job. `token` is the last segment of the job's report URL.

    A handler of a `Receiver` calls `job.log` instead.
    """
    return Call("POST", _path("reports", token, "/output"), IDEMPOTENT, update)


def list_periods(task_id: str, /, **query: Unpack[t.PeriodQuery]) -> Pages[t.PeriodStatus]:
    """Iterates over the periods of a task (the days, weeks or months that its runs process), newest first."""
    return Pages(Call("GET", _path("tasks", task_id, "/periods"), READ, params=query), "periods")


def run_period(
    task_id: str, /, *, idempotency_key: str | None = None, **run: Unpack[t.RunTaskRequest]
) -> Call[t.RunTaskResponse]:
    """Runs a task for the given `period`: the day, week or month to process, such as `2027-03-02`.

    Without `period`, runs the oldest open period: one that failed or was missed, and is not resolved yet.
    """
    return _action(task_id, "run", idempotency_key, run)


def resolve_period(
    task_id: str, period: str, /, *, note: str, idempotency_key: str | None = None
) -> Call[t.TaskRevision]:
    """Marks a period (a day, week or month that the task processes) as done without running it. `note` says why."""
    return _action(task_id, f"periods/{quote(period, safe='')}/resolve", idempotency_key, {"note": note})


def explain_task(task_id: str, /, **query: Unpack[t.ExplainQuery]) -> Call[t.Explanation]:
    """Says in words what a task is waiting for, or what happened to the run that was due at `due`."""
    return Call("GET", _path("tasks", task_id, "/explain"), READ, params=query)


def preview_task(**task: Unpack[t.NewTask]) -> Call[t.Explanation]:
    """Validates and explains a new task without storing it."""
    return Call("POST", "/v1/tasks", READ, task, {"dry_run": True})


def preview_put(
    task_id: str, /, *, open_runs: Literal["keep", "cancel"] | None = None, **definition: Unpack[t.Definition]
) -> Call[t.Explanation]:
    """Validates and explains a `put_task` without applying it. If the task exists, `diff` says what would change."""
    params = {"dry_run": True, "open_runs": open_runs}
    return Call("PUT", _path("tasks", task_id), READ, definition, params, _KNOWN_FIELDS)


def preview_patch(
    task_id: str, /, *, open_runs: Literal["keep", "cancel"] | None = None, **patch: Unpack[t.DefinitionPatch]
) -> Call[t.Explanation]:
    """Validates and explains a `patch_task` without applying it. `diff` says what would change."""
    return Call("PATCH", _path("tasks", task_id), READ, patch, {"dry_run": True, "open_runs": open_runs})


def preview_schedule(**preview: Unpack[t.PreviewRequest]) -> Call[t.Preview]:
    """Shows the next runs of a schedule."""
    return Call("POST", "/v1/schedules:preview", READ, preview)


# Many tasks


def list_tasks(**query: Unpack[t.TaskQuery]) -> Pages[t.Task]:
    """Iterates over the tasks that match."""
    return Pages(Call("GET", "/v1/tasks", READ, params=query), "tasks")


def _mark_failures_unknown(results: list[t.BatchResult]) -> None:
    # A result describes only the latest attempt. An earlier attempt, whose response was lost, may have applied an item
    # that failed now.
    for result in results:
        if problem := result.get("problem"):
            problem["certainty"] = "unknown"


def batch(items: Iterable[t.BatchItem], /, *, idempotency_key: str | None = None) -> Call[list[t.BatchResult]]:
    """Creates and deletes many tasks. Each item has its own result, and is not retried: check its `problem`."""
    return Call(
        "POST",
        "/v1/tasks:batch",
        IDEMPOTENT,
        list(items),
        idempotency_key=idempotency_key,
        pick="results",
        after_doubt=_mark_failures_unknown,
    )


def list_runs(**query: Unpack[t.RunQuery]) -> Pages[t.Run]:
    """Iterates over the runs of all tasks. By default lists finished runs, newest first; `status` selects others."""
    return Pages(Call("GET", "/v1/runs", READ, params=query), "runs")


def list_failed(**query: Unpack[t.FailedQuery]) -> Pages[t.FailedFire]:
    """Iterates over the failed runs that `redrive` can send again.

    With `open=True`, lists the open failures: those whose work is not done, and which no user has resolved.
    """
    return Pages(Call("GET", "/v1/fires", READ, params=query), "fires")


def _on_failures(action: str, which: Mapping[str, object], key: str | None) -> Call[Any]:
    # A request with a filter is not retried, because a repeat would act on further runs.
    effect = READ if which.get("dry_run") else IDEMPOTENT if which.get("fires") else UNREPEATABLE
    return Call("POST", f"/v1/fires:{action}", effect, which, idempotency_key=key)


def redrive(*, idempotency_key: str | None = None, **which: Unpack[t.RedriveRequest]) -> Call[t.RedriveResponse]:
    """Sends failed runs again: those in `fires`, or one page of those that match a filter."""
    return _on_failures("redrive", which, idempotency_key)


def resolve(*, idempotency_key: str | None = None, **which: Unpack[t.ResolveRequest]) -> Call[t.ResolveResponse]:
    """Marks failed runs as resolved, with a `note`, without running them again. Selects the runs as `redrive` does."""
    return _on_failures("resolve", which, idempotency_key)


def get_secrets(name: str, /) -> Call[list[str]]:
    """Reads the secrets that verify callbacks to this URL, or with this `sign_with`: two during a rotation."""
    return Call("GET", _path("secrets", name), READ, pick="secrets")


# Calendars


def list_calendars() -> Call[list[t.Calendar]]:
    """Lists the calendars."""
    return Call("GET", "/v1/calendars", READ, pick="calendars")


def get_calendar(name: str, /) -> Call[t.Calendar]:
    """Reads a calendar."""
    return Call("GET", _path("calendars", name), READ)


def put_calendar(name: str, /, *, dry_run: bool = False, **calendar: Unpack[t.CalendarDefinition]) -> Call[t.Calendar]:
    """Creates or replaces a calendar, and reschedules its tasks. A dry run lists the affected runs in `effect`."""
    effect = READ if dry_run else IDEMPOTENT
    return Call("PUT", _path("calendars", name), effect, calendar, {"dry_run": dry_run or None})


def delete_calendar(name: str, /) -> Call[t.Removed]:
    """Deletes a calendar that no pending task uses."""
    return Call("DELETE", _path("calendars", name), UNREPEATABLE)


# Flows


def list_flows(*, activity: bool = False) -> Call[list[t.Flow]]:
    """Lists the flows (sets of tasks that share a queue and limits), with their current load if `activity` is set."""
    return Call("GET", "/v1/flows", READ, params={"activity": activity or None}, pick="flows")


def get_flow(name: str, /) -> Call[t.Flow]:
    """Reads a flow (a set of tasks that share a queue and limits).

    `name` is the flow's name, or its target: the scheme, host and port of a callback URL.
    """
    return Call("GET", _path("flows", name), READ)


def put_flow(name: str, /, **limits: Unpack[t.FlowLimits]) -> Call[t.Flow]:
    """Replaces the rate and concurrency limits of a flow (a set of tasks that share a queue)."""
    return Call("PUT", _path("flows", name), IDEMPOTENT, limits)


def patch_flow(name: str, /, **patch: Unpack[t.FlowLimits]) -> Call[t.Flow]:
    """Changes the given limits of a flow, as a JSON Merge Patch: `None` removes one."""
    return Call("PATCH", _path("flows", name), IDEMPOTENT, patch)


def pause_flow(name: str, /, **pause: Unpack[t.PauseFlow]) -> Call[t.Flow]:
    """Pauses a flow (a set of tasks that share a queue). Its tasks send no callbacks until the pause ends."""
    return Call("POST", _path("flows", name, "/pause"), IDEMPOTENT, pause)


def resume_flow(name: str, /) -> Call[t.Flow]:
    """Resumes a paused flow (a set of tasks that share a queue), so that its tasks send callbacks again."""
    return Call("POST", _path("flows", name, "/resume"), IDEMPOTENT)


# Channels and alert rules


def list_channels() -> Call[list[t.Channel]]:
    """Lists the channels (the chats, webhooks and mailboxes that receive alerts), without their secrets."""
    return Call("GET", "/v1/channels", READ, pick="channels")


def get_channel(name: str, /) -> Call[t.Channel]:
    """Reads a channel (a chat, webhook or mailbox that receives alerts), without its secrets."""
    return Call("GET", _path("channels", name), READ)


def put_channel(name: str, /, **channel: Unpack[t.ChannelDefinition]) -> Call[t.Channel]:
    """Creates or replaces a channel (a destination for alerts). A secret given as `***` keeps its stored value."""
    return Call("PUT", _path("channels", name), IDEMPOTENT, channel)


def patch_channel(name: str, /, **patch: object) -> Call[t.Channel]:
    """Changes the given fields of a channel, as a JSON Merge Patch: `None` removes one."""
    return Call("PATCH", _path("channels", name), IDEMPOTENT, patch)


def delete_channel(name: str, /) -> Call[t.Removed]:
    """Deletes a channel (a destination for alerts). Fails if an alert rule uses the channel."""
    return Call("DELETE", _path("channels", name), UNREPEATABLE)


def test_channel(name: str, /) -> Call[t.ChannelTest]:
    """Sends one test message to an alert channel.

    If the chat, webhook or mail service refuses the message, nothing is raised: check the result's `sent`.
    """
    return Call("POST", _path("channels", name, "/test"), UNREPEATABLE)


def list_alerts() -> Call[list[t.Alert]]:
    """Lists the alert rules."""
    return Call("GET", "/v1/alerts", READ, pick="alerts")


def get_alert(name: str, /) -> Call[t.Alert]:
    """Reads an alert rule."""
    return Call("GET", _path("alerts", name), READ)


def put_alert(name: str, /, **alert: Unpack[t.AlertDefinition]) -> Call[t.Alert]:
    """Creates or replaces an alert rule. Its channels must exist."""
    return Call("PUT", _path("alerts", name), IDEMPOTENT, alert)


def patch_alert(name: str, /, **patch: object) -> Call[t.Alert]:
    """Changes the given fields of an alert rule, as a JSON Merge Patch: `None` removes one."""
    return Call("PATCH", _path("alerts", name), IDEMPOTENT, patch)


def delete_alert(name: str, /) -> Call[t.Removed]:
    """Deletes an alert rule."""
    return Call("DELETE", _path("alerts", name), UNREPEATABLE)
