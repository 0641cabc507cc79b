from datetime import timedelta

import pytest

import xcron

# The example of the Standard Webhooks specification.
SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
SIGNATURE = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
BODY = b'{"test": 2432232314}'
SENT = 1614265330
HEADERS = {"webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek", "webhook-timestamp": str(SENT), "webhook-signature": SIGNATURE}


def is_valid(secret=SECRET, headers=None, body=BODY, now=SENT, **options):
    try:
        xcron.verify_signature(secret, HEADERS | (headers or {}), body, now=now, **options)
    except xcron.SignatureError:
        return False
    return True


def test_one_right_signature_is_enough():
    assert is_valid(headers={"webhook-signature": f"v1,AAAA {SIGNATURE}"})


@pytest.mark.parametrize("secrets", [["whsec_AAAA", SECRET], f"whsec_AAAA\n{SECRET}\n"])
def test_one_right_secret_is_enough(secrets):
    assert is_valid(secrets)


def test_another_secret_is_refused():
    assert not is_valid("whsec_AAAA")


def test_a_changed_body_is_refused():
    assert not is_valid(body=BODY + b" ")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("webhook-id", "other"),
        ("webhook-timestamp", str(SENT + 1)),
        ("webhook-timestamp", "9" * 5000),
        ("webhook-signature", ""),
        ("webhook-signature", "v1,é"),
        ("webhook-signature", SIGNATURE.replace("v1", "v2")),
    ],
    ids=["id", "timestamp", "huge timestamp", "no signature", "not ASCII", "version"],
)
def test_a_changed_header_is_refused(name, value):
    assert not is_valid(headers={name: value})


def test_the_timestamp_may_be_five_minutes_off():
    assert [is_valid(now=SENT + offset) for offset in (-301, -300, 300, 301)] == [False, True, True, False]


def test_the_tolerance_can_be_changed():
    assert not is_valid(now=SENT + 2, tolerance=timedelta(seconds=1))


@pytest.mark.parametrize("secret", [None, "", [], [""], "shop", "whsec_", "whsec_!"])
def test_a_missing_or_invalid_secret_is_an_error(secret):
    with pytest.raises(ValueError, match="secret"):
        xcron.Receiver(secret)
