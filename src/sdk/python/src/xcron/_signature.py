"""Verifies Standard Webhooks signatures."""

import base64
import hmac
import time
from collections.abc import Mapping, Sequence
from datetime import timedelta

from ._errors import SignatureError
from ._run import is_number

TOLERANCE = timedelta(minutes=5)


def parse_secrets(secret: str | Sequence[str] | None) -> list[hmac.HMAC]:
    """Accepts a list, or one string with white space between the secrets, as `xcron secret` prints them."""
    texts = secret.split() if isinstance(secret, str) else [text.strip() for text in secret or []]
    if not texts:
        raise ValueError("the secret is missing; a receiver accepts unsigned callbacks only with xcron.UNSIGNED")
    try:
        keys = [base64.b64decode(text.removeprefix("whsec_"), validate=True) for text in texts]
    except ValueError:
        keys = [b""]
    # Require the prefix, to catch users who pass the URL or the secret's name instead of its value.
    if not all(keys) or not all(text.startswith("whsec_") for text in texts):
        raise ValueError("a secret must be 'whsec_' and base64, as `xcron secret URL` prints it")
    # Copying a keyed HMAC for each request is cheaper than setting one up.
    return [hmac.new(key, digestmod="sha256") for key in keys]


def _is_signed(keys: Sequence[hmac.HMAC], signed: bytes, signatures: str) -> bool:
    for key in keys:
        mac = key.copy()
        mac.update(signed)
        expected = "v1," + base64.b64encode(mac.digest()).decode()
        for given in signatures.split():
            if hmac.compare_digest(given, expected):
                return True
    return False


def check(keys: Sequence[hmac.HMAC], headers: Mapping[str, str], body: bytes, tolerance: timedelta, now: float) -> None:
    """Raises `SignatureError` unless the request is recent and signed with a key. Header names must be lower-case."""
    message_id, timestamp = headers.get("webhook-id", ""), headers.get("webhook-timestamp", "")
    signatures = headers.get("webhook-signature", "")
    # Reject dots in the id: the signed text could otherwise be split into another id, timestamp and body.
    is_id = message_id and message_id.isascii() and "." not in message_id
    if not (is_id and signatures and signatures.isascii() and is_number(timestamp, 15)):
        raise SignatureError("webhook-id, webhook-timestamp or webhook-signature is missing or invalid")
    if not _is_signed(keys, f"{message_id}.{timestamp}.".encode() + body, signatures):
        raise SignatureError("no signature matches a secret")
    if abs(now - int(timestamp)) > tolerance.total_seconds():
        raise SignatureError("webhook-timestamp is too far from the receiver's clock")


def verify_signature(
    secret: str | Sequence[str],
    headers: Mapping[str, str],
    body: bytes,
    *,
    tolerance: timedelta = TOLERANCE,
    now: float | None = None,
) -> None:
    """Raises `SignatureError` unless the request was signed with one of the secrets, within `tolerance` of now.

    `body` must be the bytes as received. A `Receiver` does this itself.
    """
    lowered = {name.lower(): value for name, value in headers.items()}
    check(parse_secrets(secret), lowered, body, tolerance, time.time() if now is None else now)
