"""Batches in a Django server with threads. test_batches.py runs these cases."""

import json
import os
import threading
import unittest
from collections.abc import Callable

import django
from django.conf import settings
from django.db import connection, transaction
from django.test import RequestFactory
from support import SECRET, batch_of

import xcron
import xcron.django

DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["DATABASE"], "ATOMIC_REQUESTS": True}
settings.configure(DATABASES={"default": DATABASE})
django.setup()


def post(handler: Callable[[xcron.Run], object]) -> list[str]:
    headers, body = batch_of("abc")
    request = RequestFactory().post("/", body, "application/json", headers=headers, **{"wsgi.multithread": True})
    return json.loads(xcron.django.callback(xcron.Receiver(SECRET))(handler)(request).content)["failed"]


class Batches(unittest.TestCase):
    def test_the_runs_use_the_connection_that_a_middleware_has_prepared(self) -> None:
        connection.tenant = "acme"
        before, threads = set(threading.enumerate()), set()

        def handler(_: xcron.Run) -> None:
            threads.update(threading.enumerate())
            assert connection.tenant == "acme"

        assert post(handler) == []
        assert threads <= before

    def test_the_runs_stay_in_the_transaction_of_a_middleware(self) -> None:
        before, threads = set(threading.enumerate()), set()

        with transaction.atomic():
            assert post(lambda _: threads.update(threading.enumerate())) == []

        assert threads <= before


unittest.main()
