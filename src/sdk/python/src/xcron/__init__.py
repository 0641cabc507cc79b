"""The SDK for xcron, an HTTP timer service: `Client` and `AsyncClient` manage tasks, and `Receiver` takes callbacks."""

from . import types
from ._async_timers import AsyncTimers
from ._calls import TaskWritten
from ._client import AsyncClient, Client
from ._errors import (
    DatabaseSetupError,
    IncompleteListError,
    JobCancelledError,
    NoResponseError,
    NotSentError,
    RejectedError,
    ResponseTooLargeError,
    SignatureError,
    UnexpectedResponseError,
    UnknownOutcomeError,
    XcronError,
)
from ._handlers import Response
from ._job import Job
from ._receiver import UNSIGNED, Receiver
from ._run import Run
from ._signature import verify_signature
from ._sql_store import SqlStore
from ._store import Claim, MemoryStore, Store
from ._timers import Timer, Timers

__all__ = [
    "UNSIGNED",
    "AsyncClient",
    "AsyncTimers",
    "Claim",
    "Client",
    "DatabaseSetupError",
    "IncompleteListError",
    "Job",
    "JobCancelledError",
    "MemoryStore",
    "NoResponseError",
    "NotSentError",
    "Receiver",
    "RejectedError",
    "Response",
    "ResponseTooLargeError",
    "Run",
    "SignatureError",
    "SqlStore",
    "Store",
    "TaskWritten",
    "Timer",
    "Timers",
    "UnexpectedResponseError",
    "UnknownOutcomeError",
    "XcronError",
    "types",
    "verify_signature",
]
