"""A run as a handler sees it, read from a callback or from a batch."""

import json
import logging
import re
import threading
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

TEST_ID_PREFIX = "7e577e577e577e57"
_NAME = re.compile(r"[!-~]{1,128}")

_logger = logging.getLogger("xcron.run")


class _ThreadState(threading.local):
    is_logging: bool = False


_this_thread = _ThreadState()


@dataclass(frozen=True, kw_only=True)
class Run:
    """One run of a task, as a handler receives it.

    Unless the run arrived in a batch (several runs in one request), the signature covers only `id` and `body`.
    """

    id: str
    """The run's id, which is the same on every attempt: the `webhook-id` header, and the API's `fire_id`."""
    namespace: str
    task: str
    due: datetime
    attempt: int
    generation: int
    """A fencing token, which rises when another xcron node takes over the task.

    Have your database refuse a write whose token is lower than the highest that it has seen for the task.
    """
    body: bytes = field(repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The request's headers, with lower-case names. The runs of a batch share them."""

    @property
    def is_test(self) -> bool:
        """Whether this is a test call, sent to try out the receiver. Only handlers with `test_calls=True` get those."""
        return self.id.startswith(TEST_ID_PREFIX)

    @property
    def period(self) -> str | None:
        """The hour, day, week or month that the run processes, such as `2027-03-02`, if the task has `period`."""
        return self.headers.get("xcron-period")

    def json(self) -> Any:
        """The parsed body."""
        return json.loads(self.body)

    def log(self, text: object) -> None:
        """Writes a line to the logger `xcron.run` at INFO. In a long job, xcron also shows it as the job's output.

        Any thread or coroutine may call this method. It never waits for xcron, and never raises. In a forked child, it
        writes only to the logger. Records have the attributes `xcron_task` and `xcron_run`. To forward your own records
        here, attach that handler to your own logger, because the root logger also gets these lines.
        """
        # A logging handler that forwards records to this method would otherwise recurse.
        if _this_thread.is_logging:
            return

        _this_thread.is_logging = True
        try:
            with suppress(Exception):
                self._append_output(str(text))

            with suppress(Exception):
                ids = {"xcron_task": self.task, "xcron_run": self.id}
                _logger.info("run %s of task %s: %s", self.id, self.task, text, extra=ids, stacklevel=2)
        finally:
            _this_thread.is_logging = False

    def _append_output(self, text: str) -> None:
        """Does nothing, because only a long job has output."""


def is_number(text: str, digits_max: int) -> bool:
    return len(text) <= digits_max and text.isascii() and text.isdigit()


def _number(value: object) -> int:
    if not is_number(text := str(value), 20):
        raise ValueError("not a number")
    return int(text)


def _name(value: str) -> str:
    # Limit the length, because the receiver's deduplication store keeps these values.
    if not _NAME.fullmatch(value):
        raise ValueError("not a name")
    return value


def _read(item: Mapping[str, Any], headers: Mapping[str, str], body: bytes) -> Run:
    return Run(
        id=_name(item["id"]),
        namespace=_name(headers["xcron-namespace"]),
        task=_name(item["task"]),
        due=datetime.fromisoformat(item["due"]),
        attempt=_number(item["attempt"]),
        generation=_number(item["generation"]),
        body=body,
        headers=headers,
    )


def read_runs(headers: Mapping[str, str], body: bytes) -> list[Run]:
    """Parses a callback or a batch into its runs. Raises `ValueError` for any other request."""
    try:
        if "xcron-batch" in headers:
            items = json.loads(body)
            if not isinstance(items, list):
                raise ValueError("not an array")
            return [_read(item, headers, json.dumps(item["body"]).encode()) for item in items]
        item = {
            "id": headers["webhook-id"],
            "task": headers["xcron-task-id"],
            "due": headers["xcron-due"],
            "attempt": headers["xcron-attempt"],
            "generation": headers["xcron-generation"],
        }
        return [_read(item, headers, body)]
    except KeyError as error:
        raise ValueError(f"{error} is missing") from error
    except (TypeError, RecursionError) as error:
        raise ValueError("the batch is malformed") from error
