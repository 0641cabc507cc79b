"""The example Django project behind a router, with a replica that never catches up. test_recipes.py runs this file."""

import json

from django.conf import settings
from django.db import connections
from django.test import TestCase
from shop.orders import pay, place, timers
from support import signed

import xcron
from xcron.testing import offline


class Cases(TestCase):
    databases = frozenset([settings.PRIMARY, "replica"])

    def setUp(self) -> None:
        self.fire = self.enterContext(offline(timers))

    def test_a_payment_counts_at_once(self) -> None:
        order = place()
        assert (pay(order), self.fire(f"order-{order}")) == (True, False)

    def test_a_callback_releases_the_order_on_the_primary(self) -> None:
        order = place()
        key, token = connections[settings.PRIMARY].cursor().execute("SELECT id, token FROM xcron_timers").fetchone()

        headers, body = signed(json.dumps({"key": key, "token": token}).encode())
        response = self.client.post("/xcron/timers", body, "application/json", headers=headers)

        assert (response.status_code, pay(order)) == (200, False)

    def test_the_connection_of_the_replica_is_refused(self) -> None:
        self.assertRaisesMessage(xcron.DatabaseSetupError, "replica", timers.cancel, connections["replica"], "key")
