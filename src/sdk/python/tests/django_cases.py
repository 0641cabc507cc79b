"""More tests of the example Django project. test_recipes.py copies this file there."""

import json
from contextlib import suppress
from datetime import timedelta
from unittest.mock import patch

from django.db import IntegrityError, connection, connections, transaction
from django.test import TestCase, TransactionTestCase
from shop.models import Order
from shop.orders import pay, place, timers
from support import signed

import xcron
from xcron.django import database
from xcron.testing import offline

HOUR = timedelta(hours=1)


class Cases(TestCase):
    databases = "__all__"

    def setUp(self) -> None:
        self.fire = self.enterContext(offline(timers))
        self.second = self.enterContext(xcron.Timers(xcron.Client(), database("orders"), url="", sign_with="shop"))
        self.fire_second = self.enterContext(offline(self.second))

    def test_a_callback_releases_the_order(self) -> None:
        order = place()
        key, token = connection.cursor().execute("SELECT id, token FROM xcron_timers").fetchone()
        headers, body = signed(json.dumps({"key": key, "token": token}).encode())
        response = self.client.post("/xcron/timers", body, "application/json", headers=headers)
        assert (response.status_code, pay(order)) == (200, False)

    def test_the_writes_of_a_failed_async_handler_roll_back(self) -> None:
        @timers.handler("restock")
        async def restock(*_: object) -> None:
            await Order.objects.acreate()
            raise TimeoutError("the warehouse")

        timers.schedule(connection, "key", "restock", after=HOUR)
        self.assertRaisesMessage(TimeoutError, "the warehouse", self.fire, "key")
        assert not Order.objects.exists()

    def test_a_swallowed_error_is_a_failure(self) -> None:
        @timers.handler("swallow")
        def swallow(*_: object) -> None:
            with suppress(IntegrityError):
                Order.objects.create(state=None)

        timers.schedule(connection, "key", "swallow", after=HOUR)
        self.assertRaisesMessage(xcron.XcronError, "swallowed", self.fire, "key")

    def test_a_mark_for_rollback_is_a_failure(self) -> None:
        timers.handler("mark")(lambda *_: transaction.set_rollback(True))

        timers.schedule(connection, "key", "mark", after=HOUR)
        self.assertRaisesMessage(xcron.XcronError, "ended inside its handler", self.fire, "key")

    def test_a_second_database_has_its_own_timers(self) -> None:
        self.second.handler("release")(print)
        self.second.schedule(connections["orders"], "key", "release", after=HOUR)
        assert (self.fire("key"), self.fire_second("key")) == (False, True)

    def test_the_connection_of_another_database_is_refused(self) -> None:
        with self.assertRaisesMessage(xcron.DatabaseSetupError, "connections['orders']"):
            self.second.schedule(connection, "key", "release", after=HOUR)

    def test_a_database_of_the_same_name_on_another_host_is_refused_unless_it_is_the_same(self) -> None:
        elsewhere = {"NAME": connections["orders"].settings_dict["NAME"], "HOST": "shard-2"}
        same = xcron.Timers(xcron.Client(), database("orders", same_as=["default"]), url="", sign_with="shop")

        with patch.dict(connection.settings_dict, elsewhere), same, offline(same):
            self.assertRaisesMessage(xcron.DatabaseSetupError, "same_as", self.second.cancel, connection, "key")
            assert not same.cancel(connection, "key")


class CommittingCases(TransactionTestCase):
    def test_nothing_commits_after_sqlite_has_rolled_back(self) -> None:
        @timers.handler("conflict")
        def conflict(*_: object) -> None:
            with suppress(IntegrityError):
                connection.cursor().execute("INSERT OR ROLLBACK INTO shop_order (state) VALUES (NULL)")
            with transaction.atomic():
                Order.objects.create()

        fire = self.enterContext(offline(timers))
        with transaction.atomic():
            timers.schedule(connection, "key", "conflict", after=HOUR)

        self.assertRaisesMessage(xcron.XcronError, "ended inside its handler", fire, "key")
        assert not Order.objects.exists()
