"""The SDK for xcron, an HTTP timer service: `Client` and `AsyncClient` manage tasks, and `Receiver` takes callbacks."""

from . import types
from ._calls import TaskWritten
from ._client import AsyncClient, Client
from ._errors import (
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
from ._job import Job
from ._receiver import UNSIGNED, Receiver, Response
from ._run import Run
from ._signature import verify_signature
from ._store import Claim, MemoryStore, Store

__all__ = [
    "UNSIGNED",
    "AsyncClient",
    "Claim",
    "Client",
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
    "Store",
    "TaskWritten",
    "UnexpectedResponseError",
    "UnknownOutcomeError",
    "XcronError",
    "types",
    "verify_signature",
]
