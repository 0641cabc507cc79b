"""The exceptions of the SDK. The class of a client's exception shows whether a write may have been applied."""

from .types import MissingGroup, Problem


class XcronError(Exception):
    """The base of the SDK's exceptions. Invalid arguments raise `ValueError` or `TypeError` instead."""


class RejectedError(XcronError):
    """A node refused the request. A write had no effect."""

    def __init__(self, problem: Problem, retry_after: float | None = None) -> None:
        # With all arguments in `args`, an exception survives pickling, as in a process pool.
        super().__init__(problem, retry_after)
        self.problem = problem
        self.code = problem["code"]
        self.status = problem["status"]
        self.retry_after = retry_after

    def __str__(self) -> str:
        return f"{self.status} {self.code}: {self.problem['detail']}"


class NotSentError(XcronError):
    """A write had no effect: no node was reachable, or it timed out behind an earlier write to its task."""


class UnknownOutcomeError(XcronError):
    """A write may have been applied, or may still be.

    To apply a write to a task exactly once, repeat it with this error's `idempotency_key`.
    """

    def __init__(self, reason: str, idempotency_key: str | None) -> None:
        super().__init__(reason, idempotency_key)
        self.idempotency_key = idempotency_key

    def __str__(self) -> str:
        return f"the write may have been applied: {self.args[0]}"


class NoResponseError(XcronError):
    """A read timed out, its connection broke, or its response was too large."""


class ResponseTooLargeError(NoResponseError):
    """A response exceeded `max_response_bytes`."""


class UnexpectedResponseError(XcronError):
    """The response is not one of xcron's, as from a proxy. A write was applied only if `status` is a success."""

    def __init__(self, status: int, body: bytes, retry_after: float | None = None) -> None:
        super().__init__(status, body, retry_after)
        self.status = status
        self.body = body
        self.retry_after = retry_after

    def __str__(self) -> str:
        return f"unexpected response with status {self.status}: {self.body[:200]!r}"


class IncompleteListError(XcronError):
    """Raised at the end of a list if items are missing, because some of the cluster's Raft groups did not respond."""

    def __init__(self, groups: list[MissingGroup]) -> None:
        super().__init__(groups)
        self.groups = groups

    def __str__(self) -> str:
        return f"the list is incomplete, because some groups did not respond: {self.groups}"


class SignatureError(XcronError):
    """A callback is not authentic, or may be a replay."""


class JobCancelledError(XcronError):
    """xcron has told the job to stop: it was cancelled, has timed out, or another receiver has taken over."""


class DatabaseSetupError(XcronError):
    """A table is missing, or a connection has no transaction or is for another database. The message has the remedy."""
